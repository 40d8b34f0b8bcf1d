//! A log that has lost its end.

mod holds;
mod release;
mod restored;
mod window;

use super::*;
