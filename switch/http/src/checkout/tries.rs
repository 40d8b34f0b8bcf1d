//! The *tries* of a payment link: its payments, with the order IDs `ID*1` to `ID*9`
//! (docs/internals/state-machine.md, C22).
//!
//! A link must be paid at most once. So a try may start only when all earlier ones have ended
//! unpaid. Those states are final, so all tabs and servers choose the same next order ID, and the
//! site accepts only one payment for that ID.

use crate::problem::Problem;
use protocol::client::WithParts;
use protocol::code::{Code, OrderState};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, OrderRef, OrderReply, OrderRequest, Parts};

pub(super) const TRIES_MAX: u8 = 9;

/// A site's response about one try.
#[derive(Clone)]
pub(super) struct Try {
    pub(super) ordinal: u8,
    pub(super) reply: OrderReply,
    parts: Vec<u8>,
}

/// The state of a link's first try that has not ended unpaid.
#[derive(Clone)]
pub(super) enum Position {
    /// The try with this ordinal may start.
    Free(u8),
    Open(Try),
    Paid(Try),
    /// The merchant has closed the link.
    Closed,
    /// A payment from outside the checkout has the order ID.
    Conflict,
    Exhausted,
}

impl Try {
    pub(super) fn new(ordinal: u8, response: &WithParts<OrderReply>) -> Self {
        Self { ordinal, reply: response.reply, parts: response.parts().encoded().to_vec() }
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        Parts::new(&self.parts)
    }

    /// Returns the link's position, or `None` if this try ended unpaid and the next one decides.
    pub(super) fn position(self) -> Result<Option<Position>, Problem> {
        Ok(Some(match (self.reply.code, self.reply.state) {
            (Code::OrderNotFound, _) => Position::Free(self.ordinal),
            (Code::IdempotencyConflict, _) => Position::Conflict,
            (Code::Ok | Code::OrderPaid, OrderState::Paid) => Position::Paid(self),
            // An ID that was closed before any payment arrived may be blocked only for a while. If
            // the next try started now, this ID could later be paid as well.
            (Code::Ok, _) if self.reply.transaction_id.is_none() => Position::Closed,
            (Code::Ok, OrderState::Failed | OrderState::Closed) => return Ok(None),
            (Code::Ok, _) => Position::Open(self),
            (code, _) => return Err(Problem::of(code).retry_in(self.reply.retry_after_ms)),
        }))
    }
}

pub(super) fn order_id(id: &str, ordinal: u8) -> Result<OutTradeNo, Problem> {
    OutTradeNo::parse(format!("{id}*{ordinal}").as_bytes()).map_err(|_| {
        Problem::of(Code::InvalidField)
            .field("id", "expected 1 to 30 characters of 0-9 A-Z a-z _ - | *")
    })
}

/// Builds the request that queries or closes a try.
pub(super) fn request(
    mch_id: MchId,
    id: &str,
    ordinal: u8,
) -> Result<OrderRequest<'static>, Problem> {
    let order = OrderRef::OutTradeNo(order_id(id, ordinal)?);
    Ok(OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE })
}

/// Finds the link's position by querying its tries in order.
pub(super) async fn locate<E, F>(query: impl Fn(u8) -> F) -> Result<Position, E>
where
    E: From<Problem>,
    F: Future<Output = Result<Try, E>>,
{
    for ordinal in 1..=TRIES_MAX {
        if let Some(position) = query(ordinal).await?.position()? {
            return Ok(position);
        }
    }
    Ok(Position::Exhausted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::output::{Fields, Reply};
    use protocol::id::TransactionId;

    fn mock_try(ordinal: u8, code: Code, state: OrderState, exists: bool) -> Try {
        let Fields::Order(blank) = Reply::rejection(Default::default(), code, 0).body.fields else {
            panic!("not about a payment");
        };
        let id = TransactionId::from_u64(105_000_000_000_000_003).unwrap();
        let reply = OrderReply { state, transaction_id: exists.then_some(id), ..blank };
        Try { ordinal, reply, parts: Vec::new() }
    }

    #[tokio::test]
    async fn only_a_real_payment_that_ended_unpaid_frees_the_next_try() {
        let mut skipped = Vec::new();
        for &code in Code::ALL {
            for (&state, exists) in OrderState::ALL.iter().flat_map(|it| [(it, false), (it, true)])
            {
                let query = |ordinal| {
                    let code = if ordinal == 1 { code } else { Code::OrderNotFound };
                    std::future::ready(Ok::<_, Problem>(mock_try(ordinal, code, state, exists)))
                };
                if matches!(locate(query).await, Ok(Position::Free(2))) {
                    skipped.push((code, state, exists));
                }
            }
        }
        assert_eq!(
            skipped,
            [OrderState::Failed, OrderState::Closed].map(|it| (Code::Ok, it, true))
        );
    }
}
