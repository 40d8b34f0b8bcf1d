//! The books of running sites.

mod commands;
mod keeping;
mod merchants;
