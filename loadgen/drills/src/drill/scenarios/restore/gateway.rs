//! Queries the new cluster for every payment that the old one reported to the gateway as PAID. An
//! `Ack` is a response that the gateway recorded, and `end_ms` is the end of the backup.

use super::ledgers::{Ledgers, count, net};
use super::{PAUSE, RestoreReport, now_ms};
use crate::stage::Stage;
use loadgen_cluster::Deployment;
use loadgen_common::{Failure, Stop};
use loadgen_load::acks::{self, Ack, AckLog, AckWriter};
use loadgen_load::drive::Session;
use loadgen_load::plan::Op;
use loadgen_load::plan::encode::Encoder;
use protocol::code::{Code, OrderState};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

/// The most rounds of queries. A restored site asks the provider about each unknown order at a
/// limited rate, so some queries fail.
const ROUNDS_MAX: u32 = 30;

pub(super) async fn check(
    stage: &Stage,
    new: &Deployment,
    end_ms: u64,
    restored: &mut RestoreReport,
) -> Result<(), Failure> {
    let plan = &*stage.plan;
    let end_us = stage.session.now_us().saturating_sub(now_ms().saturating_sub(end_ms) * 1_000);
    let (mut paid, mut refunded) = (BTreeMap::new(), BTreeMap::<u64, i64>::new());
    each_ack(&stage.deployment.file("acks"), |ack| {
        let payment = plan.target(ack.n);
        if ack.is_ok() && ack.at_us < end_us && ack.refunded > 0 {
            let most = refunded.entry(payment).or_default();
            *most = ack.refunded.max(*most);
        }
        if plan.op(ack.n) != Op::Refund && is_paid(&ack) {
            paid.entry(payment).or_insert(ack);
        }
    })?;
    let responses = query(stage, new, paid.keys().copied().collect()).await?;
    let ledgers = Ledgers::read(stage)?;
    for (payment, old) in paid {
        let merchant = &plan.params().merchants[plan.merchant(payment) as usize];
        let order = plan.out_trade_no(payment);
        let moved = ledgers.of_order(merchant, order.as_str());
        let (response, kept) = (responses.get(&payment), net(moved));
        let evidence = (order.as_str(), response, moved);
        let charges = count(moved, old.amount);
        restored.charges_kept.count(&evidence, charges > 0);
        if let Some(new) = response {
            let is_true = charges == usize::from(is_paid(new)) && new.refunded <= old.amount - kept;
            restored.states_true.count(&evidence, is_true);
        }
        let response = response.filter(|it| is_paid(it));
        if old.at_us < end_us {
            let is_same = response.is_some_and(|it| it.transaction == old.transaction);
            restored.payments_kept.count(&evidence, is_same);
        } else {
            restored
                .lost_found
                .count(&evidence, response.is_some_and(|it| it.amount == old.amount));
        }
        if let Some(due) = refunded.get(&payment) {
            let is_kept =
                response.is_some_and(|it| (*due..=old.amount - kept).contains(&it.refunded));
            restored.refunds_kept.count(&evidence, is_kept);
        }
    }
    Ok(())
}

fn is_paid(ack: &Ack) -> bool {
    ack.is_ok() && ack.state == OrderState::Paid.wire()
}

fn each_ack(dir: &Path, mut take: impl FnMut(Ack)) -> Result<(), Failure> {
    for path in acks::logs_of(dir)? {
        AckLog::open(&path)?.each(&mut take)?;
    }
    Ok(())
}

/// Queries as a restarted gateway. Returns the first conclusive response for each payment.
async fn query(
    stage: &Stage,
    new: &Deployment,
    mut left: Vec<u64>,
) -> Result<BTreeMap<u64, Ack>, Failure> {
    let (gateway, mut responses) = (&stage.deployment.gateway, BTreeMap::new());
    for round in 0..ROUNDS_MAX {
        let (acks, plan) = (new.file(&format!("acks-{round}")), Rc::clone(&stage.plan));
        let writer = Some(AckWriter::create(&acks, plan.params())?);
        let encoder = Encoder::new(gateway.load_merchants()?.split_off(super::MERCHANTS as usize));
        let session =
            Session::connect(gateway, plan, encoder, writer, stage.session.options()).await?;
        session.remember(left.iter().copied());
        session.query(&left, &Stop::new()).await?;
        session.close().await;
        each_ack(&acks, |ack| {
            let is_final = OrderState::from_wire(ack.state).is_some_and(OrderState::is_final);
            if ack.is_ok() && is_final || ack.code == Code::OrderNotFound.wire() {
                responses.entry(stage.plan.target(ack.n)).or_insert(ack);
            }
        })?;
        left.retain(|payment| !responses.contains_key(payment));
        if left.is_empty() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(responses)
}
