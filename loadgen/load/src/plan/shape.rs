//! A load shape: a piecewise linear factor by which the request rate is multiplied over time.
//!
//! Its integral gives both the number of requests and the time of each, so the two always agree.

use loadgen_common::units;
use std::time::Duration;

const FACTOR_MAX: f64 = 1_000.0;
/// Smallest factor of a step; a ramp may touch zero.
const FACTOR_MIN: f64 = 0.001;
/// The maximum number of points that define a shape.
const POINTS_MAX: usize = 1_000;

/// A linear piece, which starts with `factor` at `from_s` and changes by `slope` per second.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Piece {
    from_s: f64,
    factor: f64,
    slope: f64,
}

/// A factor over time.
#[derive(Clone, Debug, PartialEq)]
pub struct Shape {
    pieces: Vec<Piece>,
    /// The period after which the shape repeats, if it does.
    period_s: Option<f64>,
}

/// A shop's load in each hour, relative to the busiest: quiet at night, with peaks at noon and in
/// the evening.
const DAY: [f64; 24] = [
    0.18, 0.12, 0.08, 0.06, 0.06, 0.09, 0.18, 0.34, 0.50, 0.62, 0.72, 0.88, 0.95, 0.80, 0.70, 0.68,
    0.72, 0.82, 0.94, 1.00, 0.97, 0.82, 0.55, 0.32,
];

impl Shape {
    /// Reads `step:`, `ramp:`, `spike:` or `daily:` with its numbers.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (name, numbers) = text.split_once(':').ok_or_else(usage)?;
        match name {
            "step" => Self::steps(&points(numbers, FACTOR_MIN)?),
            "ramp" => Self::ramps(&points(numbers, 0.0)?),
            "spike" => Self::spikes(numbers),
            "daily" => Self::daily(numbers),
            _ => Err(usage()),
        }
    }

    fn steps(points: &[(f64, f64)]) -> Result<Self, String> {
        if points[0].0 > 0.0 {
            return Err("the first step must start at second 0".to_owned());
        }
        let piece = |&(from_s, factor): &(f64, f64)| Piece { from_s, factor, slope: 0.0 };
        Ok(Self { pieces: points.iter().map(piece).collect(), period_s: None })
    }

    /// Interpolates linearly between the points, and keeps the last factor afterwards.
    fn ramps(points: &[(f64, f64)]) -> Result<Self, String> {
        if points[0].0 > 0.0 {
            return Err("the first point must be at second 0".to_owned());
        }
        if points.iter().all(|point| point.1 == 0.0) {
            return Err("a ramp needs a factor above 0".to_owned());
        }
        let piece = |(at, &(from_s, factor)): (usize, &(f64, f64))| {
            let slope =
                points.get(at + 1).map_or(0.0, |next| (next.1 - factor) / (next.0 - from_s));
            Piece { from_s, factor, slope }
        };
        Ok(Self { pieces: points.iter().enumerate().map(piece).collect(), period_s: None })
    }

    /// Parses `SECOND+LENGTH=FACTOR,..`. The factor is 1 outside these spikes.
    fn spikes(numbers: &str) -> Result<Self, String> {
        let mut pieces = vec![Piece { from_s: 0.0, factor: 1.0, slope: 0.0 }];
        let mut free_s = 0.0;
        for spike in numbers.split(',') {
            let bad = || format!("{spike:?} is not SECOND+LENGTH=FACTOR (0.001 to 1000)");
            let (span, factor) = spike.split_once('=').ok_or_else(bad)?;
            let (at, length) = span.split_once('+').ok_or_else(bad)?;
            let factor = number(factor, FACTOR_MIN, FACTOR_MAX).ok_or_else(bad)?;
            let at = seconds(at, 0.0, 1e9).ok_or_else(bad)?;
            let length = seconds(length, 0.001, 1e9).ok_or_else(bad)?;
            if at < free_s {
                return Err(format!("{spike:?}: spikes must be in order and not overlap"));
            }
            if at == pieces.last().map_or(0.0, |last| last.from_s) {
                pieces.pop();
            }
            free_s = at + length;
            pieces.push(Piece { from_s: at, factor, slope: 0.0 });
            pieces.push(Piece { from_s: free_s, factor: 1.0, slope: 0.0 });
            if pieces.len() > POINTS_MAX {
                return Err(format!("at most {POINTS_MAX} points"));
            }
        }
        Ok(Self { pieces, period_s: None })
    }

    /// Compresses [`DAY`] into the given number of seconds, and repeats it.
    fn daily(numbers: &str) -> Result<Self, String> {
        let period_s = seconds(numbers, 1.0, 604_800.0)
            .ok_or_else(|| format!("{numbers:?}: a day must last 1 to 604800 seconds"))?;
        let hour_s = period_s / 24.0;
        let hours = (0..=24).map(|hour| (f64::from(hour) * hour_s, DAY[hour as usize % 24]));
        let mut shape = Self::ramps(&hours.collect::<Vec<_>>())?;
        shape.pieces.pop();
        shape.period_s = Some(period_s);
        Ok(shape)
    }

    /// The factor's integral over the first `duration`, in seconds at factor one.
    pub(crate) fn integral(&self, duration: Duration) -> f64 {
        let until_s = duration.as_secs_f64();
        let Some(period_s) = self.period_s else { return self.area(until_s) };
        let whole = (until_s / period_s).floor();
        whole * self.area(period_s) + self.area(until_s - whole * period_s)
    }

    /// The integral within one period.
    fn area(&self, until_s: f64) -> f64 {
        let within = |at: usize| {
            let end_s = self.end_s(at).min(until_s);
            self.pieces[at].area((end_s - self.pieces[at].from_s).max(0.0))
        };
        (0..self.pieces.len()).map(within).sum()
    }

    fn end_s(&self, at: usize) -> f64 {
        let next = self.pieces.get(at + 1).map(|next| next.from_s);
        next.or(self.period_s).unwrap_or(f64::INFINITY)
    }
}

impl Piece {
    /// The integral over its first `for_s` seconds.
    fn area(&self, for_s: f64) -> f64 {
        let grown = if self.slope == 0.0 { 0.0 } else { self.slope * for_s / 2.0 * for_s };
        if self.factor == 0.0 { grown } else { self.factor * for_s + grown }
    }

    /// Returns the seconds after which the integral is `area`. The piece must reach that area.
    fn time_of(&self, area: f64) -> f64 {
        if area <= 0.0 {
            return 0.0;
        }
        // This form of the quadratic formula stays exact when the slope is zero.
        let root = (self.factor * self.factor + 2.0 * self.slope * area).max(0.0).sqrt();
        2.0 * area / (self.factor + root)
    }
}

/// A position in a shape that only moves forward, for inverting the integral.
#[derive(Clone, Debug)]
pub(crate) struct ShapeCursor {
    shape: Shape,
    at: usize,
    /// When the current period began.
    period_start_s: f64,
    /// The integral up to the current piece.
    area: f64,
}

impl ShapeCursor {
    pub(crate) fn new(shape: Shape) -> Self {
        Self { shape, at: 0, period_start_s: 0.0, area: 0.0 }
    }

    /// Returns the second at which the integral reaches `area`, or infinity if it never does.
    /// `area` must not decrease between calls.
    pub(crate) fn time_of(&mut self, area: f64) -> f64 {
        loop {
            let piece = self.shape.pieces[self.at];
            let end_s = self.shape.end_s(self.at);
            let whole = piece.area(end_s - piece.from_s);
            if area - self.area <= whole {
                let time = piece.time_of(area - self.area);
                return self.period_start_s + piece.from_s + time;
            }
            if end_s.is_infinite() {
                // The last factor is zero.
                return f64::INFINITY;
            }
            self.area += whole;
            self.at += 1;
            if self.at == self.shape.pieces.len() {
                self.at = 0;
                self.period_start_s += end_s;
            }
        }
    }
}

fn usage() -> String {
    "expected constant, poisson, step:SECOND=FACTOR,.., ramp:SECOND=FACTOR,.., \
     spike:SECOND+LENGTH=FACTOR,.. or daily:SECONDS"
        .to_owned()
}

fn seconds(text: &str, from: f64, to: f64) -> Option<f64> {
    units::seconds(text.trim()).ok().filter(|seconds| (from..=to).contains(seconds))
}

fn number(text: &str, from: f64, to: f64) -> Option<f64> {
    text.trim().parse().ok().filter(|number| (from..=to).contains(number))
}

/// Reads `SECOND=FACTOR,..` with rising seconds.
fn points(text: &str, factor_min: f64) -> Result<Vec<(f64, f64)>, String> {
    let mut points: Vec<(f64, f64)> = Vec::new();
    for point in text.split(',') {
        let read = point.split_once('=').and_then(|(at, factor)| {
            Some((seconds(at, 0.0, 1e9)?, number(factor, factor_min, FACTOR_MAX)?))
        });
        let bad = || format!("{point:?} is not SECOND=FACTOR ({factor_min} to {FACTOR_MAX})");
        let read = read.ok_or_else(bad)?;
        if points.last().is_some_and(|last| last.0 >= read.0) {
            return Err(format!("{point:?}: seconds must increase"));
        }
        points.push(read);
        if points.len() > POINTS_MAX {
            return Err(format!("at most {POINTS_MAX} points"));
        }
    }
    Ok(points)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn integral(text: &str, seconds: f64) -> f64 {
        Shape::parse(text).unwrap().integral(Duration::from_secs_f64(seconds))
    }

    fn assert_close(found: f64, expected: f64) {
        assert!((found - expected).abs() < 1e-6 * expected.max(1.0), "{found} {expected}");
    }

    #[test]
    fn an_integral_is_the_area_under_the_shape() {
        assert_close(integral("step:0=0.5,10=2", 15.0), 5.0 + 10.0);
        assert_close(integral("ramp:0=0,10=2", 5.0), 2.5);
        assert_close(integral("ramp:0=0,10=2", 15.0), 10.0 + 10.0);
        assert_close(integral("ramp:0=1,10=0,20=1", 20.0), 10.0);
        assert_close(integral("spike:10+2=5", 20.0), 18.0 + 10.0);
        assert_close(integral("spike:0+2=3,2+1=5", 10.0), 6.0 + 5.0 + 7.0);
        let day: f64 = DAY.iter().sum::<f64>() / 24.0;
        assert_close(integral("daily:60", 60.0), day * 60.0);
        assert_close(integral("daily:60", 150.0), 2.0 * day * 60.0 + integral("daily:60", 30.0));
    }

    #[test]
    fn the_cursor_inverts_the_integral() {
        for text in [
            "step:0=0.5,3=2,4=0.001,6=7",
            "ramp:0=0,5=3,7=0.2",
            "spike:2+3=9",
            "daily:7",
            "ramp:0=2,1=0,2=0,3=1",
        ] {
            let shape = Shape::parse(text).unwrap();
            let mut walk = ShapeCursor::new(shape.clone());
            let whole = shape.integral(Duration::from_secs(20));
            let mut last = -1.0;
            for step in 1..5_000 {
                let area = whole * f64::from(step) / 5_000.0;
                let time = walk.time_of(area);
                assert!(time >= last, "{text} {area}");
                last = time;
                assert_close(shape.integral(Duration::from_secs_f64(time)), area);
            }
        }
    }

    #[test]
    fn a_ramp_to_zero_ends() {
        let mut walk = ShapeCursor::new(Shape::parse("ramp:0=1,10=0").unwrap());
        assert_close(walk.time_of(5.0 - 1e-9), 10.0 - 1.414e-4);
        assert!(walk.time_of(5.1).is_infinite());
    }

    #[test]
    fn invalid_shapes_get_a_one_line_error() {
        for bad in [
            "",
            "sine",
            "step:",
            "step:1=1",
            "step:0=0",
            "step:0=1,0=2",
            "step:0=x",
            "step:0=nan",
            "ramp:0=-1",
            "ramp:5=1",
            "ramp:0=0",
            "ramp:0=0,5=0",
            "ramp:0=1001",
            "spike:1=2",
            "spike:1+0=2",
            "spike:5+5=2,9+1=2",
            "spike:1+1=0",
            "daily:",
            "daily:0",
            "daily:inf",
        ] {
            let rejected = Shape::parse(bad).unwrap_err();
            assert!(!rejected.is_empty() && !rejected.contains('\n'), "{bad}");
        }
        let many: Vec<String> = (0..2_000).map(|at| format!("{at}=1")).collect();
        assert!(Shape::parse(&format!("step:{}", many.join(","))).is_err());
    }
}
