//! Plots runs or overload sweeps as an SVG without scripts, which a README can show.

use loadgen_common::Failure;
use serde_json::Value;
use std::path::Path;

const WIDTH: f64 = 720.0;
/// The edges of the plotting area.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 684.0;
const TOP: f64 = 56.0;
const BOTTOM: f64 = 316.0;
const PANEL_HEIGHT: f64 = BOTTOM + 44.0;
const LEGEND_ROW: f64 = 20.0;
/// From Okabe and Ito's palette for colour-blind readers.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9"];

/// A chart of one metric against the request rate.
struct Panel {
    title: &'static str,
    /// The metric's key in a sweep's steps, or `None` if the results are runs.
    key: Option<&'static str>,
    /// The highest value at which the logarithmic axis may start, or `None` for a linear axis.
    log_from: Option<f64>,
}

const RUNS: &[Panel] = &[Panel {
    title: "p99 latency from the planned send time, ms",
    key: None,
    log_from: Some(1.0),
}];
const SWEEPS: &[Panel] = &[
    Panel { title: "Completed sales per second", key: Some("completed_rate"), log_from: None },
    Panel {
        title: "p99 latency of admitted sales, ms",
        key: Some("p99_ms"),
        log_from: Some(200.0),
    },
];

/// One run, or one step of a sweep.
struct Point {
    rate: f64,
    /// The metric, which is infinite if over 1% of the requests failed.
    value: f64,
    /// Whether the generator or the sites' background work fell behind, or a step's sales failed.
    is_suspect: bool,
}

struct Series<'a> {
    label: &'a str,
    points: Vec<Point>,
}

impl Point {
    fn of_sweep(drill: &Value, key: &str) -> Result<Vec<Self>, &'static str> {
        let point = |step: &Value| {
            let number = |it: &Value| it.as_f64().filter(|it| (0.0..1e9).contains(it));
            let (rate, sales) = (number(&step["offered_rate"])?, &step["sales"]);
            let is_suspect = number(&sales["failed"])? * 999.0 > number(&sales["completed"])?;
            Some(Self { rate, value: number(&step[key]).unwrap_or(f64::INFINITY), is_suspect })
        };
        let steps = drill["sweep"]["steps"].as_array().filter(|_| drill["ended"].is_null());
        steps.and_then(|it| it.iter().map(point).collect()).ok_or("it is not a valid sweep")
    }

    fn of(run: &Value) -> Result<Self, &'static str> {
        let rate = run["offered_rate"].as_f64().filter(|rate| (1e-3..1e9).contains(rate));
        // A saved result may have only first responses.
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
            value: p99.as_u64().map_or(f64::INFINITY, |us| us.max(1) as f64 / 1e3),
            is_suspect: run["generator"]["valid"] != true || run["sustained"]["verdict"] == false,
        })
    }
}

impl Series<'_> {
    /// Returns the median at each rate, or the upper median for an even count.
    fn medians(&self) -> Vec<(f64, f64)> {
        let mut points: Vec<&Point> = self.points.iter().collect();
        points.sort_by(|a, b| a.rate.total_cmp(&b.rate));
        let median = |runs: &mut [&Point]| {
            runs.sort_by(|a, b| a.value.total_cmp(&b.value));
            let middle = runs[runs.len() / 2];
            (middle.rate, middle.value)
        };
        // The offered rate is measured, so it varies a little between repetitions.
        points.chunk_by_mut(|a, b| b.rate < a.rate * 1.005).map(median).collect()
    }
}

/// The grid lines of both axes, two or more each.
struct Axes {
    rates: Vec<f64>,
    values: Vec<f64>,
    panel: &'static Panel,
}

/// 0.001, 0.002, 0.005, 0.01 and so on, beyond every value of a [`Point`].
fn round_numbers() -> impl Iterator<Item = f64> {
    (0..21).flat_map(|power| [1.0, 2.0, 5.0].map(|digit| digit * 10_u128.pow(power) as f64 / 1e3))
}

fn linear_grid(values: impl Iterator<Item = f64>) -> Vec<f64> {
    let max = values.fold(8.0, f64::max);
    let step = round_numbers().find(|step| max / step < 9.0).unwrap_or(max);
    (0..=(max / step - 0.01).ceil() as u32).map(|at| f64::from(at) * step).collect()
}

impl Axes {
    fn around(points: &[&Point], panel: &'static Panel) -> Self {
        let rates = linear_grid(points.iter().map(|point| point.rate));
        let finite = || points.iter().map(|point| point.value).filter(|ms| ms.is_finite());
        let Some(from) = panel.log_from else {
            return Self { rates, values: linear_grid(finite()), panel };
        };
        let (low, high) = (finite().fold(from, f64::min), finite().fold(10.0 * from, f64::max));
        let first = round_numbers().take_while(|ms| *ms <= low).count().saturating_sub(1);
        let last = round_numbers().take_while(|ms| *ms < high).count();
        Self { rates, panel, values: round_numbers().take(last + 1).skip(first).collect() }
    }

    fn x(&self, rate: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * rate / self.rates[self.rates.len() - 1]
    }

    /// Maps a value to its y coordinate. Infinity lies just above the grid.
    fn y(&self, value: f64) -> f64 {
        let (low, high) = (self.values[0], self.values[self.values.len() - 1]);
        let share = if low > 0.0 { (value / low).max(1.0).log(high / low) } else { value / high };
        (BOTTOM - (BOTTOM - TOP) * share).max(TOP - 12.0)
    }

    fn draw(&self, svg: &mut Vec<String>) {
        for rate in &self.rates {
            let x = self.x(*rate);
            svg.push(format!("<path d='M{x:.1} {TOP}V{BOTTOM}' stroke='#e4e7eb'/>"));
            svg.push(text(x, BOTTOM + 18.0, "middle", &number(*rate)));
        }
        for ms in &self.values {
            let y = self.y(*ms);
            svg.push(format!("<path d='M{LEFT} {y:.1}H{RIGHT}' stroke='#e4e7eb'/>"));
            svg.push(text(LEFT - 8.0, y + 4.0, "end", &number(*ms)));
        }
        svg.push(text(LEFT, 26.0, "start", self.panel.title));
        let unit = self.panel.key.map_or("Requests per second", |_| "Offered sales per second");
        svg.push(text((LEFT + RIGHT) / 2.0, BOTTOM + 40.0, "middle", unit));
    }

    fn draw_series(&self, series: &Series<'_>, colour: &str, svg: &mut Vec<String>) {
        let corner = |(rate, ms): (f64, f64)| format!("{:.1},{:.1}", self.x(rate), self.y(ms));
        let line = series.medians().into_iter().map(corner).collect::<Vec<_>>().join(" ");
        svg.push(format!("<g stroke='{colour}' fill='{colour}' stroke-width='2'>"));
        svg.push(format!("<polyline points='{line}' fill='none'/>"));
        for point in &series.points {
            let (x, y) = (self.x(point.rate), self.y(point.value));
            let fill = if point.is_suspect { " fill='#fff'" } else { "" };
            svg.push(match point.value.is_finite() {
                true => format!("<circle cx='{x:.1}' cy='{y:.1}' r='3'{fill}/>"),
                false => format!("<path d='M{x:.1} {y:.1}m-5 -5l10 10m0 -10l-10 10'/>"),
            });
        }
        svg.push("</g>".to_owned());
    }
}

/// Formats a number with thousands separators.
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
    panel: &Panel,
) -> Result<Vec<Series<'a>>, Failure> {
    let mut all: Vec<Series<'a>> = Vec::new();
    for (path, run) in runs {
        let (points, label) = match panel.key {
            Some(key) => (Point::of_sweep(run, key), &run["sweep"]["label"]),
            None => (Point::of(run).map(|point| vec![point]), &run["label"]),
        };
        let points = points
            .map_err(|why| Failure::usage(format_args!("cannot plot {}: {why}", path.display())))?;
        let label = label.as_str().unwrap_or("no label");
        match all.iter_mut().find(|series| series.label == label) {
            Some(series) => series.points.extend(points),
            None => all.push(Series { label, points }),
        }
    }
    if all.len() > COLOURS.len() {
        return Err(Failure::usage(format_args!("a plot has at most {} labels", COLOURS.len())));
    }
    Ok(all)
}

/// The plot of these results. It has its own background, so that dark pages can show it too.
pub(super) fn render<'a>(
    runs: impl Iterator<Item = (&'a Path, &'a Value)> + Clone,
) -> Result<String, Failure> {
    let (panels, title, hollow) = match runs.clone().any(|(_, run)| run.get("sweep").is_some()) {
        true => (SWEEPS, "Sales and latency", "○ over 0.1% of the admitted sales failed"),
        false => (RUNS, "p99 latency", "○ not sustained, or invalid"),
    };
    let all = group(runs.clone(), &panels[0])?;
    let points: Vec<&Point> = all.iter().flat_map(|series| &series.points).collect();
    let row = |at: usize| panels.len() as f64 * PANEL_HEIGHT + 18.0 + at as f64 * LEGEND_ROW;
    let height = row(all.len().max(2));
    let mut svg = vec![format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{WIDTH}' height='{height}' \
         viewBox='0 0 {WIDTH} {height}' role='img' font-family='Helvetica, Arial, sans-serif' \
         font-size='13' fill='#1f2328'>\n<title>{title} against load</title>\n\
         <rect width='100%' height='100%' rx='6' fill='#fff'/>"
    )];
    for (at, panel) in panels.iter().enumerate() {
        let all = group(runs.clone(), panel)?;
        let axes = Axes::around(&Vec::from_iter(all.iter().flat_map(|it| &it.points)), panel);
        svg.push(format!("<g transform='translate(0 {})'>", at as f64 * PANEL_HEIGHT));
        axes.draw(&mut svg);
        all.iter().zip(COLOURS).for_each(|(it, colour)| axes.draw_series(it, colour, &mut svg));
        svg.push("</g>".to_owned());
    }
    for (at, (series, colour)) in all.iter().zip(COLOURS).enumerate() {
        let y = row(at) - 4.0;
        svg.push(format!("<path d='M{LEFT} {y}h22' stroke='{colour}' stroke-width='3'/>"));
        svg.push(text(LEFT + 30.0, row(at), "start", series.label));
    }
    if points.iter().any(|point| point.is_suspect && point.value.is_finite()) {
        svg.push(text(RIGHT, row(0), "end", hollow));
    }
    if points.iter().any(|point| point.value.is_infinite()) {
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
    fn a_valid_sweep_gets_a_panel_of_sales_and_one_of_latency() {
        let steps =
            [(40, 80, 200, 1), (80, 40, 2_000, 2)].map(|(offered, completed, ms, failed)| {
                json!({
                    "offered_rate": offered, "completed_rate": completed, "p99_ms": ms,
                    "sales": { "completed": 999, "failed": failed },
                })
            });
        let mut drill = json!({ "sweep": { "label": "new", "steps": steps } });
        let svg = plot(&[drill.clone()]).unwrap();
        for part in ["'374.0,56.0 684.0,186.0'", "'374.0,316.0 684.0,56.0'", ">new<"] {
            assert!(svg.contains(part), "{part}: {svg}");
        }
        assert_eq!(svg.matches("r='3' fill='#fff'").count(), 2);
        assert!(plot(&[run("one", 1.0, Some(1)), drill.clone()]).is_err());
        drill["ended"] = "a simulator was the bottleneck".into();
        assert!(plot(&[drill]).is_err());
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
