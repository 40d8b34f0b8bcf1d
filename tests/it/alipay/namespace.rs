//! Two deployments with copied configurations share an Alipay application and their order IDs.

use super::*;
use crate::namespace::as_in_production;

/// The ID that Alipay gets.
fn sent_id(payment: &Payment<'_>) -> String {
    let args = ["explain", payment.merchant, payment.id, "--records"];
    let records = done(&payment.world.deployment.admin(&args));
    records.split_once("\"charge_no\":\"").unwrap().1[..29].to_owned()
}

fn pay(payment: &Payment<'_>) -> String {
    let id = sent_id(payment);
    payment.world.alipay.post(&format!("payer/pay/{id}"));
    payment.wait_final("PAID");
    id
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn a_second_deployment_neither_sees_nor_refunds_the_payments_of_the_first() {
    let world = World::new(MANUAL_PAYERS);
    as_in_production(&world.deployment, 1);
    let orders = ["paid", "closed", "refunded"].map(|no| world.payment(MERCHANTS[0], no));
    let offer = |order: &Payment<'_>| drop(order.order("QR_CODE", "WEB", json!({})));
    let [paid, closed, refunded] = &orders;

    let first = world.deployment.serve_providers();
    world.assign_account(0);
    orders.iter().for_each(offer);
    let theirs = orders.each_ref().map(pay);
    refunded.refund(1_250, "");
    first.kill();
    std::fs::remove_dir_all(world.deployment.file("data/site-1")).unwrap();

    let _second = world.deployment.serve_providers();
    world.assign_account(0);
    orders.iter().for_each(offer);
    world.alipay.post(&format!("payer/scan/{}", sent_id(closed)));
    closed.close();
    assert_eq!(closed.wait_final("CLOSED")["refunded"], 0);
    let ours = [paid, refunded].map(pay);
    assert_eq!(world.alipay.ledger().matches("\"did\":\"refund\"").count(), 1);
    let is_found = |id: &str| world.deployment.admin(&["explain", id]).status.success();
    assert_eq!([&*ours[0], &*theirs[0], &*paid.charge_no()].map(is_found), [true, false, false]);
}

#[test]
fn a_log_without_a_namespace_keeps_its_ids_regardless_of_configuration() {
    let world = World::new("");
    let deployment = &world.deployment;
    let old = world.deployment.serve_providers();
    world.assign_account(0);
    assert!(old.stop().success());
    as_in_production(deployment, 1);
    let _restarted = world.deployment.serve_providers();
    let payment = world.payment(MERCHANTS[0], "order-1");
    payment.charge(ALIPAY_CODE);
    payment.wait_booked("217P2QPTH4BPNA96135QS2T78NP01");
    let args = ["alipay-code", "--account", &world.alipay.account(0)];
    assert!(text(&deployment.configured(1, "try", &args)).contains("has no namespace"));
}
