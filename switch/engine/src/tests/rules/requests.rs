//! Tests of pay, query and cancel requests, and of the choice of a channel.

mod cancels;
mod capacity;
mod duplicates;
mod invariants;
mod maintenance;
mod namespace;
mod proposals;
mod rejections;
mod routes;
mod texts;
mod tombstones;
mod watches;

use super::*;
