//! The background tasks of consensus. They own the timers and RPCs, and leave the decisions to [`crate::protocol`].

pub(crate) mod arrivals;
pub(crate) mod fast_election;
pub(crate) mod heartbeat;
pub(crate) mod marker;
pub(crate) mod missing;
pub(crate) mod observe;
pub(crate) mod policy;
pub(crate) mod watchdog;
