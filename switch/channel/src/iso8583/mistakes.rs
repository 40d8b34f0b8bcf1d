//! Detects settings that produce valid messages with the wrong currency or transaction type.
//!
//! A site still starts with them, but does not send the messages that are certainly wrong.

use super::card::Card;
use super::currencies::currency_of;
use super::request::{Acquirer, Call, Purpose};
use super::template::Value;

/// A mistake in a profile or in its channel's `currencies`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Mistake {
    /// A currency, its configured number, and the currency that has this number.
    #[error("the channel's currencies have {0} = {1}, which would charge {2}")]
    CurrencyNumber(String, u16, &'static str),
    /// This message does not depend on the payment's currency.
    #[error("[{0}] needs 49 = \"{{currency}}\" for the channel's currencies")]
    NoCurrency(&'static str),
    /// Field 49 of this currency's purchases has another one's code.
    #[error("a purchase in {0} would be charged in another currency")]
    OtherCurrency(String),
    /// The refund's processing code, after padding, is a purchase's.
    #[error("[refund]: field 3 is sent as {0}, and would charge the card; write all its digits")]
    RefundCharges(String),
}

impl Mistake {
    pub(super) fn blocks(&self, call: &Call<'_>) -> bool {
        match self {
            // Earlier purchases must be reversed and refunded as they were charged.
            Self::CurrencyNumber(currency, ..) | Self::OtherCurrency(currency) => {
                call.purpose == Purpose::Charge && call.currency == currency
            }
            // The host may derive the currency from the terminal ID.
            Self::NoCurrency(_) => false,
            Self::RefundCharges(_) => call.purpose == Purpose::Refund,
        }
    }
}

impl Acquirer {
    pub(super) fn find_mistakes(&self) -> Vec<Mistake> {
        let mut all = Vec::new();
        for (currency, number) in &self.currencies {
            let other = currency_of(*number).filter(|owner| owner != currency);
            all.extend(other.map(|it| Mistake::CurrencyNumber(currency.clone(), *number, it)));
        }
        for (name, call) in self.samples() {
            all.extend(self.lacks_currency(&call).then_some(Mistake::NoCurrency(name)));
            if call.purpose == Purpose::Charge {
                all.extend(self.misnamed_currencies(call).cloned().map(Mistake::OtherCurrency));
            }
            all.extend(self.charging_code(&call).map(Mistake::RefundCharges));
        }
        all.sort();
        all.dedup();
        all
    }

    fn lacks_currency(&self, call: &Call<'_>) -> bool {
        if self.sent_field(call, 49).is_none() {
            // A reversal needs no currency, because it refers to its purchase.
            let is_needed = self.currencies.len() > 1 && call.purpose != Purpose::Reverse;
            let field = self.layout(call).and_then(|(_, it)| it.field_of(Value::Currency));
            return is_needed && field.and_then(|it| self.sent_field(call, it)).is_none();
        }
        self.misnamed_currencies(*call).next().is_some()
    }

    /// The currencies for which this message has something else in field 49.
    fn misnamed_currencies<'a>(&'a self, call: Call<'a>) -> impl Iterator<Item = &'a String> {
        self.currencies.iter().filter_map(move |(currency, number)| {
            let mut call = call;
            call.currency = currency;
            let sent = self.sent_field(&call, 49)?;
            (sent.parse() != Ok(*number) && sent != *currency).then_some(currency)
        })
    }

    /// Returns a refund's processing code if its transaction type is that of a purchase.
    fn charging_code(&self, call: &Call<'_>) -> Option<String> {
        let code = self.sent_field(call, 3).filter(|_| call.purpose == Purpose::Refund)?;
        let mut purchase = *call;
        purchase.purpose = Purpose::Charge;
        (code.starts_with("00") || code.get(..2) == self.sent_field(&purchase, 3)?.get(..2))
            .then_some(code)
    }

    /// Returns a field of the call's message, as the host would decode it.
    pub(super) fn sent_field(&self, call: &Call<'_>, number: u8) -> Option<String> {
        let wire = self.write(call, Some(&Card::sample())).ok()?;
        self.profile.decode(self.profile.split(&wire).ok()??.message).ok()?.field(number)
    }
}
