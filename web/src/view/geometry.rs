//! Plane geometry. As in SVG, x grows to the right and y grows downwards.

/// A position, or a direction if its length is 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Point {
    /// The distance from the left edge.
    pub x: f64,
    /// The distance from the top edge.
    pub y: f64,
}

impl Point {
    /// The direction that is a number of full turns clockwise from straight up.
    pub fn clockwise(turns: f64) -> Self {
        let (sin, cos) = (std::f64::consts::TAU * turns).sin_cos();
        Self { x: sin, y: -cos }
    }

    /// The Euclidean distance to another point.
    pub fn distance(self, to: Self) -> f64 {
        let (dx, dy) = (to.x - self.x, to.y - self.y);
        (dx * dx + dy * dy).sqrt()
    }

    /// The direction to another point, or zero if the points coincide.
    pub fn towards(self, to: Self) -> Self {
        let distance = self.distance(to).max(0.001);
        Self { x: (to.x - self.x) / distance, y: (to.y - self.y) / distance }
    }

    /// This point moved by `distance` in `direction`.
    pub fn along(self, direction: Self, distance: f64) -> Self {
        self.offset(direction.x * distance, direction.y * distance)
    }

    /// This point moved along both axes.
    pub fn offset(self, dx: f64, dy: f64) -> Self {
        Self { x: self.x + dx, y: self.y + dy }
    }

    /// Interpolates linearly: 0 gives this point, and 1 gives `to`.
    pub fn lerp(self, to: Self, fraction: f64) -> Self {
        self.offset((to.x - self.x) * fraction, (to.y - self.y) * fraction)
    }

    /// This direction turned left by 90 degrees.
    pub fn left(self) -> Self {
        Self { x: self.y, y: -self.x }
    }
}

/// An axis-aligned rectangle with rounded corners. Circles and pills are special cases.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rect {
    /// The centre.
    pub center: Point,
    /// The full width.
    pub width: f64,
    /// The full height.
    pub height: f64,
    /// The radius of the corners.
    pub rounding: f64,
}

impl Rect {
    /// A rectangle with square corners.
    pub fn new(center: Point, width: f64, height: f64) -> Self {
        Self { center, width, height, rounding: 0.0 }
    }

    /// A circle.
    pub fn circle(center: Point, radius: f64) -> Self {
        Self { center, width: 2.0 * radius, height: 2.0 * radius, rounding: radius }
    }

    /// The top left corner.
    pub fn origin(self) -> Point {
        self.center.offset(-self.width / 2.0, -self.height / 2.0)
    }

    /// The part that remains after removing strips at the left and at the top.
    pub fn trim(self, left: f64, top: f64) -> Self {
        Self::new(self.center.offset(left / 2.0, top / 2.0), self.width - left, self.height - top)
    }

    /// Whether the two shapes touch or overlap.
    pub fn overlaps(self, other: Self) -> bool {
        let rounding = self.rounding + other.rounding;
        let gap = |offset: f64, sizes: f64| (offset.abs() - sizes / 2.0 + rounding).max(0.0);
        let x = gap(self.center.x - other.center.x, self.width + other.width);
        let y = gap(self.center.y - other.center.y, self.height + other.height);
        x * x + y * y <= rounding * rounding
    }
}

/// Whether a point is inside a polygon, by the even-odd rule.
pub fn is_inside(polygon: &[Point], point: Point) -> bool {
    let Point { x, y } = point;
    let edges = polygon.iter().zip(polygon.iter().cycle().skip(1));
    let crossings = edges
        .filter(|(a, b)| (a.y > y) != (b.y > y) && x < a.x + (b.x - a.x) * (y - a.y) / (b.y - a.y));
    crossings.count() % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(x: i32, y: i32) -> Point {
        Point { x: x.into(), y: y.into() }
    }

    #[test]
    fn concave_polygon_contains_the_same_points_in_either_winding() {
        let corners = [(0, 0), (9, 0), (9, 3), (3, 3), (3, 6), (9, 6), (9, 9), (0, 9)];
        let mut hook = corners.map(|(x, y)| point(x, y));
        for _ in 0..2 {
            assert!(is_inside(&hook, point(1, 4)) && is_inside(&hook, point(8, 1)));
            assert!(!is_inside(&hook, point(6, 4)) && !is_inside(&hook, point(-1, 1)));
            hook.reverse();
        }
        assert!(!is_inside(&[], point(0, 0)) && !is_inside(&hook[..1], hook[0]));
    }

    #[test]
    fn overlap_respects_rounded_corners() {
        let square = |x, y| Rect::new(point(x, y), 10.0, 10.0);
        assert!(square(0, 0).overlaps(square(9, 9)) && !square(0, 0).overlaps(square(11, 0)));
        let circle = Rect::circle(point(0, 0), 5.0);
        assert!(circle.overlaps(square(9, 0)) && !circle.overlaps(square(9, 9)));
    }
}
