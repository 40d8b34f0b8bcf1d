//! The JSON of authorisations and captures.

use super::fields::{Named, WireEnum};
use super::json::{Schema, request};
use protocol::code::OrderState;
use protocol::message::{Authorised, Parts};
use protocol::money::{Amount, Currency};
use serde::Serialize;
use serde_json::Value;

request! {
    /// The only capture of an authorised payment. The rest of the amount is released.
    struct CaptureRequest {
        /// Minor units of the currency; at most the authorised amount.
        amount: Amount,
        /// The payment's currency.
        currency: Currency,
    }
}

/// Whether a payment is charged at once, or only authorised for a later capture.
#[derive(Clone, Copy)]
pub(super) enum CaptureMode {
    Automatic,
    Manual,
}

impl WireEnum for CaptureMode {
    const ALL: &'static [Self] = &[Self::Automatic, Self::Manual];

    fn name(self) -> &'static str {
        match self {
            Self::Automatic => "automatic",
            Self::Manual => "manual",
        }
    }
}

/// A payment's state in responses. The protocol's `OrderState` cannot gain values, so `AUTHORISED`
/// is derived from an optional part of the site's reply.
#[derive(Clone, Copy, Serialize)]
pub(super) struct PaymentState(&'static str);

const AUTHORISED: &str = "AUTHORISED";

impl PaymentState {
    pub(super) fn of(state: OrderState, parts: Parts<'_>) -> Self {
        Self(Authorised::of(parts).map_or(state.name(), |_| AUTHORISED))
    }
}

impl Schema for PaymentState {
    fn schema() -> Value {
        let mut schema = Named::<OrderState>::schema();
        schema["enum"] = OrderState::ALL.iter().map(|it| it.name()).chain([AUTHORISED]).collect();
        schema
    }
}
