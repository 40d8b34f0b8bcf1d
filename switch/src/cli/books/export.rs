//! `payswitch books export`. The output file appears only once it is complete.

use super::filter::{FilterArgs, Pairs};
use super::source::Source;
use crate::cli::progress_line::ProgressLine;
use crate::cli::{Exit, Failure, check_write};
use crate::progress::{self, Unit};
use clap::Args;
use std::fs::{self, File};
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(super) struct ExportArgs {
    /// The file to write; default: the standard output.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Default: the file's extension, or csv. sheet: CSV for a merchant, in words and major units.
    #[arg(long, value_parser = FORMATS)]
    format: Option<String>,
    /// CSV for a spreadsheet: with a byte order mark, and an apostrophe before text that it would
    /// take for a formula or a number.
    #[arg(long)]
    excel: bool,
    /// With zh: CSV for a spreadsheet, with Chinese headings and values, and yuan.
    #[arg(long, value_parser = ["en", "zh"])]
    lang: Option<String>,
    #[command(flatten)]
    filter: FilterArgs,
}

const FORMATS: [&str; 4] = ["csv", "parquet", "jsonl", "sheet"];

pub(super) fn run(
    out: &mut impl Write,
    source: &Source,
    args: ExportArgs,
    json: bool,
) -> Result<(), Failure> {
    let extension = args.out.as_deref().and_then(Path::extension).unwrap_or_default();
    let named = FORMATS.into_iter().find(|format| extension.eq_ignore_ascii_case(format));
    if args.format.is_none() && ["xlsx", "xls"].iter().any(|it| extension.eq_ignore_ascii_case(it))
    {
        let text = "--out: workbooks are not supported; specify a .csv file and add --excel";
        return Err(Failure::new(Exit::Usage, text));
    }
    let format = args.format.or_else(|| json.then_some("jsonl").or(named).map(String::from));
    let mut pairs = args.filter.pairs();
    pairs.extend(format.map(|format| ("format".into(), format)));
    pairs.extend(args.excel.then(|| ("excel".into(), "true".into())));
    pairs.extend(args.lang.map(|lang| ("lang".into(), lang)));
    // A device may be the terminal itself.
    let is_device = |path: &Path| fs::metadata(path).is_ok_and(|it| !it.is_file());
    let is_shown = !args.out.as_deref().is_some_and(is_device);
    let _line = is_shown.then(|| ProgressLine::show("exporting", Unit::Bytes));
    match args.out {
        Some(path) => to_file(&path, |to| copy(source, &pairs, to)),
        // An export has merchants' text unescaped, which may contain terminal control characters.
        None if io::stdout().is_terminal() => {
            let text = "an export is not shown in a terminal: add --out FILE, or use `books list`";
            Err(Failure::new(Exit::Usage, text))
        }
        None => check_write(copy(source, &pairs, out)?),
    }
}

/// Creates a file only if `write` succeeds. Its errors are those of [`copy`].
pub(in crate::cli) fn to_file(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> Result<io::Result<()>, Failure>,
) -> Result<(), Failure> {
    let failed = |error: io::Error| {
        Failure::new(Exit::Environment, format_args!("cannot write {}: {error}", path.display()))
    };
    // A pipe, a device or a link must be written to, and not replaced.
    if fs::symlink_metadata(path).is_ok_and(|meta| !meta.is_file()) {
        return write(&mut File::create(path).map_err(failed)?)?.map_err(failed);
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let mut draft =
        tempfile::NamedTempFile::new_in(dir.unwrap_or(Path::new("."))).map_err(failed)?;
    write(&mut draft)?.and_then(|()| draft.as_file().sync_all()).map_err(failed)?;
    draft.persist(path).map(drop).map_err(|error| failed(error.error))
}

/// The outer error is the source's, the inner one that of `to`.
fn copy(source: &Source, pairs: &Pairs, to: &mut dyn Write) -> Result<io::Result<()>, Failure> {
    let mut sink = Sink { to, error: None };
    let exported = source.export(pairs, &mut sink);
    sink.error.map_or_else(|| exported.map(Ok), |error| Ok(Err(error)))
}

/// Keeps a writer's error, so that a full disk is not reported as a broken connection.
struct Sink<'a> {
    to: &'a mut dyn Write,
    error: Option<io::Error>,
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        progress::add(bytes.len());
        let written = self.to.write_all(bytes).map_err(|error| self.error.insert(error).kind());
        written.map(|()| bytes.len()).map_err(Into::into)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
