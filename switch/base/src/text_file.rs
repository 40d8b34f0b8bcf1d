//! Reads text files in whichever encoding an editor has saved them.

pub use crate::channel::text_file::{UnsupportedFormat, decode};

/// Reads a text file.
///
/// # Errors
/// The system's error.
pub fn read(path: &std::path::Path) -> std::io::Result<Vec<u8>> {
    std::fs::read(path).map(decode)
}
