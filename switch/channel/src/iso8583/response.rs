//! Matches the host's responses to requests, and interprets what they prove about money.
//!
//! The engine decides whatever depends on earlier responses (docs/internals/state-machine.md, C19).

use super::codec::Message;
use super::request::{Acquirer, Call, Purpose, fill};
use super::unpadded;
use protocol::channel::ChannelStatus;
use protocol::code::Reason;
use protocol::id::ShortText;
use switch_contract::Send;
use switch_contract::code::with_advice;
use switch_contract::{Evidence, Operation};

/// The values that a request, its repeats and their responses have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MatchKey {
    /// The response's message type without its last digit, as 0421 may get 0430 or 0431.
    response: u16,
    /// The values of the profile's `match_fields`.
    values: Vec<String>,
}

impl Message<'_> {
    /// Returns the trace number (field 11).
    pub fn trace(&self) -> Option<u32> {
        self.field(11)?.parse().ok()
    }

    /// Returns the response code (field 39), or an empty text if there is none.
    pub fn code(&self) -> ShortText {
        let code = self.field(39).filter(|code| {
            matches!(code.len(), 2 | 3) && code.bytes().all(|it| it.is_ascii_alphanumeric())
        });
        code.and_then(|code| ShortText::new(code.as_bytes())).unwrap_or_default()
    }
}

impl Acquirer {
    /// Returns the key that the responses to a call will have.
    pub fn key(&self, call: &Call<'_>) -> Option<MatchKey> {
        let ((mti, layout), matched) = (self.layout(call)?, &self.profile.match_fields);
        let templates = layout.0.iter().filter(|(number, _)| matched.contains(&number.0));
        let fields =
            fill(templates, Some(call.scene), |_, value| self.call_value(call, value)).ok()?;
        let values = fields.iter().map(|(_, value)| unpadded(value).to_owned()).collect();
        (fields.len() == matched.len()).then_some(MatchKey { response: mti / 10 + 1, values })
    }

    /// Returns the key of a message from the host.
    pub fn response_key(&self, response: &Message<'_>) -> Option<MatchKey> {
        let value = |number: &u8| Some(unpadded(&response.field(*number)?).to_owned());
        let values = self.profile.match_fields.iter().map(value).collect::<Option<_>>()?;
        Some(MatchKey { response: response.mti / 10, values })
    }

    /// Interprets the response to a request. Returns `None` if it is for another terminal.
    pub fn evidence(&self, send: &Send, response: &Message<'_>) -> Option<Evidence> {
        use ChannelStatus::{NotFound, Reversed, Success, Unavailable};
        use Purpose::{Capture, Charge, Refund, Reverse};
        let (call, code, codes) = (Call::of(send)?, response.code(), &self.profile.codes);
        if response.field(41).is_some_and(|it| Some(it.trim_end()) != call.terminal()) {
            return None;
        }
        let (text, standard) = (code.as_str(), codes.standard());
        let (is_duplicate, is_partial) =
            (text == standard.duplicate, standard.partial.contains(&text));
        let confirms_unmatched = codes.confirms_unmatched_reversals.unwrap_or(true);
        let (status, amount) = match call.purpose {
            // A host that confirms unmatched reversals also confirms the void of an authorisation
            // that is already captured, so its confirmation does not prove a void.
            Reverse
                if confirms_unmatched && call.authorised.is_some() && codes.ends_reversal(text) =>
            {
                (NotFound, 0)
            }
            Reverse if codes.confirms_reversal(text) => (Reversed, 0),
            Reverse if codes.finds_no_purchase(text) => (NotFound, 0),
            Reverse if is_duplicate && !confirms_unmatched => {
                return Some(Evidence::Duplicate);
            }
            Reverse => return Some(Evidence::Inconclusive { code }),
            _ if codes.approves(text) => (Success, self.amount(&call, response)),
            // We never ask for a partial approval, so it is reversed.
            Charge if is_partial => (Unavailable, self.amount(&call, response)),
            Capture | Refund if is_duplicate && call.is_repeat => {
                match codes.duplicate_refund_booked {
                    true => (Success, self.amount(&call, response)),
                    false => return Some(Evidence::Duplicate),
                }
            }
            // The host has booked another transaction under this trace number, or a partial amount.
            // A success without an amount is escalated to operators.
            Capture | Refund if is_duplicate || is_partial => (Success, 0),
            _ => return Some(self.failure(send, code)),
        };
        let channel_ref =
            if status == Success { self.reference(response) } else { ShortText::EMPTY };
        let (charge_no, currency) = (send.request.charge_no, send.request.currency);
        if status == Success && call.purpose == Charge && call.authorised.is_some() {
            return Some(Evidence::Authorised { charge_no, amount, currency, channel_ref });
        }
        Some(Evidence::Response {
            status,
            detail: 0,
            charge_no,
            amount,
            currency,
            channel_ref,
            discount: None,
        })
    }

    /// Whether a response is inconclusive only because the profile does not list its code.
    pub fn is_unlisted(&self, evidence: &Evidence) -> bool {
        let standard = self.profile.codes.standard();
        matches!(evidence, Evidence::Inconclusive { code } if !standard.is_inconclusive(code.as_str()))
    }

    /// Whether a purchase's code is about the merchant or terminal, not the card.
    pub fn blames_account(&self, code: &str) -> bool {
        self.profile.codes.standard().account_faults.contains(&code)
    }

    /// Whether a code is the usual one for success.
    pub fn is_routine(&self, code: &str) -> bool {
        let standard = self.profile.codes.standard();
        code == standard.approved || code == standard.reversed
    }

    fn failure(&self, send: &Send, code: ShortText) -> Evidence {
        let (codes, is_purchase) =
            (&self.profile.codes, send.operation.operation == Operation::Charge);
        let Some(reason) = codes.decline(code.as_str()) else {
            return Evidence::Inconclusive { code };
        };
        declined(
            send,
            reason,
            with_advice(code, codes.advice(code.as_str()).filter(|_| is_purchase)),
        )
    }

    /// Returns the approved amount (by default the call's), or 0 if it is in another currency.
    fn amount(&self, call: &Call<'_>, response: &Message<'_>) -> i64 {
        let number = self.currencies.get(call.currency).copied();
        match response.field(49) {
            Some(named) if named.parse().ok() != number && named != call.currency => 0,
            _ => response.field(4).map_or(call.amount, |amount| amount.parse().unwrap_or(0)),
        }
    }

    /// Returns `APPROVAL/REFERENCE`, omitting a part that a refund could not quote unchanged.
    fn reference(&self, response: &Message<'_>) -> ShortText {
        let is_plain = |it: &String| it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b' ');
        let approval = response.field(38).filter(is_plain).unwrap_or_default();
        let reference = response.field(self.profile.reference).unwrap_or_default();
        let join = |it: &str| ShortText::new(format!("{}/{it}", approval.trim_end()).as_bytes());
        join(reference.trim_end()).or_else(|| join("")).unwrap_or_default()
    }
}

/// Returns the evidence for a declined request. `code` is set if the host declined it.
pub fn declined(send: &Send, reason: Reason, code: ShortText) -> Evidence {
    Evidence::Response {
        status: ChannelStatus::Declined,
        detail: reason.wire(),
        charge_no: send.request.charge_no,
        amount: 0,
        currency: send.request.currency,
        channel_ref: code,
        discount: None,
    }
}
