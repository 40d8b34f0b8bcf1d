//! What sets each kind of provider apart.

pub(super) mod cards;
mod channels;
mod codes;
mod failed;
pub(super) mod offers;
mod own_service;
pub(super) mod services;
mod spacing;
mod unproven;

use super::*;
