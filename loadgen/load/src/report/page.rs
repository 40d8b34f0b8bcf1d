//! `loadgen report`: builds HTML pages from the JSON of results.
//!
//! A page is one file that needs no network: the JSON, uPlot, and the scripts in `page/`, which
//! evaluate and display the results in the browser.

use super::plot;
use aws_lc_rs::digest::{SHA256, digest};
use clap::Args;
use data_encoding::BASE64;
use loadgen_common::{Failure, exit};
use serde::Serialize;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The maximum number of results on one page.
const FILES_MAX: usize = 100;
/// The maximum size of a result file in bytes.
const FILE_SIZE_MAX: u64 = 256 << 20;

const STYLE: &str = concat!(
    include_str!("../../../../switch/web/vendor/uplot.css"),
    include_str!("page/style.css")
);
const UPLOT: &str = include_str!("../../../../switch/web/vendor/uplot.js");
const LICENSES: &str = include_str!("../../../../switch/web/vendor/LICENSES");
const SCRIPT: &str = concat!(
    include_str!("page/elements.js"),
    include_str!("page/charts.js"),
    include_str!("page/parts.js"),
    include_str!("page/results.js"),
    include_str!("page/live.js"),
    include_str!("page/compare.js"),
    include_str!("page/main.js"),
);

/// Arguments of `loadgen report`.
#[derive(Args, Clone, Debug)]
pub struct ReportArgs {
    /// JSON results of `run`, `demo`, `search` or `drill`. Pass one to show it, two of the same
    /// kind to compare them, or several drills for a summary.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// The output file: .html for a report, or .svg for a plot of p99 against load. A plot takes
    /// any number of runs or overload sweeps, and has a line for each --label.
    #[arg(long)]
    out: PathBuf,
    /// Summarise two drills instead of comparing them.
    #[arg(long)]
    summary: bool,
}

/// The data that the page's scripts read.
#[derive(Serialize)]
struct PageData<'a, T> {
    results: &'a [T],
    /// Names of two results that are compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    files: Option<Vec<String>>,
    summary: bool,
}

/// Runs the command.
pub fn run(args: &ReportArgs) -> Result<(), Failure> {
    if args.files.len() > FILES_MAX {
        return Err(Failure::usage(format_args!("at most {FILES_MAX} files")));
    }
    check_format(&args.out)?;
    exit::check_writable(&args.out)?;
    let results = args.files.iter().map(|file| load(file)).collect::<Result<Vec<_>, _>>()?;
    if args.out.extension().is_some_and(|extension| extension == "svg") {
        let svg = plot::render(args.files.iter().map(PathBuf::as_path).zip(&results))?;
        return write(Ok(svg), &args.out);
    }
    let kinds: Vec<_> = results.iter().map(kind).collect();
    let summary = results.len() > 2 || results.len() == 2 && args.summary;
    if summary && kinds.iter().any(|kind| *kind != Some("drill")) {
        let text = "an HTML report takes one or two runs or searches, or any number of drills; \
             --summary is for drills only; to plot more runs, use --out FILE.svg";
        return Err(Failure::usage(text));
    }
    if kinds.iter().any(|kind| *kind != kinds[0]) {
        let text = "results of different kinds cannot be compared: give two of a kind";
        return Err(Failure::usage(text));
    }
    let name = |file: &PathBuf| file.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let files = (results.len() == 2 && !summary).then(|| args.files.iter().map(name).collect());
    save(&PageData { results: &results, files, summary }, &args.out)
}

/// Rejects a name that promises an image format. Any other name but `.svg` gets HTML.
fn check_format(out: &Path) -> Result<(), Failure> {
    let extension = out.extension().unwrap_or_default();
    let unsupported = ["png", "jpg", "jpeg", "gif", "webp", "pdf"];
    if unsupported.iter().any(|name| extension.eq_ignore_ascii_case(name)) {
        return Err(Failure::usage(format_args!(
            "--out {}: unsupported format; use .html for a report or .svg for a plot",
            out.display()
        )));
    }
    Ok(())
}

/// Writes the HTML page of one result, and prints its path.
pub fn write_page(result: &impl Serialize, path: &Path) -> Result<(), Failure> {
    save(&PageData { results: &[result], files: None, summary: false }, path)
}

/// Writes the SVG plot of one result.
pub fn write_plot(result: &impl Serialize, path: &Path) -> Result<(), Failure> {
    let result = serde_json::to_value(result).map_err(Failure::environment)?;
    write(Ok(plot::render([(path, &result)].into_iter())?), path)
}

/// Writes the summary page of several drills, and prints its path.
pub fn write_summary(drills: &[impl Serialize], path: &Path) -> Result<(), Failure> {
    save(&PageData { results: drills, files: None, summary: true }, path)
}

/// The kind of a result; `None` if the JSON is not a result.
fn kind(result: &Value) -> Option<&'static str> {
    let is = |name: &str, right: fn(&Value) -> bool| result.get(name).is_some_and(right);
    if result.get("drill").is_some() {
        is("drill", Value::is_string).then_some("drill")
    } else if result.get("offered_rate").is_some() {
        is("offered_rate", Value::is_number).then_some("run")
    } else {
        (is("steps", Value::is_array) && is("goals", Value::is_array)).then_some("search")
    }
}

fn load(path: &Path) -> Result<Value, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::usage(format_args!("cannot read {}: {reason}", path.display()))
    };
    let size = std::fs::metadata(path).map_err(|error| failed(&error))?.len();
    if size > FILE_SIZE_MAX {
        return Err(failed(&format_args!("larger than {} MiB", FILE_SIZE_MAX >> 20)));
    }
    let text = std::fs::read(path).map_err(|error| failed(&error))?;
    let result = serde_json::from_slice(&text).map_err(|error| failed(&error))?;
    match kind(&result) {
        Some(_) => Ok(result),
        None => Err(failed(&"not the JSON result of a run, drill or search")),
    }
}

fn save(data: &PageData<'_, impl Serialize>, path: &Path) -> Result<(), Failure> {
    write(render(data).map_err(std::io::Error::from), path)
}

fn write(page: std::io::Result<String>, path: &Path) -> Result<(), Failure> {
    page.and_then(|page| std::fs::write(path, page)).map_err(|error| {
        Failure::environment(format_args!("cannot write {}: {error}", path.display()))
    })?;
    println!("report    {}", path.display());
    Ok(())
}

/// Renders the page. Its Content Security Policy allows only the two scripts, by hash.
fn render(data: &PageData<'_, impl Serialize>) -> Result<String, serde_json::Error> {
    // In JSON `<` occurs only in strings. Escaping it keeps them from closing the element.
    let json = serde_json::to_string(data)?.replace('<', "\\u003c");
    let [uplot, script] =
        [UPLOT, SCRIPT].map(|script| BASE64.encode(digest(&SHA256, script.as_bytes()).as_ref()));
    // The embedded library must come with its licence.
    let terms = LICENSES.split("-- uplot --").nth(1).unwrap_or(LICENSES);
    Ok(format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; \
         style-src 'unsafe-inline'; script-src 'sha256-{uplot}' 'sha256-{script}'\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>payswitch</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n\
         <main><noscript>This page needs JavaScript.</noscript></main>\n\
         <script type=\"application/json\" id=\"results\">{json}</script>\n\
         <!-- uPlot\n{terms}-->\n<script>{UPLOT}</script>\n<script>{SCRIPT}</script>\n</body>\n</html>\n"
    ))
}
