//! Shows a long command's [`progress`] in one line, if the standard error is a terminal.

use crate::progress::{self, Unit};
use indicatif::{DecimalBytes, HumanCount, ProgressBar, ProgressState, ProgressStyle};
use rustix::fs::{FileType, fstat};
use std::time::Duration;
use std::{fmt, io};

const TEMPLATE: &str = "[{elapsed}] {phase}  {wide_msg}";
const REDRAW_EVERY: Duration = Duration::from_millis(200);

/// The line, which is erased when dropped. Until then, print only within [`Self::suspend`], and run
/// no program that shares the terminal.
#[must_use]
pub(super) struct ProgressLine(ProgressBar);

impl ProgressLine {
    /// Begins the first phase.
    pub(super) fn show(phase: &'static str, unit: Unit) -> Self {
        progress::begin(phase, unit);
        // A pipe's reader, such as `less` or `tee`, may write to the terminal at any time.
        let is_piped = fstat(io::stdout())
            .is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::Fifo);
        let bar = if is_piped { ProgressBar::hidden() } else { ProgressBar::no_length() };
        if !bar.is_hidden() {
            let style = ProgressStyle::with_template(TEMPLATE).expect("a valid template");
            bar.set_style(style.with_key("phase", write_phase));
            bar.force_draw();
            bar.enable_steady_tick(REDRAW_EVERY);
        }
        Self(bar)
    }

    /// Sets the text after the count.
    pub(super) fn set_detail(&self, detail: String) {
        self.0.set_message(detail);
    }

    /// Runs `work`, and then erases the line.
    pub(super) fn during<T>(self, work: impl FnOnce() -> T) -> T {
        work()
    }

    /// Hides the line while `print` writes and flushes whole lines.
    pub(super) fn suspend<T>(&self, print: impl FnOnce() -> T) -> T {
        self.0.suspend(print)
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}

fn write_phase(_: &ProgressState, out: &mut dyn fmt::Write) {
    let (phase, unit, count) = progress::current();
    // Writing to a String cannot fail.
    let _ = match unit {
        Unit::None => out.write_str(phase),
        Unit::Bytes => write!(out, "{phase}: {}", DecimalBytes(count)),
        Unit::Items(name) => write!(out, "{phase}: {} {name}", HumanCount(count)),
    };
}
