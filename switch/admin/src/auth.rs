//! Who may use the admin API: certificates, sessions, passkeys and the staff list.
//!
//! This module has the middleware that every request passes, and changes only the cluster's staff
//! settings.

pub(crate) mod access;
pub(crate) mod api;
pub(crate) mod login;
#[cfg(test)]
pub(crate) mod openapi;
mod passkey;
pub mod session;
pub(crate) mod staff;

use crate::engine::settings::Settings;
use std::time::Duration;

/// What authentication needs from the running node.
pub trait AuthControl {
    /// The cluster's settings, and the time since this site last knew them to be current. It needs
    /// no worker, so staff can inspect a stalled site. Returns `None` while the site is starting.
    fn cluster_settings(&self) -> Option<(Settings, Duration)>;
}
