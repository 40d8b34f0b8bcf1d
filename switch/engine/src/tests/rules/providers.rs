//! Tests of the rules that differ between kinds of provider.

pub(super) mod adapters;
pub(super) mod cards;
mod channels;
mod codes;
mod failed;
mod grace;
mod health;
pub(super) mod offers;
mod own_service;
mod retries;
mod spacing;
mod stalls;
mod unfenced;
mod unproven;

use super::*;
