//! Parses a financial message into a request, and checks its mandatory fields.

use super::ledger::{Terms, TraceId};
use super::wire::{BadField, Message};
use crate::web::hash64;

/// The fields that every financial message must have.
const REQUIRED: [u8; 12] = [2, 3, 4, 7, 11, 12, 13, 32, 37, 41, 42, 49];

/// The operation that a message requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// A purchase or an authorisation.
    Purchase,
    /// The advice that completes an authorisation.
    Capture,
    Reversal,
    /// A refund request, which the host can decline, unlike an advice.
    Refund,
    RefundAdvice,
}

/// A financial message that is well formed.
pub(super) struct Request {
    pub(super) operation: Operation,
    pub(super) terms: Terms,
    pub(super) message: Message,
}

impl Request {
    pub(super) fn parse(message: &Message, sender: &str) -> Result<Self, BadField> {
        let (operation, more): (_, &[u8]) = match (message.mti, message.get(3).get(..2)) {
            (220 | 221, Some("00")) => (Operation::Capture, &[18, 22, 25, 38, 90]),
            (100 | 101 | 200 | 201, Some("00")) => (Operation::Purchase, &[18, 22, 25]),
            (200 | 201, Some("20")) => (Operation::Refund, &[18, 22, 25, 90]),
            (220 | 221, Some("20")) => (Operation::RefundAdvice, &[18, 22, 25, 90]),
            (400 | 401 | 420 | 421, Some("00")) => (Operation::Reversal, &[39, 90]),
            _ => return Err(BadField(3)),
        };
        let is_missing = |field: &&u8| message.get(**field).trim().is_empty();
        if let Some(field) = REQUIRED.iter().chain(more).find(is_missing) {
            return Err(BadField(*field));
        }
        let own = trace_id(message.get(11), message.get(7)).ok_or(BadField(11))?;
        let (purchase, is_authorisation) = match operation {
            Operation::Purchase => (own, message.mti < 200),
            _ => original(message).ok_or(BadField(90))?,
        };
        let is_refund = matches!(operation, Operation::Refund | Operation::RefundAdvice);
        let is_capture = operation == Operation::Capture;
        if is_capture && !is_authorisation {
            return Err(BadField(90));
        }
        let terms = Terms {
            sender: sender.to_owned(),
            terminal: format!("{}/{}", message.get(42).trim_end(), message.get(41).trim_end()),
            purchase,
            refund: (is_refund || is_capture).then_some(own),
            is_authorisation,
            is_capture,
            amount: message.get(4).parse().ok().filter(|it| *it > 0).ok_or(BadField(4))?,
            currency: message.get(49).to_owned(),
            card: hash64(message.get(2).as_bytes()) as u16,
            reference: [37, 13, 12].map(|field| message.get(field)).join(" "),
        };
        Ok(Self { operation, terms, message: message.clone() })
    }
}

fn trace_id(trace: &str, time: &str) -> Option<TraceId> {
    Some(TraceId {
        trace: trace.parse().ok().filter(|trace| *trace > 0)?,
        time: time.parse().ok()?,
    })
}

/// Returns the purchase in field 90 and whether it is an authorisation, provided that its
/// institution IDs match fields 32 and 33.
fn original(message: &Message) -> Option<(TraceId, bool)> {
    let institutions = format!("{:0>11}{:0>11}", message.get(32), message.get(33));
    let (mti, named) = message.get(90).strip_suffix(&institutions)?.split_at_checked(4)?;
    let (trace, time) = named.split_at_checked(6).filter(|_| matches!(mti, "0100" | "0200"))?;
    Some((trace_id(trace, time)?, mti == "0100"))
}
