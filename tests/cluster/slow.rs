//! Slow networks, disks and large requests cost latency, not availability.
