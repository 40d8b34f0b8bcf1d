//! The payments of a link, `ID*1` to `ID*9` (docs/internals/state-machine.md, C22).
//!
//! A try may start only when all earlier ones can never be paid. That stays true once it is, so all
//! tabs and servers arrive at one order ID, where the site accepts one payment.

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

/// The first try of a link that has not ended unpaid.
#[derive(Clone)]
pub(super) enum Position {
    /// This one may start.
    Free(u8),
    Open(Try),
    Paid(Try),
    /// The merchant has closed the link.
    Shut,
    /// A payment from outside the checkout has the order ID.
    Taken,
    Exhausted,
}

impl Try {
    pub(super) fn new(ordinal: u8, told: &WithParts<OrderReply>) -> Self {
        Self { ordinal, reply: told.reply, parts: told.parts().encoded().to_vec() }
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        Parts::new(&self.parts)
    }

    /// `None`: it has ended unpaid, so the next try decides.
    pub(super) fn position(self) -> Result<Option<Position>, Problem> {
        Ok(Some(match (self.reply.code, self.reply.state) {
            (Code::OrderNotFound, _) => Position::Free(self.ordinal),
            (Code::IdempotencyConflict, _) => Position::Taken,
            (Code::Ok | Code::OrderPaid, OrderState::Paid) => Position::Paid(self),
            // A shut ID reads CLOSED but becomes free again. Passing it would allow two payments.
            (Code::Ok, _) if self.reply.transaction_id.is_none() => Position::Shut,
            (Code::Ok, OrderState::Failed | OrderState::Closed) => return Ok(None),
            (Code::Ok, _) => Position::Open(self),
            (code, _) => return Err(Problem::of(code).after(self.reply.retry_after_ms)),
        }))
    }
}

pub(super) fn order_id(id: &str, ordinal: u8) -> Result<OutTradeNo, Problem> {
    OutTradeNo::parse(format!("{id}*{ordinal}").as_bytes()).map_err(|_| {
        Problem::of(Code::InvalidField)
            .field("id", "expected 1 to 30 characters of 0-9 A-Z a-z _ - | *")
    })
}

/// The body of a query or close.
pub(super) fn request(
    mch_id: MchId,
    id: &str,
    ordinal: u8,
) -> Result<OrderRequest<'static>, Problem> {
    let order = OrderRef::OutTradeNo(order_id(id, ordinal)?);
    Ok(OrderRequest { mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE })
}

/// Queries the tries in order.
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

    fn told(ordinal: u8, code: Code, state: OrderState, exists: bool) -> Try {
        let Fields::Order(blank) = Reply::rejection(Default::default(), code, 0).body.fields else {
            panic!("not about a payment");
        };
        let id = TransactionId::from_u64(105_000_000_000_000_003).unwrap();
        let reply = OrderReply { state, transaction_id: exists.then_some(id), ..blank };
        Try { ordinal, reply, parts: Vec::new() }
    }

    #[tokio::test]
    async fn only_a_real_payment_that_ended_unpaid_frees_the_next_try() {
        let mut passed = Vec::new();
        for &code in Code::ALL {
            for (&state, exists) in OrderState::ALL.iter().flat_map(|it| [(it, false), (it, true)])
            {
                let query = |ordinal| {
                    let code = if ordinal == 1 { code } else { Code::OrderNotFound };
                    std::future::ready(Ok::<_, Problem>(told(ordinal, code, state, exists)))
                };
                if matches!(locate(query).await, Ok(Position::Free(2))) {
                    passed.push((code, state, exists));
                }
            }
        }
        assert_eq!(passed, [OrderState::Failed, OrderState::Closed].map(|it| (Code::Ok, it, true)));
    }
}
