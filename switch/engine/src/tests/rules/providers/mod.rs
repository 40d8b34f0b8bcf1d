//! What sets each kind of provider apart.

pub(super) mod cards;
mod channels;
mod codes;
mod failed;
mod grace;
mod health;
pub(super) mod offers;
mod own_service;
mod retries;
pub(super) mod services;
mod spacing;
mod stalls;
mod unfenced;
mod unproven;

use super::*;
