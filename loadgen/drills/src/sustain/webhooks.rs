//! Receives the merchants' webhook events, and checks that every paid payment had one.

use crate::sandbox::webhook::Webhook;
use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use loadgen_load::acks::{self, AckLog};
use loadgen_load::drive::EventCounts;
use loadgen_load::plan::Plan;
use loadgen_load::run::RunArgs;
use protocol::code::OrderState;
use serde::Deserialize;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(borrow)]
    data: Payment<'a>,
}

#[derive(Deserialize)]
struct Payment<'a> {
    out_trade_no: &'a str,
    state: &'a str,
    amount: i64,
}

/// The events that have arrived with a valid signature.
pub(super) struct Deliveries {
    plan: Rc<Plan>,
    /// Whether an event has reported each payment as paid. Events may repeat, so a count would
    /// hide losses.
    paid: RefCell<Vec<bool>>,
    counts: Cell<EventCounts>,
}

impl Deliveries {
    fn new(plan: Rc<Plan>, payments: usize) -> Self {
        // The schedule's rounding may add a request.
        Self { plan, paid: RefCell::new(vec![false; payments + 1]), counts: Cell::default() }
    }

    /// Registers as the webhook of all merchants. The deployment must not be running yet.
    pub(super) async fn listen(
        deployment: &Deployment,
        run: &RunArgs,
        payments: usize,
    ) -> Result<Rc<Self>, Failure> {
        let (plan, _) = run.load.plan(&deployment.gateway, run.lag())?;
        let deliveries = Rc::new(Self::new(plan, payments));
        let receiver = Rc::clone(&deliveries);
        let webhook = Webhook::listen_with(move |body| receiver.receive(body)).await?;
        deployment.add_webhook("load", "*", &webhook.url, &webhook.secret)?;
        Ok(deliveries)
    }

    fn receive(&self, body: &[u8]) {
        let mut counts = self.counts.get();
        match self.mark(body) {
            Some(()) => counts.received += 1,
            None => counts.malformed += 1,
        }
        self.counts.set(counts);
    }

    /// Records an event. Returns `None` unless it matches a planned payment and its amount.
    fn mark(&self, body: &[u8]) -> Option<()> {
        let Event { data } = serde_json::from_slice(body).ok()?;
        let n = self.plan.request_of(data.out_trade_no.as_bytes())?;
        if data.amount != self.plan.amount(n).minor() {
            return None;
        }
        *self.paid.borrow_mut().get_mut(n as usize)? |= data.state == OrderState::Paid.name();
        Some(())
    }

    /// Counts the payments that were acknowledged as paid and had no such event.
    pub(super) fn compare(&self, acks: &Path) -> Result<EventCounts, Failure> {
        let (mut counts, paid) = (self.counts.get(), self.paid.borrow());
        for path in acks::logs_of(acks)? {
            AckLog::open(&path)?.each(|ack| {
                let is_due = ack.is_ok() && ack.state == OrderState::Paid.wire();
                counts.missing += u64::from(is_due && paid.get(ack.n as usize) != Some(&true));
            })?;
        }
        Ok(counts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use loadgen_load::acks::AckWriter;
    use loadgen_load::drive::SiteResponse;
    use loadgen_load::measure::BusinessState;
    use loadgen_load::testing::params;
    use protocol::code::Code;
    use serde_json::json;

    #[test]
    fn repeated_and_wrong_events_do_not_replace_missing_ones() {
        let dir = tempfile::tempdir().unwrap();
        let mut acks = AckWriter::create(dir.path(), &params()).unwrap();
        let paid = SiteResponse {
            state: BusinessState::Order(OrderState::Paid),
            ..SiteResponse::bare(Code::Ok)
        };
        (0..4).for_each(|n| acks.push(&paid.ack(n, 0, 0)));
        acks.push(&SiteResponse::bare(Code::Overloaded).ack(4, 0, 0));
        acks.flush().unwrap();
        let deliveries = Deliveries::new(Rc::new(Plan::new(params()).unwrap()), 5);
        for (n, state, excess) in
            [(0, "PAID", 0), (0, "PAID", 0), (1, "FAILED", 0), (2, "PAID", 1), (99, "PAID", 0)]
        {
            let id = deliveries.plan.out_trade_no(n).to_string();
            let amount = deliveries.plan.amount(n).minor() + excess;
            let event = json!({ "data": { "out_trade_no": id, "state": state, "amount": amount } });
            deliveries.receive(event.to_string().as_bytes());
        }
        let counts = deliveries.compare(dir.path()).unwrap();
        assert_eq!((counts.received, counts.malformed, counts.missing), (3, 2, 3));
    }
}
