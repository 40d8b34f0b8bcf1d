//! Tests of the engine: `driver` plays log, channel and clock around it; the
//! others each hold one part of docs/STATES.md.

mod caps;
mod checkpoint;
mod codec;
mod driver;
mod events;
mod happy;
mod limits;
mod memory;
mod merchants;
mod model;
mod replicas;
mod restores;
pub(crate) mod risk;
mod rules;
mod settled;
mod table;

pub(crate) use model::{Random, history};
