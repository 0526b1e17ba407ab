//! A node's metrics, recent events and slow requests, as plain values.
//!
//! [`Node::metrics`](crate::Node::metrics) returns them. `/metrics`, `quorate doctor` and the web console all read the
//! same [`NodeMetrics`]. Nodes exchange these types as JSON: unknown fields are ignored, and missing ones have defaults.

mod activity;
mod events;
mod histogram;
mod incidents;
mod report;
mod slow;
mod snapshot;

pub use self::activity::{GroupBacklog, HostPressure, HotKey, HotKeys, LongCommand, UnreadOutput};
pub use self::events::{ElectionCause, Event, EventKind};
pub use self::histogram::Histogram;
pub use self::incidents::{IncidentKind, Incidents, Outcomes, SentinelFailure};
pub use self::report::{MissingReport, Reports};
pub use self::slow::{SlowRequest, SlowRequests, Stages};
pub use self::snapshot::{DiskMetrics, Latencies, MemoryMetrics, MemoryParts, NodeMetrics, PeerMetrics};
