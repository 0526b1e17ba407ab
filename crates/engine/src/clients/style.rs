//! The connection state that determines how a reply is encoded.

use quorate_resp::Protocol;

/// How a reply is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Style {
    /// The protocol that the connection speaks at this request.
    pub protocol: Protocol,
    /// Whether the client wants no reply (`CLIENT REPLY OFF` or `SKIP`).
    pub silent: bool,
}
