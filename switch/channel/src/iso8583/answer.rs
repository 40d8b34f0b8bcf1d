//! Which request an answer belongs to, and what it says about money.
//!
//! What depends on earlier answers is the engine's to judge (docs/internals/state-machine.md, C19).

use super::codec::Message;
use super::request::{Acquirer, Call, Purpose, fill};
use super::unpadded;
use protocol::channel::ChannelStatus;
use protocol::code::Reason;
use protocol::id::ShortText;
use switch_contract::Send;
use switch_contract::code::with_advice;
use switch_contract::{Evidence, Operation};

/// What a request, its repeats and their answers have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MatchKey {
    /// The type of the answer without its last digit: hosts answer 0421 with 0430 or 0431.
    answer: u16,
    /// The values of the profile's `match_fields`.
    values: Vec<String>,
}

impl Message<'_> {
    /// Its trace number.
    pub fn trace(&self) -> Option<u32> {
        self.field(11)?.parse().ok()
    }

    /// Its response code; empty if it has none.
    pub fn code(&self) -> ShortText {
        let code = self.field(39).filter(|code| {
            matches!(code.len(), 2 | 3) && code.bytes().all(|it| it.is_ascii_alphanumeric())
        });
        code.and_then(|code| ShortText::new(code.as_bytes())).unwrap_or_default()
    }
}

impl Acquirer {
    /// The key of a call's answers.
    pub fn key(&self, call: &Call<'_>) -> Option<MatchKey> {
        let ((mti, layout), matched) = (self.layout(call)?, &self.profile.match_fields);
        let templates = layout.0.iter().filter(|(number, _)| matched.contains(&number.0));
        let fields =
            fill(templates, Some(call.scene), |_, value| self.of_call(call, value)).ok()?;
        let values = fields.iter().map(|(_, value)| unpadded(value).to_owned()).collect();
        (fields.len() == matched.len()).then_some(MatchKey { answer: mti / 10 + 1, values })
    }

    /// The key of a message from the host.
    pub fn key_of(&self, answer: &Message<'_>) -> Option<MatchKey> {
        let value = |number: &u8| Some(unpadded(&answer.field(*number)?).to_owned());
        let values = self.profile.match_fields.iter().map(value).collect::<Option<_>>()?;
        Some(MatchKey { answer: answer.mti / 10, values })
    }

    /// Interprets the answer to a request; `None` if it is for another terminal.
    pub fn evidence(&self, send: &Send, answer: &Message<'_>) -> Option<Evidence> {
        use ChannelStatus::{NotFound, Reversed, Success, Unavailable};
        use Purpose::{Capture, Charge, Refund, Reverse};
        let (call, code, codes) = (Call::of(send)?, answer.code(), &self.profile.codes);
        if answer.field(41).is_some_and(|it| Some(it.trim_end()) != call.terminal()) {
            return None;
        }
        let (text, standard) = (code.as_str(), codes.standard());
        let (is_duplicate, is_partial) =
            (text == standard.duplicate, standard.partial.contains(&text));
        let confirms_unmatched = codes.confirms_unmatched_reversals == Some(true);
        let (status, amount) = match call.purpose {
            // Such a host also confirms the void of an authorisation that a capture has consumed.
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
            _ if codes.approves(text) => (Success, self.amount(&call, answer)),
            // We never ask for a partial approval, so it is reversed.
            Charge if is_partial => (Unavailable, self.amount(&call, answer)),
            Capture | Refund if is_duplicate && call.again => match codes.duplicate_refund_booked {
                true => (Success, self.amount(&call, answer)),
                false => return Some(Evidence::Duplicate),
            },
            // The host has booked something else under this number, or a part. A success without
            // an amount goes to operators.
            Capture | Refund if is_duplicate || is_partial => (Success, 0),
            _ => return Some(self.failure(send, code)),
        };
        let channel_ref = if status == Success { self.reference(answer) } else { ShortText::EMPTY };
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
        matches!(evidence, Evidence::Inconclusive { code } if !standard.is_open(code.as_str()))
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

    /// The amount that an approval names, or else the call's; 0 if it is in another currency.
    fn amount(&self, call: &Call<'_>, answer: &Message<'_>) -> i64 {
        let number = self.currencies.get(call.currency).copied();
        match answer.field(49) {
            Some(named) if named.parse().ok() != number && named != call.currency => 0,
            _ => answer.field(4).map_or(call.amount, |amount| amount.parse().unwrap_or(0)),
        }
    }

    /// `APPROVAL/REFERENCE`. A part that a refund could not send back as it came is left out.
    fn reference(&self, answer: &Message<'_>) -> ShortText {
        let is_plain = |it: &String| it.bytes().all(|it| it.is_ascii_alphanumeric() || it == b' ');
        let approval = answer.field(38).filter(is_plain).unwrap_or_default();
        let reference = answer.field(self.profile.reference).unwrap_or_default();
        let join = |it: &str| ShortText::new(format!("{}/{it}", approval.trim_end()).as_bytes());
        join(reference.trim_end()).or_else(|| join("")).unwrap_or_default()
    }
}

/// The refusal of a request, with the host's code if the host has refused it.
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
