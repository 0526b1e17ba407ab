//! Exit statuses, the same for all commands except [`crate::doctor`].

pub(crate) use quorate_replay::{Code, Failure, in_one_line};

/// The help text on exit statuses.
pub(crate) const HELP: &str = "\
Exit status (`doctor` has its own):
  0  success
  1  failure
  2  invalid command line or settings
  3  rejected by the cluster (unsafe without --force, unknown node, invalid credentials)
  4  unavailable (no node reachable, no leader or quorum, busy); retry later
  5  timed out; check the cluster status to see whether the operation took effect";
