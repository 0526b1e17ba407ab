//! The engine's part of the background services: managed membership, declared files and restore at formation.
//!
//! A service cannot name the node. It gets the lower layers that it uses, and a trait for the few facts that only the
//! node has. The node's parts implement those traits, and `quorate-server` reads the services' files.

pub(crate) mod declared;
pub(crate) mod discovery;
pub(crate) mod managed;
pub(crate) mod restore;
