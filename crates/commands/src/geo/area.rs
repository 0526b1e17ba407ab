//! Search areas: the containment test, and the geohash cells that cover an area.

use super::Point;
use super::geohash::{Bounds, Cell, STEPS_MAX, WORLD};
use super::units::{EARTH_RADIUS_METERS, degrees, distance_meters, latitude_meters, radians};

/// Half the earth's circumference at the equator, in Mercator's projection.
const MERCATOR_MAX_METERS: f64 = 20_037_726.37;

/// The shape of a search, in meters.
#[derive(Debug, Clone)]
pub(super) enum Shape {
    Circle {
        radius: f64,
    },
    /// With sides along the meridians.
    Box {
        width: f64,
        height: f64,
    },
    /// The vertices in order; the last connects to the first.
    Polygon {
        vertices: Vec<Point>,
    },
}

/// A shape and its center.
#[derive(Debug, Clone)]
pub(super) struct Area {
    pub(super) center: Point,
    pub(super) shape: Shape,
}

impl Area {
    /// Creates a polygon of at least three vertices, centered on their spherical centroid.
    pub(super) fn polygon(vertices: Vec<Point>) -> Area {
        let (mut x, mut y, mut z) = (0.0, 0.0, 0.0);
        for vertex in &vertices {
            let (longitude, latitude) = (radians(vertex.longitude), radians(vertex.latitude));
            x += libm::cos(latitude) * libm::cos(longitude);
            y += libm::cos(latitude) * libm::sin(longitude);
            z += libm::sin(latitude);
        }
        let center = Point {
            longitude: degrees(libm::atan2(y, x)),
            latitude: degrees(libm::atan2(z, libm::hypot(x, y))),
        };
        Area { center, shape: Shape::Polygon { vertices } }
    }

    /// Returns a point's distance from the center in meters, or `None` if it is outside.
    pub(super) fn distance_inside(&self, point: Point) -> Option<f64> {
        match &self.shape {
            Shape::Circle { radius } => {
                let distance = distance_meters(self.center, point);
                (distance <= *radius).then_some(distance)
            }
            Shape::Box { width, height } => {
                let beside = Point { longitude: self.center.longitude, latitude: point.latitude };
                let inside = latitude_meters(point.latitude, self.center.latitude) <= height / 2.0
                    && distance_meters(point, beside) <= width / 2.0;
                inside.then(|| distance_meters(self.center, point))
            }
            Shape::Polygon { vertices } => {
                polygon_contains(vertices, point).then(|| distance_meters(self.center, point))
            }
        }
    }

    /// Returns the center's cell and the neighbours needed to cover the area. The order is Redis', which unsorted
    /// replies expose.
    pub(super) fn cells(&self) -> Vec<Cell> {
        let bounds = self.bounds();
        let mut steps = self.estimated_steps();
        let mut cell = WORLD.cell(self.center, steps);
        if steps > 1 && !neighbours_cover(cell, &bounds) {
            steps -= 1;
            cell = WORLD.cell(self.center, steps);
        }
        let inner = cell.bounds();
        // Skip a neighbour if the center cell already extends past the area on that side.
        let useful = |east: i8, north: i8| {
            steps < 2
                || !(north < 0 && inner.min.latitude < bounds.min.latitude
                    || north > 0 && inner.max.latitude > bounds.max.latitude
                    || east < 0 && inner.min.longitude < bounds.min.longitude
                    || east > 0 && inner.max.longitude > bounds.max.longitude)
        };
        let mut cells = vec![cell];
        let mut last = None;
        for (east, north) in [(0, 1), (0, -1), (1, 0), (-1, 0), (1, 1), (-1, 1), (1, -1), (-1, -1)] {
            let neighbour = cell.neighbour(east, north);
            // With very large cells, neighbours wrap around to the same cell.
            if useful(east, north) && last != Some(neighbour) {
                cells.push(neighbour);
                last = Some(neighbour);
            }
        }
        cells
    }

    /// Returns the half-width and half-height in meters.
    fn half_extent(&self) -> (f64, f64) {
        match &self.shape {
            Shape::Circle { radius } => (*radius, *radius),
            Shape::Box { width, height } => (width / 2.0, height / 2.0),
            Shape::Polygon { vertices } => vertices.iter().fold((0.0, 0.0), |(width, height), vertex| {
                // At the center's latitude or the equator's side of it, where a degree is longer.
                let latitude = vertex.latitude.abs().min(self.center.latitude.abs());
                let angle = radians((vertex.longitude - self.center.longitude).abs());
                let across = angle * EARTH_RADIUS_METERS * libm::cos(radians(latitude));
                let along = latitude_meters(self.center.latitude, vertex.latitude);
                (f64::max(width, across), f64::max(height, along))
            }),
        }
    }

    /// Returns the bounding box.
    fn bounds(&self) -> Bounds {
        let (half_width, half_height) = self.half_extent();
        let Point { longitude, latitude } = self.center;
        let north = degrees(half_height / EARTH_RADIUS_METERS);
        // Meridians are closest at the edge that is nearer to a pole.
        let edge = if latitude < 0.0 { latitude - north } else { latitude + north };
        let east = degrees(half_width / EARTH_RADIUS_METERS / libm::cos(radians(edge)));
        Bounds {
            min: Point { longitude: longitude - east, latitude: latitude - north },
            max: Point { longitude: longitude + east, latitude: latitude + north },
        }
    }

    /// Estimates the geohash precision at which the center cell and its neighbours cover the area.
    fn estimated_steps(&self) -> u32 {
        let mut reach = match self.shape {
            Shape::Circle { radius } => radius,
            Shape::Box { .. } | Shape::Polygon { .. } => {
                let (half_width, half_height) = self.half_extent();
                (half_width * half_width + half_height * half_height).sqrt()
            }
        };
        if reach == 0.0 {
            return STEPS_MAX;
        }
        let mut steps: i32 = 1;
        while reach < MERCATOR_MAX_METERS {
            reach *= 2.0;
            steps += 1;
        }
        steps -= 2;
        // Cells are narrower near the poles.
        let latitude = self.center.latitude.abs();
        if latitude > 66.0 {
            steps -= 1;
        }
        if latitude > 80.0 {
            steps -= 1;
        }
        steps.clamp(1, STEPS_MAX as i32).unsigned_abs()
    }
}

/// Point-in-polygon test by ray casting: a ray to the east crosses the border an odd number of times.
fn polygon_contains(vertices: &[Point], point: Point) -> bool {
    let next = vertices.iter().cycle().skip(1);
    let crossed = vertices.iter().zip(next).filter(|(a, b)| {
        let spans = (a.latitude > point.latitude) != (b.latitude > point.latitude);
        let slope = (b.longitude - a.longitude) / (b.latitude - a.latitude);
        spans && point.longitude < slope * (point.latitude - a.latitude) + a.longitude
    });
    crossed.count() % 2 == 1
}

/// Whether a cell and its neighbours cover the bounds.
fn neighbours_cover(cell: Cell, bounds: &Bounds) -> bool {
    cell.neighbour(0, 1).bounds().max.latitude >= bounds.max.latitude
        && cell.neighbour(0, -1).bounds().min.latitude <= bounds.min.latitude
        && cell.neighbour(1, 0).bounds().max.longitude >= bounds.max.longitude
        && cell.neighbour(-1, 0).bounds().min.longitude <= bounds.min.longitude
}
