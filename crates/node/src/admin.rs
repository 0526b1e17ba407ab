//! The requests and responses of cluster administration, as in the HTTP API.
//!
//! Any node accepts a call and forwards it to the leader. Every call is idempotent or reports what it changed.
//!
//! ```no_run
//! # async fn run(node: quorate::Node) -> Result<(), quorate::admin::Refusal> {
//! let learners = node.status().await.unpromoted();
//! let done = node.admin(quorate::admin::Call::Promote { nodes: learners, force: false }).await?;
//! println!("{}", done.message);
//! # Ok(()) }
//! ```

#[doc(inline)]
pub use quorate_engine::admin::{
    Acknowledge, Addresses, Backup, Call, ClusterStatus, Done, Durability, LossReport, NodeReport,
    NodeStatus, Refusal, RefusalKind, Role,
};
