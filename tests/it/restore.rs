//! A single site is restored from a copy of its data, as docs/reference/older-recovery.md says.

mod lost;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use protocol::code::{Code, OrderState, RefundState};
use protocol::id::TransactionId;
use protocol::message::{Event, OrderRef, Pay, RefundReply, kind};
use tests::gateway::{Gateway, by_id, merchant, pay, signed_order, signed_pay, signed_refund};
use tests::{Deployment, done, text};

use crate::{run, send_one};

pub(crate) fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

pub(crate) fn back_up(deployment: &Deployment) {
    copy(&deployment.file("data/site-1"), &deployment.file("backup"));
}

pub(crate) fn put_back(deployment: &Deployment) {
    fs::remove_dir_all(deployment.file("data/site-1")).unwrap();
    copy(&deployment.file("backup"), &deployment.file("data/site-1"));
}

/// Puts the backup in place, and returns what the command prints.
pub(crate) fn restore(deployment: &Deployment) -> String {
    put_back(deployment);
    done(&deployment.configured(1, "recover", &["--restored"]))
}

/// Ends the restore of the channels 1 to `channels`. For each, it imports an empty list of lost
/// transactions, whose `period` row declares it complete for all time. `admin` runs a command line.
pub(crate) fn finish(deployment: &Deployment, channels: u16, admin: impl Fn(&str)) {
    let list = deployment.file("nothing-lost.csv");
    for channel in 1..=channels {
        let period = format!("period,channel {channel},,,2020-01-01T00:00Z,2060-01-01T00:00Z");
        fs::write(&list, format!("kind,id,amount,currency,from,to\n{period}\n")).unwrap();
        admin(&format!("restore import {channel} {}", list.display()));
        admin(&format!("restore finish {channel}"));
    }
}

fn paid(deployment: &Deployment, order_id: &str) -> TransactionId {
    let m = merchant(deployment, 0);
    let order = Pay { notify: b"shop", ..pay(&m, order_id, 1_000) };
    let reply = send_one(deployment, &signed_pay(&m, &order, 1));
    assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
    reply.transaction_id.unwrap()
}

/// Refunds a part of the payment "old".
fn refunded(deployment: &Deployment, refund_id: &str, amount: i64) -> RefundReply {
    let refund = signed_refund(&merchant(deployment, 0), by_id("old"), refund_id, amount, 1);
    let reply = run(async { Gateway::open(deployment).await.refund(&refund).await });
    assert_eq!(reply.state, RefundState::Success, "{reply:?}");
    reply
}

/// Returns the IDs of the `count` events that are waiting.
fn event_ids(deployment: &Deployment, count: usize) -> BTreeSet<u64> {
    run(async {
        let mut receiver = crate::events::subscribe(deployment).await;
        let mut ids = BTreeSet::new();
        while ids.len() < count {
            ids.insert(Event::decode(&receiver.read().await.unwrap().1).unwrap().event_id);
        }
        ids
    })
}

fn query(deployment: &Deployment, id: TransactionId) -> Code {
    let query = signed_order(&merchant(deployment, 0), kind::QUERY, OrderRef::TransactionId(id), 1);
    send_one(deployment, &query).code
}

#[test]
fn no_id_is_reused_when_one_backup_is_restored_twice() {
    let (deployment, _channel, switch) = Deployment::serving(2);
    let old = paid(&deployment, "old");
    let mut events = event_ids(&deployment, 1);
    assert!(switch.stop().success());
    back_up(&deployment);

    let (mut payments, mut refunds) = (Vec::new(), Vec::new());
    for life in 0..3 {
        let switch = deployment.serve();
        payments.push(paid(&deployment, &format!("new-{life}")));
        refunds.push(refunded(&deployment, &format!("r-{life}"), 100).channel_ref);
        events.extend(event_ids(&deployment, 3));
        assert_eq!(events.len(), 1 + 2 * (life + 1), "only the old event keeps its id");
        for lost in &payments[..life] {
            assert_eq!(query(&deployment, *lost), Code::OrderNotFound);
        }
        assert_eq!([old, payments[life]].map(|id| query(&deployment, id)), [Code::Ok; 2]);
        let again = refunded(&deployment, "r-0", 100).channel_ref;
        assert_eq!(again, refunds[0], "the service recognises a lost refund");
        switch.kill();
        let printed = restore(&deployment);
        assert!(
            printed.contains("the log ends at 20") && printed.contains("staff who were disabled")
        );
    }
    assert_eq!(BTreeSet::from_iter(refunds).len(), 3, "the service took no refund for another");
}

#[test]
fn a_backup_of_an_earlier_level_rises_and_a_running_site_is_left_alone() {
    let deployment = Deployment::init(2);
    deployment.unset("log.first_level");
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let old = paid(&deployment, "old");
    let running = deployment.configured(1, "recover", &["--restored"]);
    assert_eq!(running.status.code(), Some(3), "{}", text(&running));
    assert!(switch.stop().success());
    back_up(&deployment);

    assert!(restore(&deployment).contains("The format level rises to 5"));
    let _switch = deployment.serve();
    assert_eq!(query(&deployment, old), Code::Ok);
    assert!(paid(&deployment, "new").sequence() > 1 << 32);
    refunded(&deployment, "r-1", 100);
    done(&deployment.verify_log(1));
}
