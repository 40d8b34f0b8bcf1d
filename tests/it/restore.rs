//! A single site is restored from a copy of its data, as docs/operate/backup.md says.

mod lost;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use protocol::code::{Code, OrderState, RefundState};
use protocol::id::TransactionId;
use protocol::message::{Event, OrderRef, Pay, RefundReply, kind};
use tests::gateway::{Gateway, by_id, merchant, pay, signed_order, signed_pay, signed_refund};
use tests::{Deployment, Process, assert_fails, done, text};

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
    done(&deployment.configured(1, "recover", &["--restored", "--hold"]))
}

/// Starts the recovered site, and ends its hold.
pub(crate) fn serve_resumed(deployment: &Deployment) -> Process {
    let site = deployment.serve();
    done(&deployment.admin_line("restore resume"));
    site
}

/// Ends the restore of the channels 1 to `channels`. `admin` runs a command line.
pub(crate) fn finish(deployment: &Deployment, channels: u16, admin: impl Fn(&str)) {
    (1..=channels).for_each(|channel| finish_channel(deployment, channel, &admin));
}

/// Imports an empty list of lost transactions, whose `period` row declares it complete for all
/// time, and finishes the channel.
pub(crate) fn finish_channel(deployment: &Deployment, channel: u16, admin: impl Fn(&str)) {
    let list = deployment.file("nothing-lost.csv");
    let period = format!("period,channel {channel},,,2020-01-01T00:00Z,2060-01-01T00:00Z");
    fs::write(&list, format!("kind,id,amount,currency,from,to\n{period}\n")).unwrap();
    admin(&format!("restore import {channel} {}", list.display()));
    admin(&format!("restore finish {channel} --offer-minutes 0"));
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
        let switch = serve_resumed(&deployment);
        if life > 0 {
            // The empty list leaves it to the provider to recognise the lost refund.
            finish(&deployment, 1, |line| drop(done(&deployment.admin_line(line))));
        }
        payments.push(paid(&deployment, &format!("new-{life}")));
        refunds.push(refunded(&deployment, &format!("r-{life}"), 100).channel_ref);
        events.extend(event_ids(&deployment, 3));
        assert_eq!(events.len(), 1 + 2 * (life + 1), "only the old event keeps its id");
        for lost in &payments[..life] {
            assert_eq!(query(&deployment, *lost), Code::ChannelUnavailable, "no payment has it");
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
fn a_running_site_is_left_alone_and_the_status_names_each_step() {
    let deployment = Deployment::init(2);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let old = paid(&deployment, "old");
    let running = deployment.run("recover --restored --hold");
    assert_eq!(running.status.code(), Some(3), "{}", text(&running));
    assert!(switch.stop().success());
    back_up(&deployment);

    assert!(!restore(&deployment).contains("The format level rises"));
    let _switch = deployment.serve();
    assert_eq!(query(&deployment, old), Code::Ok);
    let admin = |line: &str| done(&deployment.run(&format!("admin {line}")));
    let status = || text(&deployment.run("admin status"));
    assert!(status().contains("admin restore resume"), "{}", status());
    admin("restore resume");
    assert!(paid(&deployment, "new").sequence() > 1 << 32);
    assert!(status().contains("admin restore import 1 FILE"), "{}", status());
    assert!(admin("restore bills").contains("restore import 1 FILE"));
    finish(&deployment, 1, |line| drop(admin(line)));
    assert!(!status().contains("Action needed"), "{}", status());
    refunded(&deployment, "r-1", 100);
    done(&deployment.verify_log(1));
}

#[test]
fn a_recovery_needs_the_hold_or_a_yes_on_a_terminal() {
    let (deployment, _channel, switch) = Deployment::serving(2);
    paid(&deployment, "old");
    assert!(switch.stop().success());
    back_up(&deployment);
    let phrase = format!("lose acknowledged payments of {}\n", deployment.site(1).text("cluster"));
    for line in ["recover --restored", "recover --force-quorum"] {
        put_back(&deployment);
        assert_fails(&deployment.run_confirmed(line), 2, "run this command with --hold");
        let script = Vec::from_iter(line.split(' ').chain(["--config"]));
        let config = deployment.path("site-1.toml");
        let piped = deployment.payswitch_typed(&[&script[..], &[&config]].concat(), "y\n");
        assert_fails(&piped, 2, "run this command with --hold");
        for reply in ["n", ""] {
            let declined = deployment.run_on_terminal(line, &format!("{reply}\n{phrase}"));
            assert!(text(&declined).contains("nothing was changed"), "{}", text(&declined));
        }
        let mut diff = Command::new("diff");
        done(
            &diff
                .arg("-r")
                .args(["backup", "data/site-1"].map(|it| deployment.file(it)))
                .output()
                .unwrap(),
        );

        done(&deployment.run_on_terminal(line, &format!("y\n{phrase}")));
        let _switch = deployment.serve();
        assert_eq!(deployment.status().unwrap()["restore"]["held"], true, "{line}");
    }
}
