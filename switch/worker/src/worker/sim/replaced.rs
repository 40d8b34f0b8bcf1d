//! Tests of the end of a leadership. A replaced leader never responds definitively from stale
//! state, and a stopping one raises an alarm for providers' responses that it has not verified. The
//! old leader is site 0; `round` and `next_output` run only the listed sites.

use protocol::channel::ChannelStatus;
use protocol::code::Code;
use protocol::id::ShortText;

use super::client::{CallAction, item};
use super::level::{NEW, add_merchants, make_first_lead};
use super::manual::{ALL, Sites, make_payment, next_output, round};
use crate::engine::Input;
use crate::engine::input::{Evidence, PayInput};
use crate::engine::output::AlarmKind;
use crate::queues::exchange::Item;

/// Runs the other two sites until one of them leads, and returns it.
fn replace_leader(sites: &mut Sites) -> usize {
    loop {
        assert_eq!(round(sites, &[1, 2], &ALL), []);
        let leads = |site: &usize| sites.process(*site).worker.shards[0].replica.leads();
        if let Some(site) = [1, 2].into_iter().find(leads) {
            return site;
        }
    }
}

/// Returns the old leader's result code for a payment that was paid while it was cut off.
fn old_leader_response(request: impl Fn(&Sites, usize) -> Item) -> Code {
    let mut sites = Sites::new(3, NEW);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let leader = replace_leader(&mut sites);
    let key = make_payment(&mut sites, &[leader, 3 - leader]);
    while sites.process(0).shared.exchange.pop_out().is_some() {}
    let request = request(&sites, key);
    sites.push(0, vec![(0, request)]);
    next_output(&mut sites, &[0], |out| Some(out.replies.first()?.code()))
}

#[test]
fn a_replaced_leader_does_not_deny_a_paid_payment() {
    let refund = |sites: &Sites, key| item(key, CallAction::Refund { refund: 0 }, 2, &sites.setup);
    assert_eq!(old_leader_response(refund), Code::NotLeader);
}

#[test]
fn a_replaced_leader_does_not_call_a_paid_payment_expired() {
    let pay = |sites: &Sites, key| match item(key, CallAction::Pay { minor: 100 }, 2, &sites.setup)
    {
        Item::Pay(pay, content) => Item::Pay(PayInput { time_expire_ms: 1, ..pay }, content),
        _ => panic!("a pay"),
    };
    assert_eq!(old_leader_response(pay), Code::NotLeader);
}

/// The new leader may have refunded or reversed the payment.
#[test]
fn a_replaced_leader_replays_no_payment() {
    let mut sites = Sites::new(3, NEW);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let key = make_payment(&mut sites, &[0, 1, 2]);
    let retry = |sites: &mut Sites, among: &[usize]| {
        sites.push(0, vec![(0, item(key, CallAction::Pay { minor: 100 }, 2, &sites.setup))]);
        next_output(sites, among, |out| Some(out.replies.first()?.code()))
    };
    assert_eq!(retry(&mut sites, &[0, 1, 2]), Code::Ok);
    replace_leader(&mut sites);
    assert_eq!(retry(&mut sites, &[0]), Code::NotLeader);
}

#[test]
fn a_single_site_that_stops_reports_unverified_responses() {
    let mut sites = Sites::new(1, NEW);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    let key = sites.setup.keys.iter().position(|key| key.shard == 0).unwrap();
    let pay = item(key, CallAction::Pay { minor: 100 }, 1, &sites.setup);
    sites.push(0, vec![(0, Item::Input(Input::ChannelUp { channel: 1, up: true })), (0, pay)]);
    let charge = next_output(&mut sites, &[0], |out| out.sends.first().cloned());
    let response = |status| {
        let (charge_no, currency) = (charge.request.charge_no, charge.request.currency);
        let (detail, amount, channel_ref) = (1, 0, ShortText::EMPTY);
        let evidence = Evidence::Response {
            status,
            detail,
            charge_no,
            amount,
            currency,
            channel_ref,
            discount: None,
        };
        (0, Item::Input(Input::Evidence { operation: charge.operation, evidence }))
    };
    sites.push(0, vec![response(ChannelStatus::Declined), response(ChannelStatus::Pending)]);
    next_output(&mut sites, &[0], |out| out.replies.first().map(drop));

    let now_us = sites.clock.get();
    let process = sites.process(0);
    assert_eq!(process.shared.metrics.alarm(AlarmKind::Unverified).value(), 0);
    process.worker.resign(process.clocks(now_us));
    assert_eq!(process.shared.metrics.alarm(AlarmKind::Unverified).value(), 1);
}
