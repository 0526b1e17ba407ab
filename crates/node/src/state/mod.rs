//! The parts of the replicated state that know no client.

pub(crate) mod voter_memory;
