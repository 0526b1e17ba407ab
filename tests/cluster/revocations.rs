//! A request that is sent after a change of users was acknowledged is judged by it, also on a node that has missed it.
//!
//! A paused follower finds the requests in its sockets when it resumes, before it has heard of the change.

use quorate_resp::Value;
use quorate_testkit::{Client, Cluster, wait_until};

use crate::sentinel::sentinels;
use crate::{call, call_line, call_ok, error_text, other_nodes, path_text, run_at, start_cluster};

/// Each order of the follower's wake-ups is possible, so every case runs this often.
const ROUNDS: usize = 3;

struct Site {
    cluster: Cluster,
    follower: usize,
    operator: Client,
}

impl Site {
    fn start(flags: &[&str]) -> Site {
        let cluster = start_cluster(3, flags);
        let (follower, mut operator) = (cluster.follower(), cluster.client(cluster.leader()));
        call_ok(&mut operator, &["SET", "key", "before"]);
        Site { cluster, follower, operator }
    }

    fn define(&mut self, rules: &str) {
        assert_eq!(
            error_text(&call_line(&mut self.operator, &format!("ACL SETUSER app reset on {rules}"))),
            None
        );
    }

    fn log_in(&self) -> Client {
        let mut client = self.cluster.client(self.follower);
        call_ok(&mut client, &["AUTH", "app", "old"]);
        client
    }

    /// Makes a change while the follower is paused, and then sends it the pipelines. Returns the first word of each last reply.
    fn race(&mut self, change: &str, requests: Vec<(Client, &str)>) -> Vec<String> {
        self.cluster.pause(self.follower, true);
        assert_eq!(error_text(&call_line(&mut self.operator, change)), None);
        let send = |(mut client, pipeline): (Client, &str)| {
            let requests: Vec<Vec<&str>> =
                pipeline.split("; ").map(|line| line.split(' ').collect()).collect();
            client.send(&requests.iter().map(Vec::as_slice).collect::<Vec<_>>()).expect("it is buffered");
            (client, requests.len())
        };
        let sent: Vec<_> = requests.into_iter().map(send).collect();
        self.cluster.pause(self.follower, false);
        let outcome = |(mut client, count): (Client, usize)| match (0..count).map(|_| client.receive()).last()
        {
            Some(Ok(reply)) => error_text(&reply)
                .map_or("served".into(), |text| text.split(' ').next().expect("a code").into()),
            _ => "closed".to_owned(),
        };
        sent.into_iter().map(outcome).collect()
    }
}

/// Requests that reach the data in different ways, and their outcomes without the permission.
const REQUESTS: [(&str, &[&str]); 10] = [
    ("GET key", &["NOPERM"]),
    ("CLIENT READMODE LEASE; GET key", &["NOPERM"]),
    ("SET key after", &["NOPERM"]),
    ("SET key after NX", &["NOPERM"]),
    ("MULTI; SET key after; EXEC", &["EXECABORT"]),
    ("EVAL return(redis.call('SET','key','after')) 0", &["NOPERM"]),
    ("BLPOP list 0", &["NOPERM"]),
    ("WATCH key", &["NOPERM"]),
    ("SUBSCRIBE channel", &["NOPERM", "closed"]),
    ("SLOWLOG GET", &["NOPERM"]),
];

#[test]
fn a_revoked_permission_or_login_serves_no_later_request() {
    let mut site = Site::start(&[]);
    for change in [
        "ACL SETUSER app -@all +client +multi +exec resetchannels",
        "ACL DELUSER app",
        "CLIENT KILL USER app",
    ] {
        for _ in 0..ROUNDS {
            site.define(">old ~* &* +@all");
            let requests = REQUESTS.iter().map(|(request, _)| (site.log_in(), *request)).collect();
            for (outcome, (request, denials)) in site.race(change, requests).iter().zip(REQUESTS) {
                // A transaction whose commands were queued before the change fails in each of them, as in Redis.
                let is_denied = denials.contains(&outcome.as_str()) || request.starts_with("MULTI");
                let is_right = if change.contains("SETUSER") { is_denied } else { outcome != "served" };
                assert!(is_right, "{request} after {change}: {outcome}");
            }
            assert_eq!(site.operator.text(&["GET", "key"]).as_deref(), Some("before"), "after {change}");
        }
    }
}

#[test]
fn a_granted_permission_serves_the_next_request() {
    let mut site = Site::start(&[]);
    for _ in 0..ROUNDS {
        site.define(">old");
        let requests = ["GET key", "SET key after", "SUBSCRIBE channel", "SLOWLOG GET"];
        let requests = requests.iter().map(|request| (site.log_in(), *request)).collect();
        assert_eq!(site.race("ACL SETUSER app ~* &* +@all", requests), ["served"; 4]);
    }
}

#[test]
fn an_old_password_gives_no_new_login_on_any_port_and_ends_none() {
    let mut site = Site::start(&["--sentinel-bind", "127.0.0.1:0", "--sentinel-auth", "yes"]);
    let sentinel = sentinels(&site.cluster)[site.follower];
    call_ok(&mut site.operator, &["CONFIG", "SET", "requirepass", "the operator's"]);
    for _ in 0..ROUNDS {
        site.define(">old ~* +@all");
        let connect = |address| Client::connect(address).expect("it listens");
        let resp = site.cluster.nodes[site.follower].resp;
        let requests = vec![
            (site.log_in(), "GET key"),
            (connect(resp), "AUTH app new; GET key"),
            (connect(sentinel), "AUTH app new; PING"),
            (connect(resp), "AUTH app old; GET key"),
            (connect(resp), "HELLO 2 AUTH app old; SET key after"),
        ];
        let outcomes = site.race("ACL SETUSER app <old >new", requests);
        assert_eq!(outcomes[..3], ["served"; 3]);
        assert!(!outcomes[3..].contains(&"served".to_owned()), "{outcomes:?}");
    }
    let mut client = Client::connect(sentinel).expect("it listens");
    call_ok(&mut client, &["AUTH", "app", "new"]);
    call(&mut site.operator, &["CLIENT", "KILL", "USER", "app"]);
    wait_until("the login on the Sentinel port has ended", || {
        error_text(&call(&mut client, &["PING"])).is_some()
    });
}

#[test]
fn the_first_password_keeps_out_later_connections_and_spares_earlier_ones() {
    let mut site = Site::start(&[]);
    for _ in 0..ROUNDS {
        call_ok(&mut site.operator, &["CONFIG", "SET", "requirepass", ""]);
        let mut earlier = ["PING", "GET key", "SET other 1"].map(|request| {
            let mut client = site.cluster.client(site.follower);
            assert_eq!(error_text(&call_line(&mut client, request)), None);
            client
        });
        // The kernel accepts these for the paused process.
        site.cluster.pause(site.follower, true);
        let later = ["GET key", "SET key after"].map(|request| (site.cluster.client(site.follower), request));
        assert_eq!(site.race("CONFIG SET requirepass secret", later.into()), ["NOAUTH"; 2]);
        for client in &mut earlier {
            assert_eq!(client.text(&["GET", "key"]).as_deref(), Some("before"));
        }
    }
}

#[test]
fn a_login_without_a_quorum_lasts_only_if_the_cluster_accepts_it() {
    let mut site = Site::start(&["--hold-max", "2s"]);
    site.define(">old ~* +@all");
    call_ok(&mut site.operator, &["ACL", "SETUSER", "ops", "on", ">kept", "~*", "+@all"]);
    call_ok(&mut site.log_in(), &["SET", "key", "before"]);
    let (follower, others) = (site.follower, other_nodes(site.follower));
    // Restarting the others discards what they have sent to the paused follower.
    site.cluster.pause(follower, true);
    others.iter().for_each(|node| site.cluster.kill(*node));
    others.iter().for_each(|node| site.cluster.spawn(*node));
    wait_until("the others change the password", || {
        let address = site.cluster.nodes[others[0]].resp;
        let reply = Client::connect(address)
            .and_then(|mut client| client.call(&["ACL", "SETUSER", "app", "resetpass", ">new"]));
        matches!(reply, Ok(Value::Simple(_)))
    });
    others.iter().for_each(|node| site.cluster.pause(*node, true));
    site.cluster.pause(follower, false);

    let (mut revoked, mut operator) = (site.log_in(), site.cluster.client(follower));
    call_ok(&mut operator, &["AUTH", "ops", "kept"]);
    assert!(operator.text(&["CLIENT", "LIST"]).is_some_and(|list| list.contains("user=app")));

    others.iter().for_each(|node| site.cluster.pause(*node, false));
    wait_until("the follower has caught up", || {
        matches!(site.cluster.client(follower).call(&["GET", "key"]), Ok(Value::Bulk(_)))
    });
    assert!(revoked.call(&["GET", "key"]).is_err(), "the connection is closed");
}

#[test]
fn a_kill_by_user_spares_its_sender_and_fails_if_it_cannot_reach_its_targets() {
    let mut site = Site::start(&[]);
    site.define(">old ~* +@all");
    let (mut sender, mut other) = (site.log_in(), site.log_in());
    assert_eq!(sender.integer(&["CLIENT", "KILL", "USER", "app"]), 1);
    call_ok(&mut sender, &["SET", "key", "after"]);
    assert!(other.call(&["PING"]).is_err());
    call_ok(&mut site.log_in(), &["SET", "key", "again"]);

    site.cluster.kill(site.follower);
    let narrow = call_line(&mut site.operator, "CLIENT KILL USER app TYPE normal");
    assert!(error_text(&narrow).is_some_and(|text| text.contains("reachable nodes")), "{narrow:?}");
    assert_eq!(site.operator.integer(&["CLIENT", "KILL", "USER", "app"]), 0);
}

#[test]
fn no_file_holds_a_password_and_config_get_still_shows_it() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (file, backup) = (dir.path().join("password"), dir.path().join("backup"));
    std::fs::write(&file, "plain-first\n").expect("a file");
    let cluster = start_cluster(3, &["--requirepass-file", path_text(&file)]);
    let log_in = |node, credentials: &[&str]| {
        let mut client = cluster.client(node);
        call_ok(&mut client, &[&["AUTH"], credentials].concat());
        client
    };
    let shown = |client: &mut Client| crate::config_get(client, "requirepass");
    let mut admin = log_in(0, &["plain-first"]);
    call_ok(&mut admin, &["ACL", "SETUSER", "ops", "on", ">plain-ops", "+@all"]);
    assert_eq!(shown(&mut log_in(1, &["ops", "plain-ops"])), "plain-first", "from the node's file");

    call_ok(&mut admin, &["CONFIG", "SET", "masterauth", "plain-master", "requirepass", "plain-second"]);
    assert!(error_text(&call_line(&mut admin, "CONFIG SET timeout requirepass plain-misplaced")).is_some());
    let transaction = ["MULTI", "CONFIG SET requirepass plain-third", "EXEC"];
    assert!(transaction.iter().all(|line| error_text(&call_line(&mut admin, line)).is_none()));
    assert_eq!(shown(&mut admin), "plain-third");
    assert_eq!(shown(&mut log_in(1, &["plain-third"])), "plain-third", "from the login");

    // A node that has never seen the password shows its hash, which can be set again, and is no password.
    let mut ops = log_in(2, &["ops", "plain-ops"]);
    let hash = shown(&mut ops);
    assert!(hash.starts_with("sha256:"), "{hash}");
    call_ok(&mut ops, &["CONFIG", "SET", "requirepass", &hash]);
    assert!(error_text(&call(&mut ops, &["AUTH", &hash])).is_some());
    log_in(2, &["plain-third"]);

    run_at(&cluster, 0, &["backup", path_text(&backup)]).success();
    let found =
        std::process::Command::new("grep").args(["-rla", "plain-"]).args([cluster.dir(), &backup]).output();
    let found = found.expect("grep runs");
    assert_eq!((found.status.code(), String::from_utf8_lossy(&found.stdout).as_ref()), (Some(1), ""));
}
