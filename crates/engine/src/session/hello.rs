//! The parts of `AUTH` and `HELLO` that the Redis port and the Sentinel port share.

use quorate_commands::{Args, Error};
use quorate_resp::{Protocol, Reply};

/// The error for a failed login.
pub const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";
/// The error for `AUTH password` if the default user has none.
pub const NO_PASSWORD_SET: &str = "ERR AUTH <password> called without any password configured for the default user. \
                                   Are you sure your configuration is correct?";
/// The error for `HELLO` without a required login.
pub const NOT_AUTHENTICATED: &str = "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> <pass> \
     option can be used to authenticate the client and select the RESP protocol version at the same time";
/// The error for an invalid client name.
pub const BAD_NAME: &str = "ERR Client names cannot contain spaces, newlines or special characters.";

/// Returns the protocol that a `HELLO` selects, if it names one.
pub fn protocol(args: Args<'_>) -> Result<Option<Protocol>, Error> {
    match args.get(1).map(quorate_resp::parse_i64) {
        None => Ok(None),
        Some(Some(2)) => Ok(Some(Protocol::Resp2)),
        Some(Some(3)) => Ok(Some(Protocol::Resp3)),
        Some(Some(_)) => Err(Error::text("NOPROTO unsupported protocol version")),
        Some(None) => Err(Error::text("ERR Protocol version is not an integer or out of range")),
    }
}

/// Writes the reply to `HELLO`, once `reply` has the new protocol. `port` has the fields that differ between the ports.
pub fn write_reply(reply: &mut Reply, version: &str, id: i64, port: &[(&str, &str)]) {
    reply.map(5 + port.len());
    for (name, value) in [("server", "redis"), ("version", version)] {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    for (name, value) in [("proto", if reply.protocol() == Protocol::Resp3 { 3 } else { 2 }), ("id", id)] {
        reply.bulk(name.as_bytes());
        reply.integer(value);
    }
    for (name, value) in port {
        reply.bulk(name.as_bytes());
        reply.bulk(value.as_bytes());
    }
    reply.bulk(b"modules");
    reply.array(0);
}
