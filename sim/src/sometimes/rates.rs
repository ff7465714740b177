//! Decides whether a batch of seeds has reached each point as often as required.

use crate::sometimes::{Point, Sometimes};

/// The probability that a point is reported as too rare, although it has its required rate.
const FALSE_ALARM_MAX: f64 = 1e-6;

/// How many seeds of a batch have reached each coverage point.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    seeds: u64,
    reached: Sometimes,
}

impl Rates {
    /// Adds one seed. It counts once for a point, because its hits are not independent.
    pub fn add(&mut self, run: &Sometimes) {
        self.seeds += 1;
        Point::ALL.iter().for_each(|point| self.reached.hit_if(run.hits(*point) > 0, *point));
    }

    /// The number of seeds that have reached `point`.
    pub fn reached(&self, point: Point) -> u64 {
        self.reached.hits(point)
    }

    /// The points that fall further below [their rate](Point::required_one_in) than chance can
    /// explain. That takes at least 14 times as many seeds as the rate names.
    pub fn too_rare(&self) -> impl Iterator<Item = Point> {
        Point::ALL.iter().copied().filter(|point| {
            let expected = self.seeds as f64 / point.required_one_in() as f64;
            let found = self.reached(*point) as f64;
            // The logarithm of the Chernoff bound on the lower tail.
            let tail = found - expected + found * (expected / found.max(1.0)).ln();
            found < expected && tail < FALSE_ALARM_MAX.ln()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn point_is_too_rare_only_beyond_chance() {
        let point = Point::ElectedInJoint;
        let is_too_rare = |expected: u64, found: u64| {
            let mut rates = Rates::default();
            for seed in 0..expected * point.required_one_in() {
                let mut run = Sometimes::default();
                (0..100).for_each(|_| run.hit_if(seed < found, point));
                rates.add(&run);
            }
            rates.too_rare().any(|it| it == point)
        };
        assert!(is_too_rare(14, 0) && is_too_rare(100, 50));
        assert!(!is_too_rare(13, 0) && !is_too_rare(100, 60) && !is_too_rare(100, 200));
    }
}
