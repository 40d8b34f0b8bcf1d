//! Providers' callbacks: their URL, their content and our reply.

use super::{Product, ProviderReply};
use data_encoding::BASE32_NOPAD;
use protocol::channel::ChannelStatus;
use protocol::id::{ChannelNo, OutTradeNo};
use protocol::money::Currency;
use switch_contract::{Evidence, OperationId};

/// Encodes an operation ID for its callback URL, as 13 characters of base32.
pub fn encode_operation(id: OperationId) -> String {
    BASE32_NOPAD.encode(&id.pack().to_be_bytes())
}

/// Decodes the output of [`encode_operation`].
pub fn decode_operation(encoded: &str) -> Option<OperationId> {
    let bytes = BASE32_NOPAD.decode(encoded.as_bytes()).ok()?;
    Some(OperationId::unpack(u64::from_be_bytes(bytes.try_into().ok()?)))
}

/// Returns the word in a provider's text that is most likely an order ID: the longest with a digit,
/// or else the last. This is a guess, which must be checked against the charge ID.
pub fn order_id_in(text: &[u8]) -> Option<OutTradeNo> {
    let words = text.split(|it| !it.is_ascii_alphanumeric() && !b"_-|*".contains(it));
    words.filter_map(|word| OutTradeNo::parse(word).ok()).max_by_key(|id| {
        id.as_bytes().iter().any(u8::is_ascii_digit).then_some(id.as_bytes().len())
    })
}

/// A verified callback about a charge or refund.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Callback {
    /// The account, as written in the callback.
    pub account: String,
    /// The charge ID.
    pub charge_no: ChannelNo,
    /// The refund ID, if the callback is about a refund.
    pub refund_no: Option<ChannelNo>,
    /// When the charge began, in Unix seconds, if the provider identifies charges by time too.
    pub begun_s: Option<u64>,
    /// The best guess at the merchant's order ID.
    pub order: Option<OutTradeNo>,
    /// The reported outcome.
    pub outcome: ProviderReply,
}

impl Callback {
    /// Returns a callback with a dummy ID and no outcome, because the switch stores no agreements.
    pub(crate) fn about_agreement(account: String, currency: Currency) -> Option<Self> {
        let (charge_no, outcome) =
            (ChannelNo::parse(b"0").ok()?, ProviderReply::inconclusive(currency));
        Some(Self { account, charge_no, refund_no: None, begun_s: None, order: None, outcome })
    }

    /// Whether the callback reports that a delayed charge has failed. Queries may never find such a
    /// charge, so without the callback it would wait until its deadline.
    pub fn reports_failure(&self, product: &Product) -> bool {
        product.delays_charges() && self.outcome.status == ChannelStatus::Declined
    }

    /// Whether the callback is about a delayed charge, but does not say what became of it.
    pub fn needs_query(&self, product: &Product) -> bool {
        let ProviderReply { status, detail, .. } = self.outcome;
        product.delays_charges()
            && (status, detail) == (ChannelStatus::Unavailable, Evidence::FOUND)
    }

    /// Whether the callback reports that the payer has paid. Others are dropped, unless they have a
    /// refund total, [`Self::reports_failure`] or [`Self::needs_query`]: their age is unknown, and
    /// queries find the same facts.
    pub fn reports_payment(&self) -> bool {
        self.refund_no.is_none() && self.outcome.status == ChannelStatus::Success
    }
}

/// The HTTP response to a callback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallbackReply {
    /// HTTP status.
    pub status: u16,
    /// Media type of the body; unused without one.
    pub content_type: &'static str,
    /// The body; may be empty.
    pub body: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use switch_contract::{Operation, Phase};

    #[test]
    fn a_callback_url_identifies_its_operation() {
        let id = OperationId {
            shard: 899,
            sequence: (1 << 44) - 1,
            operation: Operation::Charge,
            ordinal: 16,
            phase: Phase::Open,
        };
        let text = encode_operation(id);
        assert_eq!((text.len(), decode_operation(&text)), (13, Some(id)));
        for wrong in ["", "A", &text[1..], "0000000000000", "../../../etc/x"] {
            assert_eq!(decode_operation(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_order_id_is_picked_from_a_subject() {
        for (text, expected) in [
            ("a*1", Some("a*1")),
            ("Order beans", Some("beans")),
            ("订单A-1024号", Some("A-1024")),
            ("No. 20261229001 at Store 7", Some("20261229001")),
            ("拿铁", None),
        ] {
            let found = order_id_in(text.as_bytes());
            assert_eq!(found.as_ref().map(|it| it.as_str()), expected, "{text}");
        }
    }
}
