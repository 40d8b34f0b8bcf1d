//! The main job: pay, query, refund, close and reverse, end to end.

use protocol::code::{Code, OrderState, RefundState};
use protocol::message::{OrderRef, kind};
use tests::gateway::{Gateway, by_id, merchant, pay, signed_order, signed_pay, signed_refund};
use tests::{Deployment, done};

use crate::run;

#[test]
fn a_payment_is_paid_queried_refunded_and_explained() {
    let deployment = Deployment::init(20).with_production_log();
    let _running = (deployment.channel(&[]), deployment.serve());
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        assert_eq!((gateway.hello.site, gateway.hello.sites, gateway.hello.shards), (1, 1, 12));
        let m = merchant(&deployment, 0);

        let order = pay(&m, "order-1", 12_345);
        let paid = gateway.order(&signed_pay(&m, &order, 1)).await;
        assert_eq!((paid.code, paid.state, paid.replayed), (Code::Ok, OrderState::Paid, false));
        assert_eq!(paid.amount, 12_345);
        let id = paid.transaction_id.unwrap();
        assert_eq!(id.to_string().len(), 18);

        // A repeated request gets the stored outcome.
        let again = gateway.order(&signed_pay(&m, &order, 2)).await;
        assert_eq!((again.state, again.replayed), (OrderState::Paid, true));
        assert_eq!(again.transaction_id, Some(id));
        // The same order ID with another amount is a conflict that reveals nothing of the payment.
        let other = pay(&m, "order-1", 1);
        let conflict = gateway.order(&signed_pay(&m, &other, 3)).await;
        assert_eq!((conflict.code, conflict.transaction_id), (Code::IdempotencyConflict, None));

        for order in [by_id("order-1"), OrderRef::TransactionId(id)] {
            let found = gateway.order(&signed_order(&m, kind::QUERY, order, 4)).await;
            assert_eq!(
                (found.code, found.state, found.amount),
                (Code::Ok, OrderState::Paid, 12_345)
            );
            assert_eq!(found.out_trade_no.as_str(), "order-1");
        }

        let refund = signed_refund(&m, by_id("order-1"), "r-1", 12_000, 5);
        let refunded = gateway.refund(&refund).await;
        assert_eq!((refunded.code, refunded.state), (Code::Ok, RefundState::Success));
        assert_eq!((refunded.refunded, refunded.refunding), (12_000, 0));
        let again = gateway.refund(&refund).await;
        assert_eq!(
            (again.state, again.replayed, again.refunded),
            (RefundState::Success, true, 12_000)
        );
        let too_much = signed_refund(&m, by_id("order-1"), "r-2", 346, 6);
        assert_eq!(gateway.refund(&too_much).await.code, Code::RefundExceedsPaid);
        let rest = signed_refund(&m, OrderRef::TransactionId(id), "r-3", 345, 7);
        assert_eq!(gateway.refund(&rest).await.refunded, 12_345);

        let close = gateway.order(&signed_order(&m, kind::CLOSE, by_id("order-1"), 8)).await;
        assert_eq!(close.code, Code::OrderPaid);
        let reverse = gateway.order(&signed_order(&m, kind::REVERSE, by_id("order-1"), 9)).await;
        assert_eq!(reverse.code, Code::HasRefund);
    });
    let text = done(&deployment.admin(&["explain", "M000001", "order-1"]));
    for kind in ["begin", "end", "refund", "refund_end"] {
        assert!(text.contains(kind), "no {kind} in:\n{text}");
    }
}

#[test]
fn limits_hold_over_a_restart() {
    let (deployment, channel, switch) = Deployment::serving(20);
    let limit = ["limit", "set", "M000003", "--pay-per-minute", "1", "--burst", "3"];
    done(&deployment.admin(&limit));
    let m = merchant(&deployment, 2);
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for (correlation, no) in ["l-1", "l-2", "l-3"].into_iter().enumerate() {
            let reply = gateway.order(&signed_pay(&m, &pay(&m, no, 5), correlation as u64)).await;
            assert_eq!(reply.state, OrderState::Paid, "{no}: {reply:?}");
        }
        let rejected = gateway.order(&signed_pay(&m, &pay(&m, "l-4", 5), 4)).await;
        assert_eq!((rejected.code, rejected.state), (Code::RateLimited, OrderState::None));
        assert!((1..=60_001).contains(&rejected.retry_after_ms), "{}", rejected.retry_after_ms);
    });
    switch.kill();
    let _switch = deployment.serve();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        let rejected = gateway.order(&signed_pay(&m, &pay(&m, "l-5", 5), 5)).await;
        assert_eq!(rejected.code, Code::RateLimited, "the limit continues where it stopped");
        let known = gateway.order(&signed_pay(&m, &pay(&m, "l-9", 5), 6)).await;
        assert_eq!(known.code, Code::RateLimited);
    });
    drop(channel);
}

#[test]
fn an_order_cancelled_before_its_payment_arrived_is_explained() {
    let deployment = Deployment::init(20);
    let _switch = deployment.serve();
    let m = merchant(&deployment, 0);
    let closed = run(async {
        let close = signed_order(&m, kind::CLOSE, by_id("early"), 1);
        Gateway::open(&deployment).await.order(&close).await
    });
    assert_eq!((closed.state, closed.transaction_id), (OrderState::Closed, None));
    let explain = |no| deployment.admin(&["explain", m.id.as_str(), no]);
    let story = done(&explain("early"));
    assert!(
        story.contains("Its ID is closed for ever") && story.contains("link_closed"),
        "{story}"
    );
    assert!(!explain("never").status.success());
}

#[test]
fn tests_get_the_outcome_from_a_slow_provider() {
    let deployment = Deployment::init(1);
    let _running = (deployment.channel(&["--latency=2300ms"]), deployment.serve());
    let m = merchant(&deployment, 0);
    let reply = crate::send_one(&deployment, &signed_pay(&m, &pay(&m, "slow", 100), 1));
    assert_eq!(reply.state, OrderState::Paid);
}

#[test]
fn tests_find_each_payment_in_the_next_status() {
    let (deployment, _channel, _site) = Deployment::serving(1);
    let m = merchant(&deployment, 0);
    for count in 1..=10 {
        crate::send_one(&deployment, &signed_pay(&m, &pay(&m, &format!("o-{count}"), 100), 1));
        assert_eq!(deployment.total(1, "orders"), count);
    }
}
