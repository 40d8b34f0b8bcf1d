//! The JSON of authorisations and captures.

use super::fields::{Named, Table};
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

/// When a payment takes its money.
#[derive(Clone, Copy)]
pub(super) enum CaptureMode {
    Automatic,
    Manual,
}

impl Table for CaptureMode {
    const ALL: &'static [Self] = &[Self::Automatic, Self::Manual];

    fn name(self) -> &'static str {
        match self {
            Self::Automatic => "automatic",
            Self::Manual => "manual",
        }
    }
}

/// A payment's state in responses. The wire's states are fixed, so it has a part for `AUTHORISED`.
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
