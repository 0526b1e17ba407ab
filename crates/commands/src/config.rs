//! `CONFIG GET` and `CONFIG SET` over [`crate::settings`]. The node implements `CONFIG REWRITE` and `RESETSTAT`.

use quorate_resp::Reply;

use crate::settings::{is_node_local, is_password};
use crate::{Args, Error, LocalNode, Read, Route, SessionCommand, Settings, Write};

/// `CONFIG GET pattern …`
pub(crate) fn get(read: &Read<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    write_config(&read.state.settings, read.node, args, reply);
    Ok(())
}

/// Writes the reply to `CONFIG GET`, given the cluster's settings.
pub fn write_config(settings: &Settings, node: Option<&dyn LocalNode>, args: Args<'_>, reply: &mut Reply) {
    let defaults = Settings::default();
    let found = settings.get(node.map_or(&defaults, LocalNode::settings), args.from(2));
    reply.map(found.len());
    for (name, mut value) in found {
        if name.eq_ignore_ascii_case("maxclients") {
            // Like Redis, report the value lowered to the system's limit.
            let capacity = node.map_or(usize::MAX, LocalNode::client_capacity);
            value = value.parse().map_or(capacity, |wanted: usize| wanted.min(capacity)).to_string();
        } else if name.eq_ignore_ascii_case("loglevel")
            && let Some(level) = node.and_then(LocalNode::log_level)
        {
            level.clone_into(&mut value);
        } else if is_password(name.as_bytes()) {
            value = node.and_then(|node| node.recall_password(&value)).unwrap_or(value);
        }
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
}

/// Routes a `CONFIG SET` to the session if it names a node-local setting.
pub(crate) fn route_node_local(args: Args<'_>) -> Option<Route> {
    let mut names = args.from(2).iter().step_by(2);
    names.any(|name| is_node_local(name)).then_some(Route::Session(SessionCommand::ConfigSet))
}

/// `CONFIG SET name value …`
pub(crate) fn set(write: &mut Write<'_>, args: Args<'_>, reply: &mut Reply) -> Result<(), Error> {
    let (pairs, rest) = args.from(2).as_chunks();
    if !rest.is_empty() {
        return Err(Error::Syntax);
    }
    let pairs: Vec<(&[u8], &[u8])> = pairs.iter().map(|[name, value]| (*name, *value)).collect();
    write.state.configure(&pairs)?;
    write.events.set_wanted(write.state.settings.events());
    reply.ok();
    Ok(())
}
