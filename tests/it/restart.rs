//! Crashes and stops of the real process.

use protocol::code::{Code, OrderState};
use protocol::id::OutTradeNo;
use protocol::message::{OrderRef, kind};
use tests::Deployment;
use tests::gateway::{merchant, pay, signed_order, signed_pay};

use crate::send_one;

#[test]
fn a_new_site_is_ready_only_after_filling_its_spare_segments() {
    let deployment = Deployment::init(1).with_production_log();
    let started = std::time::Instant::now();
    let _switch = deployment.serve();
    let files = std::fs::read_dir(deployment.log_dir()).unwrap().map(|it| it.unwrap().path());
    let segments = files.filter(|it| it.extension().is_some_and(|it| it == "wal")).count();
    let may_have_given_up = started.elapsed().as_secs() >= 5;
    assert!(segments == 3 || may_have_given_up, "{segments} segments");
}

#[test]
fn responses_survive_kill_9_and_a_channel_outage_ends_in_a_response() {
    let deployment = Deployment::init(20).with_production_log();
    let (channel, switch) = (deployment.channel(&[]), deployment.serve());
    let m = merchant(&deployment, 0);
    let first = pay(&m, "k-1", 900);
    let paid = send_one(&deployment, &signed_pay(&m, &first, 1));
    assert_eq!(paid.state, OrderState::Paid);
    switch.kill();
    let switch = deployment.serve();
    let again = send_one(&deployment, &signed_pay(&m, &first, 1));
    assert_eq!((again.state, again.replayed), (OrderState::Paid, true));
    channel.kill();
    // Until the channel's loss is detected, a payment may start and stay open. Afterwards it is
    // rejected. Neither may hang.
    let second = protocol::message::Pay { wait_ms: 2_000, ..pay(&m, "k-2", 900) };
    let reply = send_one(&deployment, &signed_pay(&m, &second, 2));
    assert!(
        reply.code == Code::ChannelUnavailable || reply.state == OrderState::Processing,
        "{reply:?}"
    );
    assert!(switch.stop().success(), "a stop by signal is a clean end");
}

#[test]
fn a_pay_in_doubt_is_resolved_after_the_restart_of_everything() {
    let deployment = Deployment::init(20);
    // Every reply is lost: the charge is made, the switch does not learn of it.
    let channel = deployment.channel(&["--drop-reply", "100"]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 4);
    let order = protocol::message::Pay { wait_ms: 200, ..pay(&m, "doubt-1", 41) };
    let early = send_one(&deployment, &signed_pay(&m, &order, 1));
    assert_eq!((early.code, early.state), (Code::Ok, OrderState::Processing));
    switch.kill();
    channel.kill();
    let _channel = deployment.channel(&[]);
    let _switch = deployment.serve();
    let patient = protocol::message::Pay { wait_ms: 30_000, ..order };
    let found = send_one(&deployment, &signed_pay(&m, &patient, 2));
    assert_eq!(found.state, OrderState::Paid);
}

#[test]
fn two_switches_on_one_log_and_a_taken_port_are_rejected() {
    let deployment = Deployment::init(20);
    let _switch = deployment.serve();
    let mut second = deployment.start_switch();
    second.exits(3);
}

#[test]
fn an_unwritable_disk_is_not_a_configuration_error() {
    let deployment = Deployment::init(20);
    let data = deployment.file("data/site-1");
    std::fs::create_dir_all(&data).unwrap();
    std::os::unix::fs::symlink("nowhere/key", data.join("endpoint.key")).unwrap();
    let mut switch = deployment.start_switch();
    switch.exits(3);
    assert!(switch.printed().contains("endpoint.key"));
}

/// A till reverses while its payment is still in transit.
#[test]
fn a_payment_that_follows_its_own_reversal_charges_nobody_even_after_kill_9() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    let m = merchant(&deployment, 0);
    let late = signed_pay(&m, &pay(&m, "late-1", 900), 1);
    let order = |kind: u8| {
        let order_id = OutTradeNo::parse(b"late-1").unwrap();
        signed_order(&m, kind, OrderRef::OutTradeNo(order_id), 2)
    };
    let reversed = send_one(&deployment, &order(kind::REVERSE));
    assert_eq!((reversed.code, reversed.state), (Code::Ok, OrderState::Closed));
    switch.kill();
    let _switch = deployment.serve();
    for bytes in [late, order(kind::QUERY)] {
        let response = send_one(&deployment, &bytes);
        assert_eq!((response.code, response.state), (Code::Ok, OrderState::Closed));
        assert_eq!(response.transaction_id, None);
    }
    let new = send_one(&deployment, &signed_pay(&m, &pay(&m, "late-1", 900), 3));
    assert_eq!((new.code, new.state), (Code::Ok, OrderState::Closed), "signed after the reversal");
}
