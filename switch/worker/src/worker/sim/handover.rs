//! Tests handovers (planned changes of leader) with an open card purchase. The old leader forwards
//! the acquirer's response to the new one.

use protocol::channel::ChannelStatus;

use super::client::{CallAction, item};
use super::manual::{ALL, Sites, next_output, round};
use super::setup::{MS, SECOND};
use crate::channel::iso8583::PURCHASE;
use crate::engine::Input;
use crate::engine::config::{CardConfig, CardRefunds, TracePeriod, TraceRange};
use crate::engine::input::{AccountOf, AdminCommand, AdminInput, Operation};
use crate::engine::output::Send;
use crate::engine::testing::providers::SimReply;
use crate::queues::exchange::Item;

const TIMEOUT_US: u64 = 3 * SECOND;

/// Returns three sites, and the purchase that site 1 (index 0) has sent.
fn purchasing() -> (Sites, Send) {
    let mut sites = Sites::with(3, crate::init::testing::history, |setup| {
        let (period, refunds) = (TracePeriod::Day, CardRefunds::Advice);
        let cards = CardConfig {
            shards: setup.shards,
            period,
            range: TraceRange::ALL,
            refunds,
            terminals: vec!["*".into()],
        };
        setup.channels[0] = setup.channels[0].clone().for_cards(
            PURCHASE.kind,
            &PURCHASE.contract,
            cards,
            String::new(),
        );
        setup.channels[0].reply_timeout_us = TIMEOUT_US;
        // Nothing here reads the log back for a site that has fallen behind.
        setup.tail_bytes_max = 1 << 20;
        setup.keys = (0..2).map(|at| setup.key(&setup.merchants[0], at, 60_000)).collect();
    });
    for site in 0..3 {
        sites.push(site, vec![(0, Item::Input(Input::ChannelUp { channel: 1, up: true }))]);
    }
    sites.run_until(|sites| leads(sites, 0));
    let kind = sites.setup.provider_kinds().pop_first().unwrap();
    let command =
        AdminCommand::PutAccount { owner: AccountOf::Others(0), kind, account: "M/T/5411".into() };
    sites.push(0, sites.records(0, 1));
    deliver(
        &mut sites,
        Item::Input(Input::Admin(AdminInput { ticket: 1, operator: kind, command })),
    );
    sites.push(0, vec![sites.pay(0, 1)]);
    let purchase = next_output(&mut sites, &[0, 1, 2], |out| out.sends.first().cloned());
    (sites, purchase)
}

fn deliver(sites: &mut Sites, item: Item) {
    sites.push(0, vec![(0, item)]);
    let until_us = sites.clock.get() + 100 * MS;
    sites.run_until(|sites| sites.clock.get() >= until_us);
}

fn leads(sites: &mut Sites, site: usize) -> bool {
    sites.process(site).worker.shards[0].replica.leads()
}

#[test]
fn a_pending_purchase_delays_no_other_and_is_reversed_once_no_response_can_come() {
    for sender_dies in [false, true] {
        let (mut sites, _) = purchasing();
        let (since_us, all) = (sites.clock.get(), [1, 0, 2]);
        sites.process(0).shared.leave.store(true, std::sync::atomic::Ordering::Release);
        sites.run_until(|sites| leads(sites, 1));
        sites.push(1, vec![(0, item(1, CallAction::Pay { minor: 100 }, 2, &sites.setup))]);
        let second = next_output(&mut sites, &all, |out| out.sends.first().cloned());
        assert_eq!(second.operation.operation, Operation::Charge);
        assert!(sites.clock.get() < since_us + 100 * MS);
        assert!(sites.process(0).shared.cluster_view.is_forwarding());

        let evidence = SimReply::Status(ChannelStatus::Success).evidence(&second.request, 0);
        sites.push(
            1,
            vec![(0, Item::Input(Input::Evidence { operation: second.operation, evidence }))],
        );
        if sender_dies {
            sites.process(1).shared.cluster_view.report_gone(1);
        }
        let sent =
            next_output(&mut sites, &all, |out| Some(out.sends.first()?.operation.operation));
        assert_eq!(sent, Operation::Reverse);
        assert_eq!(sites.clock.get() < since_us + TIMEOUT_US, sender_dies);
        sites.run_until(|sites| !sites.process(0).shared.cluster_view.is_forwarding());
    }
}

#[test]
fn a_site_that_cannot_reach_its_acquirer_lets_another_reverse() {
    let (mut sites, _) = purchasing();
    let since_us = sites.clock.get();
    deliver(&mut sites, Item::Input(Input::ChannelUp { channel: 1, up: false }));
    let sent =
        next_output(&mut sites, &[1, 0, 2], |out| Some(out.sends.first()?.operation.operation));
    assert_eq!(sent, Operation::Reverse);
    assert_eq!((sites.clock.get() - since_us) / SECOND, 3, "a short break moves no shard");
}

/// Runs only these sites for a time. Returns what they have sent to providers.
fn run_only(sites: &mut Sites, among: &[usize], time_us: u64) -> Vec<Operation> {
    let (until_us, mut sent) = (sites.clock.get() + time_us, Vec::new());
    while sites.clock.get() < until_us {
        assert_eq!(round(sites, among, &ALL), []);
        for &site in among {
            while let Some(out) = sites.process(site).shared.exchange.pop_out() {
                sent.extend(out.sends.iter().map(|it| it.operation.operation));
            }
        }
    }
    sent
}

#[test]
fn a_reversal_waits_two_seconds_for_a_silent_leader_and_not_for_a_dead_one() {
    for (silent_us, dies) in [(2 * SECOND, false), (SECOND, true), (0, true)] {
        let (mut sites, _) = purchasing();
        assert_eq!(run_only(&mut sites, &[1, 2], silent_us), []);
        if dies {
            (1..3).for_each(|site| sites.process(site).shared.cluster_view.report_gone(1));
        }
        let time_us = if dies { 50 * MS } else { 300 * MS };
        assert_eq!(run_only(&mut sites, &[1, 2], time_us), [Operation::Reverse]);
    }
}

#[test]
fn an_approval_is_kept_if_the_old_leader_reports_it_or_the_open_purchase_in_time() {
    for is_approved_first in [true, false] {
        let (mut sites, purchase) = purchasing();
        let approve = |sites: &mut Sites| {
            let evidence = SimReply::Status(ChannelStatus::Success).evidence(&purchase.request, 0);
            let input = Input::Evidence { operation: purchase.operation, evidence };
            sites.push(0, vec![(0, Item::Input(input))]);
        };
        if is_approved_first {
            approve(&mut sites);
            run_only(&mut sites, &[0], 10 * MS);
        }
        assert_eq!(run_only(&mut sites, &[1, 2], 1_500 * MS), []);
        assert_eq!(run_only(&mut sites, &[0, 1, 2], 1_200 * MS), []);
        if !is_approved_first {
            approve(&mut sites);
        }
        assert_eq!(run_only(&mut sites, &[0, 1, 2], SECOND), []);
        assert_eq!(sites.process(1).worker.shards[0].engine.stats().open, 0);
        assert!(!sites.process(0).shared.cluster_view.is_forwarding());
    }
}
