//! The subcommands of `SENTINEL`, with Redis' reply formats.
//!
//! Invariants: a configuration change is rejected with a pointer to the node's settings; a field that has no meaning
//! here has the value of a healthy Sentinel.

use quorate_commands::{Args, Error, glob};
use quorate_resp::Reply;

use super::Shared;
use super::view::{Address, Member, View};

/// Sentinel's default. It is only reported: elections have no such limit.
const FAILOVER_TIMEOUT_MS: i64 = 180_000;
/// The default readiness timeout. It too is only reported.
const DOWN_AFTER_MS: i64 = 5_000;
/// How often the view is refreshed.
const REFRESH_MS: i64 = 100;

const HELP: [&str; 34] = [
    "CKQUORUM <master-name>",
    "    Check whether a quorum of the nodes is reachable.",
    "CONFIG GET <param>",
    "    Return the settings of the Sentinel port, under their Sentinel names.",
    "CONFIG SET <param> <value>",
    "    Not supported: change the node's settings instead.",
    "DEBUG [<param> <value> ...]",
    "    Return Sentinel's timing parameters in milliseconds. They are read-only.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the host and port of the master.",
    "FAILOVER <master-name>",
    "    Transfer leadership to another node.",
    "FLUSHCONFIG",
    "    Accepted without effect: there is no Sentinel configuration file.",
    "INFO-CACHE [<master-name> ...]",
    "    Return this node's INFO for each master name.",
    "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
    "    Report the master at this address as down if this node is out of service.",
    "MASTER <master-name>",
    "    Show the state of the named master.",
    "MASTERS",
    "    Show the state of all masters.",
    "MYID",
    "    Return the ID of this node's Sentinel port.",
    "PENDING-SCRIPTS",
    "    Return an empty list: Sentinel scripts are not supported.",
    "REPLICAS <master-name>",
    "    Show the state of the other nodes.",
    "RESET <pattern>",
    "    Return the number of matching master names. Nothing is reset.",
    "SENTINELS <master-name>",
    "    Show the Sentinel ports of the other nodes.",
    "HELP",
    "    Prints this help.",
];

/// `SENTINEL DEBUG`: Sentinel's own times, in milliseconds.
const TIMES: [(&str, i64); 13] = [
    ("INFO-PERIOD", REFRESH_MS),
    ("PING-PERIOD", REFRESH_MS),
    ("ASK-PERIOD", 1_000),
    ("PUBLISH-PERIOD", 2_000),
    ("DEFAULT-DOWN-AFTER", DOWN_AFTER_MS),
    ("DEFAULT-FAILOVER-TIMEOUT", FAILOVER_TIMEOUT_MS),
    ("TILT-TRIGGER", 2_000),
    ("TILT-PERIOD", 30_000),
    ("SLAVE-RECONF-TIMEOUT", 10_000),
    ("MIN-LINK-RECONNECT-PERIOD", 15_000),
    ("ELECTION-TIMEOUT", 10_000),
    ("SCRIPT-MAX-RUNTIME", 60_000),
    ("SCRIPT-RETRY-DELAY", 30_000),
];

/// A side effect that the caller must perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SideEffect {
    None,
    /// Transfer leadership.
    Failover,
    /// Close the connection, because the node can name no master.
    Close,
}

/// Returns the master name, if the request is one with which clients discover the nodes.
pub(super) fn looked_up_name(args: Args<'_>) -> Option<&[u8]> {
    let lookups = ["get-master-addr-by-name", "master", "replicas", "slaves", "sentinels"];
    args.get(2).filter(|_| lookups.iter().any(|lookup| args.is(1, lookup)))
}

/// Executes `SENTINEL`.
pub(super) fn execute(shared: &Shared, args: Args<'_>, reply: &mut Reply) -> Result<SideEffect, Error> {
    let view = shared.view();
    let sub = args.at(1).to_ascii_lowercase();
    let arity = |count: usize| if args.len() == count { Ok(()) } else { Err(wrong_arity()) };
    let named = |count: usize| {
        arity(count)?;
        shared.find_master_name(args.at(2)).ok_or_else(|| Error::text("ERR No such master with that name"))
    };
    let is_known = |name| shared.find_master_name(name).is_some();
    if (sub == b"masters" || looked_up_name(args).is_some_and(is_known)) && view.available_master().is_none()
    {
        return Ok(SideEffect::Close);
    }
    match sub.as_slice() {
        b"masters" => {
            arity(2)?;
            reply.array(shared.names().len());
            shared.names().iter().for_each(|name| master(&view, name, reply));
        }
        b"master" => master(&view, named(3)?, reply),
        b"slaves" | b"replicas" => {
            named(3)?;
            reply.array(view.replicas().count());
            view.replicas().for_each(|member| replica(&view, member, reply));
        }
        b"sentinels" => {
            named(3)?;
            reply.array(view.sentinels().count());
            view.sentinels().for_each(|(member, address)| sentinel(&view, member, address, reply));
        }
        b"get-master-addr-by-name" => {
            arity(3)?;
            match view.master().filter(|_| is_known(args.at(2))) {
                Some(master) => address(&master.address, reply),
                None => reply.null_array(),
            }
        }
        b"ckquorum" => {
            named(3)?;
            check_quorum(&view, reply)?;
        }
        b"is-master-down-by-addr" => {
            arity(6)?;
            args.integer(3)?;
            args.integer(4)?;
            is_down(&view, args, reply);
        }
        b"failover" => {
            named(3)?;
            return failover(&view, reply);
        }
        b"info-cache" => info_cache(shared, &view, args, reply),
        b"reset" => {
            arity(3)?;
            let names = shared.names().iter();
            reply.count(names.filter(|name| glob::matches(args.at(2), name.as_bytes())).count());
        }
        b"config" => config(&view, args, reply)?,
        b"set" | b"monitor" | b"remove" => return Err(read_only_error("monitored masters")),
        _ => about_itself(&view, &sub, args, reply)?,
    }
    Ok(SideEffect::None)
}

/// Subcommands about the Sentinel itself.
fn about_itself(view: &View, sub: &[u8], args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let arity = |count: usize| if args.len() == count { Ok(()) } else { Err(wrong_arity()) };
    match sub {
        b"myid" if args.len() == 2 => reply.bulk(view.sentinel_id(view.me).as_bytes()),
        b"pending-scripts" => {
            arity(2)?;
            reply.array(0);
        }
        b"flushconfig" => {
            arity(2)?;
            reply.ok();
        }
        b"debug" if args.len() == 2 => {
            reply.map(TIMES.len());
            for (name, millis) in TIMES {
                reply.bulk(name.as_bytes());
                reply.bulk_integer(millis);
            }
        }
        b"debug" => return Err(read_only_error("times")),
        b"simulate-failure" if args.len() == 3 && args.is(2, "help") => reply.array(0),
        b"simulate-failure" => {
            return Err(Error::text("ERR SENTINEL SIMULATE-FAILURE is not supported by Quorate"));
        }
        b"help" if args.len() == 2 => {
            reply.array(HELP.len() + 1);
            reply.simple("SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:");
            HELP.iter().for_each(|line| reply.simple(line));
        }
        _ => {
            let sub = String::from_utf8_lossy(args.at(1)).into_owned();
            return Err(Error::UnknownSubcommand { sub, container: "SENTINEL".into() });
        }
    }
    Ok(())
}

fn wrong_arity() -> Error {
    Error::WrongArity("sentinel".into())
}

fn read_only_error(what: &str) -> Error {
    Error::text(format!(
        "ERR {what} cannot be changed at runtime: see the settings sentinel-names and roles of quorate serve"
    ))
}

fn address(address: &Address, reply: &mut Reply) {
    reply.array(2);
    reply.bulk(address.host.as_bytes());
    reply.bulk_integer(i64::from(address.port));
}

/// The fields that describe one instance.
struct Fields(Vec<(&'static str, String)>);

impl Fields {
    fn of(name: &str, address: &Address, id: String, flags: &str) -> Fields {
        let mut fields = Fields(Vec::with_capacity(24));
        fields.add("name", name);
        fields.add("ip", &address.host);
        fields.add("port", address.port);
        fields.add("runid", id);
        fields.add("flags", flags);
        fields.add("link-pending-commands", 0);
        fields.add("link-refcount", 1);
        fields.add("last-ping-sent", 0);
        fields.add("last-ok-ping-reply", REFRESH_MS);
        fields.add("last-ping-reply", REFRESH_MS);
        fields
    }

    fn add(&mut self, name: &'static str, value: impl ToString) {
        self.0.push((name, value.to_string()));
    }

    fn down_after(&mut self) {
        self.add("down-after-milliseconds", DOWN_AFTER_MS);
    }

    fn role(&mut self, role: &str) {
        self.add("info-refresh", REFRESH_MS);
        self.add("role-reported", role);
        self.add("role-reported-time", REFRESH_MS);
    }

    fn write(self, reply: &mut Reply) {
        reply.map(self.0.len());
        for (name, value) in self.0 {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    }
}

fn master(view: &View, name: &str, reply: &mut Reply) {
    let Some(master) = view.master() else { return reply.null() };
    let mut fields = Fields::of(name, &master.address, view.run_id(master.id), "master");
    fields.down_after();
    fields.role("master");
    fields.add("config-epoch", view.epoch);
    fields.add("num-slaves", view.connected_replicas());
    fields.add("num-other-sentinels", view.sentinels().count());
    fields.add("quorum", view.quorum());
    fields.add("failover-timeout", FAILOVER_TIMEOUT_MS);
    fields.add("parallel-syncs", 1);
    fields.write(reply);
}

fn replica(view: &View, member: &Member, reply: &mut Reply) {
    let name = format!("{}:{}", member.address.host, member.address.port);
    // Clients skip replicas that are down. A loading node is alive but would reject them, so report it as down.
    let flags = if member.accepts_clients { "slave" } else { "s_down,slave,disconnected" };
    let mut fields = Fields::of(&name, &member.address, view.run_id(member.id), flags);
    if !member.accepts_clients {
        fields.add("s-down-time", REFRESH_MS);
    }
    fields.down_after();
    fields.role("slave");
    let master = view.master().map(|master| master.address.clone()).unwrap_or_default();
    fields.add("master-link-down-time", 0);
    fields.add("master-link-status", if member.accepts_clients { "ok" } else { "err" });
    fields.add("master-host", if master.host.is_empty() { "?" } else { &master.host });
    fields.add("master-port", master.port);
    fields.add("slave-priority", 100);
    fields.add("slave-repl-offset", member.offset);
    fields.add("replica-announced", 1);
    fields.write(reply);
}

fn sentinel(view: &View, member: &Member, address: &Address, reply: &mut Reply) {
    let id = view.sentinel_id(member.id);
    let flags = if member.alive { "sentinel" } else { "s_down,sentinel,disconnected" };
    let mut fields = Fields::of(&id, address, id.clone(), flags);
    if !member.alive {
        fields.add("s-down-time", REFRESH_MS);
    }
    fields.down_after();
    fields.add("last-hello-message", REFRESH_MS);
    fields.add("voted-leader", view.leader.map_or_else(|| "?".to_owned(), |id| view.sentinel_id(id)));
    fields.add("voted-leader-epoch", view.epoch);
    fields.write(reply);
}

/// Every voter counts as a Sentinel, so one majority serves as both quorum and failover authorization.
fn check_quorum(view: &View, reply: &mut Reply) -> Result<(), Error> {
    let usable = view.usable();
    if usable >= view.quorum() && !view.is_down {
        reply.simple(&format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        ));
        return Ok(());
    }
    Err(Error::text(format!(
        "NOQUORUM {usable} usable Sentinels. Not enough available Sentinels to reach the specified quorum for this \
         master. Not enough available Sentinels to reach the majority and authorize a failover"
    )))
}

fn is_down(view: &View, args: Args<'_>, reply: &mut Reply) {
    let master = view.master().filter(|master| {
        master.address.host.as_bytes() == args.at(2) && args.integer(3) == Ok(i64::from(master.address.port))
    });
    let requests_vote = master.is_some() && args.at(5) != b"*";
    reply.array(3);
    reply.integer(i64::from(master.is_some() && view.is_down));
    match view.leader.filter(|_| requests_vote) {
        Some(leader) => {
            reply.bulk(view.sentinel_id(leader).as_bytes());
            reply.integer(i64::try_from(view.epoch).unwrap_or(i64::MAX));
        }
        None => {
            reply.bulk(b"*");
            reply.integer(0);
        }
    }
}

fn failover(view: &View, reply: &mut Reply) -> Result<SideEffect, Error> {
    let Some(leader) = view.leader else {
        return Err(Error::text("INPROG Failover already in progress"));
    };
    if !view.members.iter().any(|member| member.id != leader && member.is_voter && member.alive) {
        return Err(Error::text("NOGOODSLAVE No suitable replica to promote"));
    }
    reply.ok();
    Ok(SideEffect::Failover)
}

/// Replies from this node's view, without querying other nodes.
fn info_cache(shared: &Shared, view: &View, args: Args<'_>, reply: &mut Reply) {
    let requested = args.from(2);
    let names: Vec<&String> = shared
        .names()
        .iter()
        .filter(|name| requested.is_empty() || requested.contains(&name.as_bytes()))
        .collect();
    reply.array(names.len() * 2);
    for name in names {
        reply.bulk(name.as_bytes());
        let nodes: Vec<&Member> = view.master().into_iter().chain(view.replicas()).collect();
        reply.array(nodes.len());
        for node in nodes {
            reply.array(2);
            reply.integer(REFRESH_MS);
            let role = if Some(node.id) == view.master { "master" } else { "slave" };
            let text = format!(
                "# Server\r\nredis_version:{}\r\nrun_id:{}\r\ntcp_port:{}\r\n\r\n# Replication\r\nrole:{role}\r\n",
                quorate_commands::REDIS_VERSION,
                view.run_id(node.id),
                node.address.port
            );
            reply.bulk(text.as_bytes());
        }
    }
}

fn config(view: &View, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    if args.len() < 3 {
        return Err(wrong_arity());
    }
    let own = view.member(view.me).and_then(|member| member.sentinel.clone()).unwrap_or_default();
    let settings = [
        ("resolve-hostnames", "yes".to_owned()),
        ("announce-hostnames", "yes".to_owned()),
        ("announce-ip", own.host),
        ("announce-port", own.port.to_string()),
        ("sentinel-user", String::new()),
        // Do not reveal whether a password is set.
        ("sentinel-pass", String::new()),
    ];
    if args.is(2, "get") && args.len() == 4 {
        let wanted = |name: &str| glob::matches_ignore_case(args.at(3), name.as_bytes());
        let found: Vec<_> = settings.into_iter().filter(|(name, _)| wanted(name)).collect();
        reply.map(found.len());
        for (name, value) in found {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
        return Ok(());
    }
    if args.is(2, "set") && args.len() == 5 {
        let known = settings.iter().any(|(name, _)| args.at(3).eq_ignore_ascii_case(name.as_bytes()));
        let name = String::from_utf8_lossy(args.at(3)).into_owned();
        return Err(if known {
            read_only_error("these parameters")
        } else {
            Error::text(format!("ERR Invalid argument '{name}' to SENTINEL CONFIG SET"))
        });
    }
    Err(Error::text("ERR Only SENTINEL CONFIG GET <option> / SET <option> <value> are supported."))
}
