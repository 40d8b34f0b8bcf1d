//! The Rust gateway client against the real switch.

use std::time::Duration;

use protocol::client::{Client, ClientConfig, ClientError, Signer, Site, Subscription};
use protocol::code::{Code, OrderState, RefundState};
use protocol::id::{OutRefundNo, TransactionId};
use protocol::message::{
    Auth, Capture, Event, OrderRef, OrderReply, OrderRequest, Pay, QueryRefund, Refund,
};
use protocol::money::{Amount, Currency};
use tests::Deployment;
use tests::gateway::{Merchant, by_id, merchant, pay};

use crate::run;

/// Longer than any pause of a busy machine.
const WITHIN: Duration = Duration::from_secs(120);

async fn connect(deployment: &Deployment) -> Client {
    let pem = |name: &str| std::fs::read(deployment.file(name)).unwrap();
    let site = Site {
        address: deployment.address("gateway", "listen").parse().unwrap(),
        server_name: "site-1.site.payswitch".to_owned(),
    };
    let mut config = ClientConfig::new(
        vec![site],
        pem("certs/ca.pem"),
        pem("certs/gw-1.pem"),
        pem("certs/gw-1.key"),
    );
    config.connect_timeout = Duration::from_secs(60);
    Client::connect(config).await.unwrap()
}

fn order(merchant: &Merchant, order: OrderRef) -> OrderRequest<'static> {
    OrderRequest { mch_id: merchant.id, order, refresh: false, wait_ms: 0, auth: Auth::NONE }
}

async fn paid(client: &Client, signer: &Signer, pay: &Pay<'_>) -> OrderReply {
    client.pay(pay, signer, WITHIN).await.unwrap().reply
}

#[test]
fn the_client_does_everything_and_goes_on_after_kill_9() {
    let (deployment, _channel, switch) = Deployment::serving(20);
    // The first merchant signs by HMAC, the last by Ed25519.
    let (m, other) = (merchant(&deployment, 0), merchant(&deployment, 19));
    let (signer, other_signer) = (m.signer(), other.signer());
    let first = Pay { notify: b"outcomes", ..pay(&m, "c-1", 12_345) };
    run(async {
        let client = connect(&deployment).await;
        assert_eq!(client.sites(), [Ok(1)]);
        assert_eq!(client.ping(9, WITHIN).await.unwrap().token, 9);
        let mut events = client.subscribe(WITHIN).await.unwrap();

        let reply = paid(&client, &signer, &first).await;
        assert_eq!((reply.code, reply.state, reply.amount), (Code::Ok, OrderState::Paid, 12_345));
        let id = reply.transaction_id.unwrap();
        assert_eq!(next_event(&mut events, id).await.state, OrderState::Paid);
        for reference in [by_id("c-1"), OrderRef::TransactionId(id)] {
            let found = client.query(&order(&m, reference), &signer, WITHIN).await.unwrap();
            assert_eq!((found.state, found.amount), (OrderState::Paid, 12_345));
        }
        refund_and_query(&client, &m, &signer).await;
        let rejected = client.close(&order(&m, by_id("c-1")), &signer, WITHIN).await.unwrap();
        assert_eq!(rejected.code, Code::OrderPaid);
        let reply = paid(&client, &other_signer, &pay(&other, "c-2", 700)).await;
        assert_eq!(reply.state, OrderState::Paid);
        let reversed = client.reverse(&order(&other, by_id("c-2")), &other_signer, WITHIN).await;
        assert_eq!(reversed.unwrap().code, Code::Ok);
        let forged = client.pay(&pay(&other, "c-3", 1), &signer, WITHIN).await.unwrap();
        assert!(matches!(forged.code, Code::BadSignature | Code::UnknownKey), "{forged:?}");

        switch.kill();
        let timed_out = client.pay(&pay(&m, "c-4", 5), &signer, Duration::from_millis(300)).await;
        assert!(
            matches!(timed_out, Err(ClientError::OutcomeUnknown { .. } | ClientError::NotSent)),
            "{timed_out:?}"
        );
        // The same client sends a payment, which waits until the switch is back.
        let pending = {
            let (client, signer, pay) = (client.clone(), signer.clone(), pay(&m, "c-5", 5));
            tokio::spawn(async move { paid(&client, &signer, &pay).await })
        };
        let _switch = deployment.serve();
        assert_eq!(pending.await.unwrap().state, OrderState::Paid);
        let again = paid(&client, &signer, &first).await;
        assert_eq!((again.state, again.replayed), (OrderState::Paid, true));
        assert_eq!(again.transaction_id, Some(id));
        // The subscription goes on too.
        let next = Pay { notify: b"outcomes", ..pay(&m, "c-6", 77) };
        let id = paid(&client, &signer, &next).await.transaction_id.unwrap();
        assert_eq!(next_event(&mut events, id).await.state, OrderState::Paid);
        assert!(client.shutdown(WITHIN).await);
    });
}

/// Returns a payment's first event that can be acknowledged. An event whose connection was lost
/// cannot be, and is delivered again.
async fn next_event(events: &mut Subscription, id: TransactionId) -> Event {
    loop {
        let (event, receipt) = tokio::time::timeout(WITHIN, events.next()).await.unwrap().unwrap();
        let is_acked = events.acknowledge(receipt).await.is_ok();
        if is_acked && event.transaction_id == id {
            return event.reply;
        }
    }
}

async fn refund_and_query(client: &Client, m: &Merchant, signer: &Signer) {
    let refund = Refund {
        mch_id: m.id,
        order: by_id("c-1"),
        out_refund_no: OutRefundNo::parse(b"r-1").unwrap(),
        amount: Amount::new(345).unwrap(),
        currency: Currency::new(*b"CNY").unwrap(),
        reason: b"too much",
        wait_ms: 0,
        auth: Auth::NONE,
    };
    let reply = client.refund(&refund, signer, WITHIN).await.unwrap();
    assert_eq!((reply.code, reply.amount), (Code::Ok, 345));
    let query = QueryRefund {
        mch_id: m.id,
        order: by_id("c-1"),
        out_refund_no: refund.out_refund_no,
        auth: Auth::NONE,
    };
    loop {
        let found = client.query_refund(&query, signer, WITHIN).await.unwrap();
        assert_eq!((found.code, found.amount), (Code::Ok, 345));
        if found.state == RefundState::Success {
            return;
        }
        assert_eq!(found.state, RefundState::Processing);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn an_authorisation_is_captured_after_kill_9_and_its_signature_cannot_pay() {
    let deployment = Deployment::init(1);
    deployment.set("channels[0].authorise_max_h", 168);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let m = merchant(&deployment, 0);
    let (signer, request) = (m.signer(), pay(&m, "a-1", 500));
    let auth = Auth { key_id: m.key_id, timestamp_ms: tests::gateway::now_ms(), ..Auth::NONE };
    let (mut form, mut signature) = (Vec::new(), [0; 64]);
    Pay { auth, ..request }.canonical_as(protocol::message::kind::AUTHORISE, &mut form);
    let length = m.key.sign(&form, &mut signature);
    let signed =
        Signer::signed(&Auth { signature: &signature[..length], ..auth }, &Auth::NONE).unwrap();
    run(async {
        let client = connect(&deployment).await;
        assert_eq!(client.pay(&request, &signed, WITHIN).await.unwrap().code, Code::BadSignature);
        let response = loop {
            let response = client.authorise(&request, &signed, WITHIN).await.unwrap();
            if !response.reply.code.retryable() {
                break response;
            }
        };
        assert_eq!(response.authorised(), Some(500), "{response:?}");
    });
    drop(switch);
    let _switch = deployment.serve();
    run(async {
        let (client, amount) = (connect(&deployment).await, Amount::new(300).unwrap());
        let Pay { mch_id, currency, wait_ms, auth, .. } = request;
        let capture = Capture { mch_id, order: by_id("a-1"), amount, currency, wait_ms, auth };
        let reply = loop {
            let reply = client.capture(&capture, &signer, WITHIN).await.unwrap().reply;
            if !reply.code.retryable() {
                break reply;
            }
        };
        assert_eq!((reply.code, reply.state, reply.amount), (Code::Ok, OrderState::Paid, 300));
    });
}
