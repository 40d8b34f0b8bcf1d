//! Plots p99 against load as an SVG without scripts, which a README can show. Pure.

use loadgen_common::Failure;
use serde_json::Value;
use std::path::Path;

const WIDTH: f64 = 720.0;
/// The edges of the plotting area.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 684.0;
const TOP: f64 = 56.0;
const BOTTOM: f64 = 316.0;
const LEGEND_TOP: f64 = BOTTOM + 62.0;
const LEGEND_ROW: f64 = 20.0;
/// From Okabe and Ito's palette for colour-blind readers.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9"];

/// One run.
struct Point {
    rate: f64,
    /// Infinite if over 1% of the requests failed.
    p99_ms: f64,
    /// The generator or the sites' background work fell behind.
    is_doubtful: bool,
}

struct Series<'a> {
    label: &'a str,
    points: Vec<Point>,
}

impl Point {
    fn of(run: &Value) -> Result<Self, &'static str> {
        let rate = run["offered_rate"].as_f64().filter(|rate| (1e-3..1e9).contains(rate));
        // Results of 0.5.0 and earlier have only first responses.
        let latency = run.get("outcome_latency_us").unwrap_or(&run["latency_us"]);
        let (Some(rate), Some(p99)) = (rate, latency.get("p99")) else {
            return Err("it is not a result of `run` or `sustain`");
        };
        if run["closed_loop"] == true {
            return Err("a closed-loop run (--closed) has no planned send times");
        }
        if run["interrupted"] == true {
            return Err("the run was interrupted");
        }
        Ok(Self {
            rate,
            p99_ms: p99.as_u64().map_or(f64::INFINITY, |us| us.max(1) as f64 / 1e3),
            is_doubtful: run["generator"]["valid"] != true || run["sustained"]["verdict"] == false,
        })
    }
}

impl Series<'_> {
    /// The median p99 at each rate. Of two in the middle, the slower counts.
    fn medians(&self) -> Vec<(f64, f64)> {
        let mut points: Vec<&Point> = self.points.iter().collect();
        points.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        let median = |runs: &mut [&Point]| {
            runs.sort_by(|a, b| a.p99_ms.total_cmp(&b.p99_ms));
            let middle = runs[runs.len() / 2];
            (middle.rate, middle.p99_ms)
        };
        // The offered rate is measured, so it varies a little between repetitions.
        points.chunk_by_mut(|a, b| b.rate < a.rate * 1.005).map(median).collect()
    }
}

/// The grid lines of a linear axis of rates and a logarithmic one of latencies, two or more each.
struct Axes {
    rates: Vec<f64>,
    latencies: Vec<f64>,
}

/// 0.001, 0.002, 0.005, 0.01 and so on, beyond every value of a [`Point`].
fn round_numbers() -> impl Iterator<Item = f64> {
    (0..21).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10_u128.pow(power) as f64 / 1e3))
}

impl Axes {
    fn around(points: &[&Point]) -> Self {
        let rate_max = points.iter().map(|point| point.rate).fold(8.0, f64::max);
        let step = round_numbers().find(|step| rate_max / step < 9.0).unwrap_or(rate_max);
        let steps = (rate_max / step - 0.01).ceil() as u32;
        let finite = || points.iter().map(|point| point.p99_ms).filter(|ms| ms.is_finite());
        let (low, high) = (finite().fold(1.0, f64::min), finite().fold(10.0, f64::max));
        let first = round_numbers().take_while(|ms| *ms <= low).count().saturating_sub(1);
        let last = round_numbers().take_while(|ms| *ms < high).count();
        Self {
            rates: (0..=steps).map(|at| f64::from(at) * step).collect(),
            latencies: round_numbers().take(last + 1).skip(first).collect(),
        }
    }

    fn x(&self, rate: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * rate / self.rates[self.rates.len() - 1]
    }

    /// Infinity lies just above the grid.
    fn y(&self, ms: f64) -> f64 {
        let (low, high) = (self.latencies[0], self.latencies[self.latencies.len() - 1]);
        (BOTTOM - (BOTTOM - TOP) * (ms / low).log(high / low)).max(TOP - 12.0)
    }

    fn draw(&self, svg: &mut Vec<String>) {
        for rate in &self.rates {
            let x = self.x(*rate);
            svg.push(format!("<path d='M{x:.1} {TOP}V{BOTTOM}' stroke='#e4e7eb'/>"));
            svg.push(text(x, BOTTOM + 18.0, "middle", &number(*rate)));
        }
        for ms in &self.latencies {
            let y = self.y(*ms);
            svg.push(format!("<path d='M{LEFT} {y:.1}H{RIGHT}' stroke='#e4e7eb'/>"));
            svg.push(text(LEFT - 8.0, y + 4.0, "end", &number(*ms)));
        }
        svg.push(text(LEFT, 26.0, "start", "p99 latency from the planned send time, ms"));
        svg.push(text((LEFT + RIGHT) / 2.0, BOTTOM + 40.0, "middle", "Requests per second"));
    }

    fn draw_series(&self, series: &Series<'_>, colour: &str, svg: &mut Vec<String>) {
        let corner = |(rate, ms): (f64, f64)| format!("{:.1},{:.1}", self.x(rate), self.y(ms));
        let line = series.medians().into_iter().map(corner).collect::<Vec<_>>().join(" ");
        svg.push(format!("<g stroke='{colour}' fill='{colour}' stroke-width='2'>"));
        svg.push(format!("<polyline points='{line}' fill='none'/>"));
        for point in &series.points {
            let (x, y) = (self.x(point.rate), self.y(point.p99_ms));
            let fill = if point.is_doubtful { " fill='#fff'" } else { "" };
            svg.push(match point.p99_ms.is_finite() {
                true => format!("<circle cx='{x:.1}' cy='{y:.1}' r='3'{fill}/>"),
                false => format!("<path d='M{x:.1} {y:.1}m-5 -5l10 10m0 -10l-10 10'/>"),
            });
        }
        svg.push("</g>".to_owned());
    }
}

/// With thousands separators.
fn number(value: f64) -> String {
    if value < 1e3 {
        return value.to_string();
    }
    format!("{},{:03}", number((value / 1e3).floor()), value as u64 % 1_000)
}

fn text(x: f64, y: f64, anchor: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let content = content.replace(char::is_control, " ");
    format!("<text x='{x:.1}' y='{y:.1}' text-anchor='{anchor}'>{content}</text>")
}

/// Groups the runs by label, in the order of the files.
fn group<'a>(
    runs: impl Iterator<Item = (&'a Path, &'a Value)>,
) -> Result<Vec<Series<'a>>, Failure> {
    let mut all: Vec<Series<'a>> = Vec::new();
    for (path, run) in runs {
        let point = Point::of(run)
            .map_err(|why| Failure::usage(format_args!("cannot plot {}: {why}", path.display())))?;
        let label = run["label"].as_str().unwrap_or("no label");
        match all.iter_mut().find(|series| series.label == label) {
            Some(series) => series.points.push(point),
            None => all.push(Series { label, points: vec![point] }),
        }
    }
    if all.len() > COLOURS.len() {
        return Err(Failure::usage(format_args!("a plot has at most {} labels", COLOURS.len())));
    }
    Ok(all)
}

/// The plot of these results. It has its own background, so that dark pages can show it too.
pub(super) fn render<'a>(
    runs: impl Iterator<Item = (&'a Path, &'a Value)>,
) -> Result<String, Failure> {
    let all = group(runs)?;
    let points: Vec<&Point> = all.iter().flat_map(|series| &series.points).collect();
    let row = |at: usize| LEGEND_TOP + at as f64 * LEGEND_ROW;
    let (axes, height) = (Axes::around(&points), row(all.len().max(2)));
    let mut svg = vec![format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
         viewBox='0 0 {WIDTH} {height}' role='img' font-family='Helvetica, Arial, sans-serif' \
         font-size='13' fill='#1f2328'>\n<title>p99 latency against load</title>\n\
         <rect width='100%' height='100%' rx='6' fill='#fff'/>"
    )];
    axes.draw(&mut svg);
    for (at, (series, colour)) in all.iter().zip(COLOURS).enumerate() {
        axes.draw_series(series, colour, &mut svg);
        let y = row(at) - 4.0;
        svg.push(format!("<path d='M{LEFT} {y}h22' stroke='{colour}' stroke-width='3'/>"));
        svg.push(text(LEFT + 30.0, row(at), "start", series.label));
    }
    if points.iter().any(|point| point.is_doubtful && point.p99_ms.is_finite()) {
        svg.push(text(RIGHT, row(0), "end", "○ not sustained, or invalid"));
    }
    if points.iter().any(|point| point.p99_ms.is_infinite()) {
        svg.push(text(RIGHT, row(1), "end", "× over 1% failed"));
    }
    Ok(svg.join("\n") + "\n</svg>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn run(label: &str, rate: f64, p99_us: Option<u64>) -> Value {
        json!({
            "label": label, "offered_rate": rate, "latency_us": { "p99": p99_us },
            "generator": { "valid": true },
        })
    }

    fn plot(runs: &[Value]) -> Result<String, Failure> {
        render(runs.iter().map(|run| (Path::new("a.json"), run)))
    }

    #[test]
    fn each_label_gets_a_line_through_its_medians() {
        let runs = [
            run("one", 80_000.0, Some(100_000)),
            run("<three>", 40_000.0, Some(1_000)),
            run("one", 40_000.1, Some(2_000)),
            run("one", 39_999.9, Some(10_000)),
            run("one", 40_000.0, Some(90_000)),
        ];
        let svg = plot(&runs).unwrap();
        for part in ["'374.0,186.0 684.0,56.0'", "'374.0,316.0'", "&lt;three&gt;", ">80,000<"] {
            assert!(svg.contains(part), "{part}: {svg}");
        }
        assert_eq!(svg.matches("<circle").count(), runs.len());
        assert!(!svg.contains(['○', '×']), "{svg}");
    }

    #[test]
    fn failed_and_unsustained_runs_are_marked() {
        let mut behind = run("one", 0.01, Some(u64::MAX));
        behind["sustained"] = json!({ "verdict": false });
        for (run, mark) in [(behind, '○'), (run("one", 1e7, None), '×')] {
            let svg = plot(&[run]).unwrap();
            assert!(svg.contains(mark) && !svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        }
    }

    #[test]
    fn results_that_would_mislead_are_rejected() {
        for key in ["closed_loop", "interrupted", "offered_rate", "latency_us"] {
            let mut run = run("one", 1.0, Some(1));
            run[key] = true.into();
            assert!(plot(&[run]).unwrap_err().message.contains("cannot plot a.json"), "{key}");
        }
        assert!(plot(&["a", "b", "c", "d", "e", "f", "g"].map(|it| run(it, 1.0, None))).is_err());
    }
}
