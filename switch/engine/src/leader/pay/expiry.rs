//! A new payment's `time_expire`: its default and its bounds.

use super::PayError;
use crate::Engine;
use crate::input::{Now, PayInput};
use crate::order::PayFlags;
use protocol::code::Code;

/// The life of a payment whose request has no `time_expire`. It is below every `expire_max_h`.
const DEFAULT_LIFE_MS: u64 = 30 * 60_000;

impl Engine {
    /// Replaces a missing `time_expire`, before any rule reads it. The fingerprint keeps the 0.
    ///
    /// No default suits a link or an authorisation. A signed request must bound its own life,
    /// because anybody who has seen it can send it again.
    #[inline]
    pub(crate) fn default_expiry(&self, pay: &mut PayInput<'_>, now: Now) {
        if pay.time_expire_ms == 0
            && pay.signed_ms == 0
            && !pay.flags.has(PayFlags::AUTHORISE | PayFlags::MARKER | PayFlags::CHECKOUT)
        {
            pay.time_expire_ms = self.without_lag(now).wall_us / 1000 + DEFAULT_LIFE_MS;
        }
    }

    pub(super) fn check_expiry(&self, pay: &PayInput<'_>, now: Now) -> Result<(), PayError> {
        if pay.time_expire_ms == 0 {
            let why = "is required in authorisations and signed requests";
            return Err(PayError::invalid("time_expire").because(why));
        }
        let expire_us = pay.time_expire_ms.saturating_mul(1000);
        if expire_us <= self.without_lag(now).wall_us {
            return Err(Code::Expired.into());
        }
        if expire_us - now.wall_us > self.config.expire_max_us {
            return Err(PayError::invalid("time_expire"));
        }
        Ok(())
    }
}
