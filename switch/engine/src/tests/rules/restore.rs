//! Tests of restores, which lose the newest records (the "lost log").

mod holds;
mod release;
mod restored;
mod window;

use super::*;
