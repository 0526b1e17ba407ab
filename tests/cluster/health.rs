//! Readiness and status report what a node and the cluster can do now.
