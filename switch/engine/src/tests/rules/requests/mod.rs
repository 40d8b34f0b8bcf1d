//! Pay, query and cancel requests, and the choice of a channel.

mod cancels;
mod capacity;
mod duplicates;
mod invariants;
mod maintenance;
mod namespace;
mod proposals;
mod refusals;
mod routes;
mod texts;
mod tombstones;
mod watches;

use super::*;
