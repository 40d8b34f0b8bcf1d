//! Outcome events of a merchant whose receiver is down, from the operator's view.

use protocol::code::OrderState;
use protocol::message::{Event, Pay, Subscribe, kind};
use tests::gateway::{Gateway, merchant, pay, signed_pay};
use tests::{Deployment, done, wait_until};

use crate::front::until;
use crate::run;

/// The output of `payswitch admin events`.
fn events(deployment: &Deployment, args: &[&str]) -> String {
    done(&deployment.admin(&[&["events"], args].concat()))
}

#[test]
fn a_full_outbox_refuses_no_payment_and_operators_send_its_events_again() {
    let deployment = Deployment::init(20);
    deployment.edit("[engine]", "[engine]\noutbox_max_per_shard = 16");
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    assert!(events(&deployment, &[]).contains("no event was given up"));
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for number in 0..20 {
            let number = format!("away-{number}");
            let order = Pay { notify: b"shop", ..pay(&m, &number, 100) };
            let paid = gateway.order(&signed_pay(&m, &order, 1)).await;
            assert_eq!(paid.state, OrderState::Paid, "{number}: {paid:?}");
        }
        let given_up = || events(&deployment, &["--mch", "M000001", "--json"]);
        wait_until("the oldest four are given up", || given_up().matches("away-").count() == 4);
        for number in 0..4 {
            assert!(given_up().contains(&format!("\"away-{number}\"")), "{}", given_up());
        }
        assert!(events(&deployment, &["--mch", "M000002"]).contains("no event was given up"));
        let status = deployment.status().unwrap();
        let shards = status["shards"].as_array().unwrap();
        let sum = |key: &str| shards.iter().filter_map(|shard| shard[key].as_u64()).sum::<u64>();
        assert_eq!((sum("events"), sum("events_given_up")), (16, 4));
        switch.says("used up limit=outbox_events");
        wait_until("the end is said", || switch.printed().contains(" used=16 max=16"));
        assert_eq!(deployment.metric("limits_reached"), 0, "that would wake somebody");

        // The receiver is back and gets the waiting events, then those given up.
        let mut receiver = Gateway::open(&deployment).await;
        let mut frame = Vec::new();
        Subscribe.encode_frame(9, &mut frame);
        receiver.write(&frame).await;
        assert_eq!(receiver.read().await.unwrap().0.kind, kind::SUBSCRIBE | kind::REPLY);
        let mut heard = std::collections::BTreeSet::new();
        while heard.len() < 20 {
            let (_, body) = receiver.read().await.unwrap();
            let event = Event::decode(&body).unwrap();
            heard.insert(event.out_trade_no.to_string());
            let mut frame = Vec::new();
            protocol::message::Ack { event_id: event.event_id }.encode_frame(10, &mut frame);
            receiver.write(&frame).await;
            if heard.len() == 16 {
                assert!(!heard.contains("away-3"), "{heard:?}");
                let said = events(&deployment, &["resend", "--all"]);
                assert!(said.contains(": 4 sent again"), "{said}");
            }
        }
        until("all were taken over", || {
            let status = deployment.status().unwrap();
            status["shards"].as_array().unwrap().iter().all(|shard| shard["events"] == 0)
        })
        .await;
        assert!(events(&deployment, &[]).contains("no event was given up"));
    });
}
