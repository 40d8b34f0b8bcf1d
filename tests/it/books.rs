//! The books of running sites.

mod commands;
mod complete;
pub(crate) mod durability;
mod merchants;
