//! Tests of crashes and changes of leader.

mod crashes;
mod handovers;
mod slices;
mod step_downs;
mod wallets;

use super::*;
