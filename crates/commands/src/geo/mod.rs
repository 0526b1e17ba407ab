//! Geospatial commands. A location is a sorted-set member whose score is a 52-bit geohash.
//!
//! Trigonometry comes from `libm` rather than the platform, because stored distances must be identical on every node.

mod area;
mod geohash;
pub(crate) mod points;
mod query;
pub(crate) mod search;
mod units;

/// A location in degrees.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Point {
    longitude: f64,
    latitude: f64,
}
