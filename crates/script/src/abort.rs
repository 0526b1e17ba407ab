//! The reasons for which Quorate aborts a script, as opposed to a script's own errors.

/// A limit that a script has exceeded. No `pcall` catches an abort, and every node reaches the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Abort {
    /// It took more than [`Limits::steps_max`](crate::Limits::steps_max) steps.
    Steps,
    /// It needed more than [`Limits::memory_bytes_max`](crate::Limits::memory_bytes_max) bytes.
    Memory,
    /// It needed more memory than the cluster's memory ceiling leaves.
    Ceiling,
    /// Its result is larger than the memory ceiling allows. From feature level 5.
    ResultSize,
    /// A pattern or a MessagePack value is nested too deeply. From feature level 5.
    Depth,
    /// The host requested it: see [`Host::is_aborted`](crate::Host::is_aborted).
    Host,
}

impl Abort {
    /// The error reply below feature level 5.
    pub fn legacy_text(self) -> &'static str {
        match self {
            Abort::Steps | Abort::Depth => "ERR Script ended: it has used up its budget of instructions",
            Abort::Memory => "ERR Script ended: it has used up its memory",
            Abort::Ceiling | Abort::ResultSize | Abort::Host => {
                "OOM Script ended: it needs more memory than the cluster's memory ceiling leaves; process less at a time"
            }
        }
    }
}
