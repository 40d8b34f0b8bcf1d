//! Tests of the engine. `driver` simulates its log, channels and clock. Codes such as C15 are
//! sections of docs/internals/state-machine.md.

mod caps;
mod checkpoint;
mod codec;
mod events;
mod eviction;
mod frozen;
mod happy;
mod limits;
mod memory;
mod merchants;
mod model;
mod restores;
mod risk;
mod rules;
mod settings;
mod table;

use crate::testing::{driver, replicas};
