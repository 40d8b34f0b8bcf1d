//! Authorisations at the native simulator. Each is a pending charge until its only capture.
//!
//! Expiry declines a capture but releases nothing, so the audit detects a missing void.

use super::{Book, Entry, OutboundId, Outcome, RequestContext, entry};
use protocol::channel::ChannelStatus::{Declined, NotFound, Pending, Success};
use protocol::channel::{ChannelRequest, kind};
use protocol::code::Reason;

#[derive(Clone, Copy, Default)]
pub(super) struct Authorisation {
    expires_ms: u64,
    /// The result of the first capture, which every later one gets too.
    capture: Option<Outcome>,
}

impl Book {
    /// Executes a request; `None` if the rules of ordinary charges apply to it.
    pub(super) fn handle_authorisation(
        &mut self,
        request: &ChannelRequest,
        id: OutboundId,
        ctx: RequestContext,
        record: &mut impl FnMut(&Entry),
    ) -> Option<Outcome> {
        let known = self.authorisations.get(&id).copied();
        let capture = known.and_then(|it| it.capture);
        let new = match request.kind {
            kind::AUTHORISE if self.charges.get(&id).is_none() => Some(authorise(request, id, ctx)),
            kind::CAPTURE if capture.is_none() => Some(self.capture(request, id, ctx)),
            // This reversal changes nothing, but the audit must see it.
            kind::REVERSE if capture.is_some_and(|it| it.status == Success) => {
                Some(entry(request, id, None, (Success, 0), ctx))
            }
            kind::AUTHORISE | kind::CAPTURE | kind::QUERY_CAPTURE => None,
            kind::QUERY if known.is_some() => None,
            _ => return None,
        };
        if let Some(entry) = new {
            record(&entry);
            self.apply(&entry);
        }
        let known = self.authorisations.get(&id);
        Some(match (request.kind, self.charges.get(&id)) {
            (kind::CAPTURE | kind::QUERY_CAPTURE, _) => {
                known.and_then(|it| it.capture).unwrap_or(Outcome::of(NotFound))
            }
            (_, Some(held))
                if held.status == Pending && known.is_some_and(|it| it.expires_ms > 0) =>
            {
                Outcome { amount: held.amount, ..Outcome::of(Pending) }
            }
            _ => self.charge_state(&id),
        })
    }

    fn capture(&self, request: &ChannelRequest, id: OutboundId, ctx: RequestContext) -> Entry {
        let is_alive = self.authorisations.get(&id).is_some_and(|it| ctx.now_ms < it.expires_ms);
        let fits = self.charges.get(&id).is_some_and(|held| {
            (held.status, held.currency) == (Pending, request.currency.bytes())
                && request.amount.minor() <= held.amount
        });
        let result = match is_alive && fits && !ctx.declines {
            true => (Success, 0),
            false => (Declined, Reason::ChannelDeclined.wire()),
        };
        entry(request, id, None, result, ctx)
    }

    pub(super) fn apply_authorisation(&mut self, entry: &Entry) {
        let known = self.authorisations.entry(entry.charge).or_default();
        if entry.operation == kind::AUTHORISE {
            known.expires_ms =
                entry.at_ms + (u64::from(entry.detail) << 16 | u64::from(entry.steps));
            return self.add(entry);
        }
        let amount = if entry.status == Success { entry.amount } else { 0 };
        known.capture = Some(Outcome { status: entry.status, detail: entry.detail, amount });
        if let Some(held) = self.charges.get_mut(&entry.charge).filter(|_| amount > 0) {
            (held.status, held.detail, held.amount) = (Success, 0, amount);
        }
    }
}

fn authorise(request: &ChannelRequest, id: OutboundId, ctx: RequestContext) -> Entry {
    let life_ms =
        u32::try_from(request.time_expire_ms.saturating_sub(ctx.now_ms)).unwrap_or(u32::MAX);
    let result = |result| entry(request, id, None, result, ctx);
    match life_ms {
        0 => result((Declined, Reason::Expired.wire())),
        _ if ctx.declines => result((Declined, Reason::InsufficientFunds.wire())),
        // The ledger's records have a fixed size, so two unused fields hold the lifetime.
        _ => Entry { steps: life_ms as u16, ..result((Pending, (life_ms >> 16) as u16)) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::channel::ChannelStatus::{self, Reversed};
    use protocol::channel::charge_number;
    use protocol::channel::kind::{AUTHORISE, CAPTURE, QUERY, QUERY_CAPTURE, REVERSE};
    use protocol::money::{Amount, Currency};

    /// Kind, amount and time of a request, and its response.
    type Step = (u8, i64, u64, (ChannelStatus, i64));

    /// Restarts from the ledger before every request.
    fn run(steps: &[Step]) {
        let (mut ledger, id) = (Vec::new(), OutboundId::new([1; 16], b'P', 1));
        for &(kind, minor, now_ms, expected) in
            [(AUTHORISE, 100, 0, (Pending, 100))].iter().chain(steps)
        {
            let mut book = Book::new();
            ledger.iter().for_each(|entry| book.apply(entry));
            book.advance(now_ms, &mut |entry| panic!("{entry:?} happens by itself"));
            let request = ChannelRequest {
                kind,
                charge_no: charge_number(&id.digest, 1),
                refund_no: None,
                amount: Amount::new(minor).unwrap(),
                currency: Currency::new(*b"CNY").unwrap(),
                time_expire_ms: 100_000,
            };
            let ctx = RequestContext { now_ms, declines: false, wait: None, unchecked: false };
            let outcome = book.handle(&request, id, None, ctx, &mut |it| ledger.push(*it));
            assert_eq!((outcome.status, outcome.amount), expected, "{kind:#x}");
        }
    }

    #[test]
    fn an_authorisation_is_captured_once_or_voided() {
        run(&[
            (QUERY, 100, 1, (Pending, 100)),
            (QUERY_CAPTURE, 60, 1, (NotFound, 0)),
            (CAPTURE, 60, 99_999, (Success, 60)),
            (CAPTURE, 40, 99_999, (Success, 60)),
            (REVERSE, 100, 99_999, (Success, 60)),
        ]);
        run(&[(REVERSE, 100, 1, (Reversed, 0)), (CAPTURE, 60, 2, (Declined, 0))]);
        run(&[(CAPTURE, 60, 100_000, (Declined, 0))]);
        run(&[(CAPTURE, 101, 1, (Declined, 0)), (REVERSE, 100, 2, (Reversed, 0))]);
    }
}
