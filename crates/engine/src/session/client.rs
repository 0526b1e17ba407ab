//! `CLIENT` and its subcommands, as in Redis 7.4. `CLIENT REPLY` is in `connection`, and `CLIENT KILL` in `kill`.
//!
//! Names are validated, so that a client cannot break the format of `CLIENT LIST`.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_commands::{Args, Error};

use super::Session;
use super::backend::{Backend, ReadMode};
use super::context::ServerContext;
use super::hello::BAD_NAME;
use super::pause::PauseScope;
use super::registry::{Class, ConnectedClient, cluster_wide_id};

/// The longest client or library name. Redis has no limit.
const NAME_BYTES_MAX: usize = 4096;

/// Redis' client types. No client of Quorate has the type `master`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientType {
    Normal,
    Master,
    Replica,
    Pubsub,
}

impl<B: Backend> Session<B> {
    pub(super) fn client_getname(&mut self) {
        let name = self.client.name();
        self.output.reply.bulk_or_null(Some(name.as_bytes()).filter(|name| !name.is_empty()));
    }

    pub(super) fn client_setname(&mut self, args: Args<'_>) -> Result<(), Error> {
        let name = valid_name(&args[2])?.to_owned();
        self.client.set_names(|names| names.name = name);
        self.output.reply.ok();
        Ok(())
    }

    pub(super) fn client_info(&mut self) {
        let line = format!("{}\n", self.client.line(&self.backend.context().stats));
        self.output.reply.verbatim("txt", line.as_bytes());
    }

    pub(super) fn client_no_evict(&mut self, args: Args<'_>) -> Result<(), Error> {
        self.client.no_evict.store(on_or_off(args)?, Relaxed);
        self.output.reply.ok();
        Ok(())
    }

    pub(super) fn client_no_touch(&mut self, args: Args<'_>) -> Result<(), Error> {
        self.client.no_touch.store(on_or_off(args)?, Relaxed);
        self.output.reply.ok();
        Ok(())
    }

    pub(super) fn client_readmode(&mut self, args: Args<'_>) -> Result<(), Error> {
        self.read_mode = read_mode(args, self.backend.read_mode())?;
        self.output.reply.ok();
        Ok(())
    }

    pub(super) fn client_unpause(&mut self) {
        self.backend.context().pause.end();
        self.output.reply.ok();
    }

    pub(super) fn client_setinfo(&mut self, args: Args<'_>) -> Result<(), Error> {
        let Ok(option) = std::str::from_utf8(&args[2]) else { return Err(Error::Syntax) };
        let lib_name = option.eq_ignore_ascii_case("lib-name");
        if !lib_name && !option.eq_ignore_ascii_case("lib-ver") {
            return Err(Error::text(format!("ERR Unrecognized option '{option}'")));
        }
        let Some(value) = printable(&args[3]) else {
            return Err(Error::text(format!(
                "ERR {option} cannot contain spaces, newlines or special characters."
            )));
        };
        let value = value.to_owned();
        self.client
            .set_names(|names| *(if lib_name { &mut names.lib_name } else { &mut names.lib_ver }) = value);
        self.output.reply.ok();
        Ok(())
    }

    /// `CLIENT LIST [TYPE type|ID id [id ...]]`: lists the clients of the whole cluster, this node's first.
    pub(super) async fn client_list(&mut self, args: Args<'_>) -> Result<(), Error> {
        let context = self.backend.context();
        let (mut lines, remote_lines) = if args.len() == 4 && args.is(2, "TYPE") {
            let kind = client_kind(&args[3])?;
            (
                context.list_clients(|client| kind.matches(client)),
                self.backend.clients_elsewhere(&args[3]).await,
            )
        } else if args.len() > 3 && args.is(2, "ID") {
            let mut ids = Vec::new();
            for id in args.from(3) {
                ids.push(quorate_resp::parse_i64(id).ok_or_else(|| Error::text("ERR Invalid client ID"))?);
            }
            let is_remote =
                |id: &i64| u64::try_from(*id).is_ok_and(|id| context.clients.remote_node_of(id).is_some());
            let remote_lines = if ids.iter().any(is_remote) {
                self.backend.clients_elsewhere(b"").await
            } else {
                String::new()
            };
            let mut found = String::new();
            for id in ids {
                found += &context.list_clients(|client| i64::try_from(client.id) == Ok(id));
                let start = format!("id={id} ");
                remote_lines
                    .split_inclusive('\n')
                    .filter(|line| line.starts_with(&start))
                    .for_each(|line| found += line);
            }
            (found, String::new())
        } else if args.len() == 2 {
            (context.list_clients(|_| true), self.backend.clients_elsewhere(b"").await)
        } else {
            return Err(Error::Syntax);
        };
        lines += &remote_lines;
        self.output.reply.verbatim("txt", lines.as_bytes());
        Ok(())
    }

    pub(super) fn client_pause(&mut self, args: Args<'_>) -> Result<(), Error> {
        let scope = match args.len() {
            3 => PauseScope::All,
            4 if args.is(3, "WRITE") => PauseScope::Write,
            4 if args.is(3, "ALL") => PauseScope::All,
            4 => return Err(Error::text("ERR CLIENT PAUSE mode must be WRITE or ALL")),
            _ => return Err(Error::Syntax),
        };
        let length = timeout_millis(&args[2])?;
        self.backend.context().pause.begin(scope, length);
        self.output.reply.ok();
        Ok(())
    }
}

impl ServerContext {
    fn list_clients(&self, filter: impl Fn(&ConnectedClient) -> bool) -> String {
        let clients = self.clients.all();
        // A killed client counts as gone, even if its task has not noticed yet.
        let open = clients.iter().filter(|client| !client.is_killed() && filter(client));
        open.map(|client| format!("{}\n", client.line(&self.stats))).collect()
    }

    /// Returns this node's `CLIENT LIST` lines for another node, with cluster-wide ids, optionally filtered by type.
    pub(crate) fn list_clients_for_peer(&self, number: u32, kind: &[u8]) -> String {
        let kind = client_kind(kind).ok();
        let lines = self.list_clients(|client| kind.is_none_or(|kind| kind.matches(client)));
        let with_node = |line: &str| {
            let (id, rest) = line.strip_prefix("id=")?.split_once(' ')?;
            let id = cluster_wide_id(id.parse().ok()?, number);
            Some(format!("id={id} {rest}"))
        };
        lines.split_inclusive('\n').filter_map(with_node).collect()
    }
}

impl ClientType {
    pub(super) fn matches(self, client: &ConnectedClient) -> bool {
        self == match client.class() {
            Class::Normal => ClientType::Normal,
            Class::Replica => ClientType::Replica,
            Class::Pubsub => ClientType::Pubsub,
        }
    }
}

pub(super) fn client_kind(name: &[u8]) -> Result<ClientType, Error> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(ClientType::Normal),
        b"master" => Ok(ClientType::Master),
        b"slave" | b"replica" => Ok(ClientType::Replica),
        b"pubsub" => Ok(ClientType::Pubsub),
        _ => {
            let name = String::from_utf8_lossy(name);
            Err(Error::text(format!("ERR Unknown client type '{name}'")))
        }
    }
}

/// Parses the argument of `CLIENT READMODE`.
fn read_mode(args: Args<'_>, node: ReadMode) -> Result<ReadMode, Error> {
    match &args[2] {
        mode if mode.eq_ignore_ascii_case(b"default") => Ok(node),
        mode if mode.eq_ignore_ascii_case(b"local") => Ok(ReadMode::Local),
        mode if mode.eq_ignore_ascii_case(b"index") => Ok(ReadMode::Index),
        mode if mode.eq_ignore_ascii_case(b"lease") => Ok(ReadMode::Lease),
        _ => Err(Error::Syntax),
    }
}

fn on_or_off(args: Args<'_>) -> Result<bool, Error> {
    match (args.is(2, "ON"), args.is(2, "OFF")) {
        (true, _) => Ok(true),
        (_, true) => Ok(false),
        _ => Err(Error::Syntax),
    }
}

/// Validates a client name, which must not break the format of `CLIENT LIST`.
pub(super) fn valid_name(name: &[u8]) -> Result<&str, Error> {
    printable(name).ok_or_else(|| Error::text(BAD_NAME))
}

fn printable(text: &[u8]) -> Option<&str> {
    let fits = text.len() <= NAME_BYTES_MAX && text.iter().all(u8::is_ascii_graphic);
    std::str::from_utf8(text).ok().filter(|_| fits)
}

/// Parses a timeout in milliseconds, with Redis' errors.
pub(super) fn timeout_millis(text: &[u8]) -> Result<Duration, Error> {
    let millis = quorate_resp::parse_i64(text)
        .ok_or_else(|| Error::text("ERR timeout is not an integer or out of range"))?;
    u64::try_from(millis).map(Duration::from_millis).map_err(|_| Error::text("ERR timeout is negative"))
}
