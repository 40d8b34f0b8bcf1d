//! Standard output that survives a closed pipe or a full disk. After a failed write, output is
//! dropped and a running load stops as on a signal, but all files are still written. The process
//! then reports the error in one line and exits with code 3.

use std::fmt::Arguments;
use std::io::Write;
use std::sync::OnceLock;

use crate::interrupt;

/// Why nothing can be printed any more.
static WRITE_ERROR: OnceLock<String> = OnceLock::new();

/// Replaces the standard macro, which panics on a closed pipe.
#[macro_export]
macro_rules! println {
    () => { $crate::output::print(format_args!("\n")) };
    ($($text:tt)*) => { $crate::output::print(format_args!("{}\n", format_args!($($text)*))) };
}

/// Prints, unless an earlier write failed.
pub fn print(text: Arguments<'_>) {
    if write_error().is_some() {
        return;
    }
    let mut out = std::io::stdout().lock();
    if let Err(error) = out.write_fmt(text).and_then(|()| out.flush()) {
        WRITE_ERROR.get_or_init(|| error.to_string());
    }
}

/// The error of the first failed write.
pub fn write_error() -> Option<&'static str> {
    WRITE_ERROR.get().map(String::as_str)
}

/// Stops the load if the output is lost.
pub fn stop_if_lost() {
    if write_error().is_some() {
        interrupt::report_abandoned();
    }
}
