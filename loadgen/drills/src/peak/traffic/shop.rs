//! A shop that never retries a payment, so that every sale that the switch loses is visible.

use super::{Sale, SaleStream, evidence, now_ms};
use loadgen_common::Failure;
use loadgen_load::acks::flag;
use loadgen_load::drive::SiteResponse;
use loadgen_load::http::Wait;
use loadgen_load::plan::Op;
use protocol::code::{Code, OrderState};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL: Duration = Duration::from_secs(2);

/// What a shop does with an open payment, besides waiting for the webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WhileOpen {
    Wait,
    /// Polls with plain GET requests.
    Poll,
    Cancel,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SaleOutcome {
    /// The final state, if the shop knew it by the deadline.
    pub(crate) state: Option<OrderState>,
    pub(crate) is_rejected: bool,
    /// The number of requests that the primary channel and the standby received.
    pub(crate) requests: [u64; 2],
}

impl SaleStream {
    /// Starts the next sale in its own task.
    pub(crate) fn sell_once(self: &Rc<Self>, action: WhileOpen, deadline: Duration) {
        let (stream, k) = (Rc::clone(self), self.new_sale());
        tokio::task::spawn_local(timeout(deadline, async move {
            stream.send_once(k, Op::Pay).await;
            if action == WhileOpen::Cancel && stream.with(k, |sale| is_open(sale)) {
                stream.send_once(k, Op::Close).await;
            }
            while action == WhileOpen::Poll && stream.with(k, |sale| is_open(sale)) {
                sleep(POLL).await;
                stream.send_once(k, Op::Query).await;
            }
        }));
    }

    async fn send_once(&self, k: u64, op: Op) {
        let expire_ms = now_ms() + self.shared.lifetime.as_millis() as u64;
        let request = (&self.plan, self.merchant(k));
        match self.shared.client.send(request, k, op, k, expire_ms, Wait::No).await {
            Some(Ok(response)) => {
                self.on_response(k, &response, if op == Op::Pay { 0 } else { flag::REQUERY })
            }
            _ if op != Op::Pay => {}
            Some(Err(it)) if it.is_rejection() || !it.is_retryable() => {
                self.with(k, |sale| {
                    sale.error = Some((it.code.as_str().into(), it.is_rejection()))
                });
            }
            _ => self.record(k, &SiteResponse::bare(Code::Ok), flag::UNKNOWN),
        }
    }

    /// Waits until every sale has ended or missed its deadline. `ledgers` are the folders of the
    /// first channel's simulator, and of any standby's.
    pub(crate) async fn outcomes(
        &self,
        deadline: Duration,
        ledgers: &[PathBuf],
    ) -> Result<Vec<SaleOutcome>, Failure> {
        let due_ms = |sale: &Sale| sale.sent_ms + deadline.as_millis() as u64;
        while self.sales.borrow().iter().any(|sale| is_open(sale) && now_ms() <= due_ms(sale)) {
            sleep(super::POLL).await;
        }
        let seen = ledgers.iter().map(|dir| evidence::read(dir)).collect::<Result<Vec<_>, _>>()?;
        let outcome = |sale: &Sale| SaleOutcome {
            state: sale.ended_ms.filter(|ms| *ms <= due_ms(sale)).map(|_| sale.state),
            is_rejected: sale.error.is_some(),
            requests: [0, 1].map(|at| {
                seen.get(at).and_then(|all| all.get(&sale.digest)).map_or(0, |it| it.requests)
            }),
        };
        Ok(self.sales.borrow().iter().map(outcome).collect())
    }
}

fn is_open(sale: &Sale) -> bool {
    sale.ended_ms.is_none() && sale.error.is_none()
}
