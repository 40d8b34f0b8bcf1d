//! The books of running sites.

mod commands;
pub(crate) mod keeping;
mod merchants;
