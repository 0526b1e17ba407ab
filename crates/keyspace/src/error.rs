//! Errors in decoding a snapshot.

/// An error of [`crate::Decoder`]. Storage has already verified the checksums, so it means memory corruption or a newer
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Not a snapshot at all.
    #[error("not a keyspace snapshot")]
    Magic,
    /// A version that this build does not read.
    #[error(
        "the keyspace snapshot has format version {0}, which this binary does not support; upgrade this node"
    )]
    Version(u16),
    /// A record or value of a kind that this build does not know.
    #[error("unknown {what} {tag:#04x} in a keyspace snapshot")]
    Unknown {
        /// The kind of item that was being read.
        what: &'static str,
        /// Its tag.
        tag: u8,
    },
    /// A block ended inside the named item.
    #[error("keyspace snapshot truncated in {0}")]
    Truncated(&'static str),
    /// Data that the encoder never produces.
    #[error("corrupt keyspace snapshot: {0}")]
    Corrupt(&'static str),
}
