//! Tests the gateway client against scripted sites. They do what the real server never does on
//! purpose: stay silent, drop connections, reject at one site only, and send invalid frames. Built
//! with the feature `client`, as in `cargo test --workspace`.

mod copies;
mod paths;
mod site;

use protocol::client::{Client, ClientConfig, ClientError, ConnectError, LinkError, Signer};
use protocol::client::{Site, TlsError, WithParts};
use protocol::code::{CloseCode, Code, Method, Scene};
use protocol::id::{MchId, OutRefundNo, OutTradeNo, TransactionId};
use protocol::message::{
    Auth, DeliveryAttempt, DeliveryCause, DeliveryResult, OrderRef, OrderReply, OrderRequest, Pay,
    QueryRefund, Refund, Tags,
};
use protocol::money::{Amount, Currency};
use protocol::sign::{MerchantKey, SigningKey};
use site::{Act, Ca, Cluster, Script, always, event, paid, refunded, until};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(120);
/// A deadline or a silence that a test waits for.
const SHORT: Duration = Duration::from_millis(200);

fn pay() -> Pay<'static> {
    Pay {
        mch_id: MchId::parse(b"m-1").unwrap(),
        out_trade_no: OutTradeNo::parse(b"no-1").unwrap(),
        amount: Amount::new(100).unwrap(),
        currency: Currency::new(*b"CNY").unwrap(),
        method: Method::Wallet,
        scene: Scene::App,
        payer_token: b"tok",
        device_id: b"",
        client_ip: [0; 16],
        time_expire_ms: 1,
        notify: b"",
        wait_ms: 0,
        tags: Tags::default(),
        auth: Auth::NONE,
        second: Auth::NONE,
    }
}

fn order(order: OrderRef) -> OrderRequest<'static> {
    OrderRequest { mch_id: pay().mch_id, order, refresh: false, wait_ms: 0, auth: Auth::NONE }
}

fn by_no() -> OrderRef {
    OrderRef::OutTradeNo(pay().out_trade_no)
}

fn refund() -> Refund<'static> {
    Refund {
        mch_id: pay().mch_id,
        order: by_no(),
        out_refund_no: OutRefundNo::parse(b"r-1").unwrap(),
        amount: Amount::new(40).unwrap(),
        currency: pay().currency,
        reason: b"",
        wait_ms: 0,
        auth: Auth::NONE,
    }
}

fn signer() -> Signer {
    Signer::new(7, SigningKey::hmac(b"0123456789abcdef"))
}

/// The outcome of one pay at a single site.
async fn pay_at(script: Script) -> (Result<WithParts<OrderReply>, ClientError>, Cluster) {
    let cluster = Cluster::start(vec![script]);
    let client = cluster.client().await;
    (client.pay(&pay(), &signer(), TIMEOUT).await, cluster)
}

fn assert_same_bytes(bodies: &[Vec<u8>]) {
    assert!(bodies.iter().all(|body| *body == bodies[0]), "a copy differs");
}

#[tokio::test]
async fn every_request_gets_a_response() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    assert_eq!(client.sites(), [Ok(1)]);
    let signer = signer();
    assert_eq!(client.pay(&pay(), &signer, TIMEOUT).await, Ok(paid(1)));
    for reference in [by_no(), OrderRef::TransactionId(TransactionId::new(1, 2))] {
        assert_eq!(client.query(&order(reference), &signer, TIMEOUT).await, Ok(paid(1)));
    }
    assert_eq!(client.close(&order(by_no()), &signer, TIMEOUT).await, Ok(paid(1)));
    assert_eq!(client.reverse(&order(by_no()), &signer, TIMEOUT).await, Ok(paid(1)));
    assert_eq!(client.refund(&refund(), &signer, TIMEOUT).await, Ok(refunded()));
    let Refund { mch_id, order, out_refund_no, auth, .. } = refund();
    let query = QueryRefund { mch_id, order, out_refund_no, auth };
    assert_eq!(client.query_refund(&query, &signer, TIMEOUT).await, Ok(refunded()));
    assert_eq!(client.ping(42, TIMEOUT).await.unwrap().token, 42);
    assert_eq!(cluster.sites[0].requests().len(), 7);

    let clone = client.clone();
    assert!(client.shutdown(TIMEOUT).await);
    assert_eq!(clone.ping(43, TIMEOUT).await, Err(ClientError::ShutDown));
    until(|| cluster.sites[0].was_closed_with(CloseCode::Normal)).await;
}

#[tokio::test]
async fn a_field_at_fault_is_shown() {
    let cluster = Cluster::start(vec![always(Act::Reject(Code::InvalidField, 0))]);
    let client = cluster.client().await;
    let response = client.pay(&pay(), &signer(), TIMEOUT).await.unwrap();
    assert_eq!(response.code, Code::InvalidField);
    assert_eq!(response.field_at_fault().unwrap().as_str(), "payer_token");
}

#[tokio::test]
async fn both_algorithms_and_second_signatures_verify() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    let (hmac, seed) = (b"0123456789abcdef", [9; 32]);
    let public = ed25519_dalek::SigningKey::from_bytes(&seed).verifying_key();
    let signers = [
        Signer::new(7, SigningKey::hmac(hmac)),
        Signer::new(8, SigningKey::ed25519(&seed)),
        Signer::new(7, SigningKey::hmac(hmac)).with_second(8, SigningKey::ed25519(&seed)),
        Signer::certificate(),
    ];
    for signer in &signers {
        client.pay(&pay(), signer, TIMEOUT).await.unwrap();
    }
    let bodies = cluster.sites[0].requests();
    let mut seen = Vec::new();
    for body in &bodies {
        let sent = Pay::decode(body).unwrap();
        let mut form = Vec::new();
        sent.canonical(&mut form);
        let verified = |auth: Auth<'_>| match auth.key_id {
            7 => MerchantKey::hmac(hmac).verify(&form, auth.signature),
            8 => MerchantKey::ed25519(public.as_bytes()).unwrap().verify(&form, auth.signature),
            _ => auth.signature.is_empty(),
        };
        assert!(verified(sent.auth) && verified(sent.second));
        seen.push((sent.auth.key_id, sent.second.key_id));
    }
    assert_eq!(seen, [(7, 0), (8, 0), (7, 8), (0, 0)]);
}

#[tokio::test]
async fn many_requests_share_the_streams() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let config = ClientConfig { in_flight_max: 50, ..cluster.config() };
    let client = cluster.client_with(config).await;
    let mut tasks = tokio::task::JoinSet::new();
    for n in 0..50 {
        let client = client.clone();
        tasks.spawn(async move {
            let out_trade_no = OutTradeNo::parse(format!("no-{n}").as_bytes()).unwrap();
            client.pay(&Pay { out_trade_no, ..pay() }, &signer(), TIMEOUT).await
        });
    }
    let replies = tasks.join_all().await;
    assert!(replies.iter().all(|reply| *reply == Ok(paid(1))));
}

/// Only the LEADER frame can cause the resend: the silence timeout is far longer.
#[tokio::test]
async fn requests_pending_at_an_old_leader_go_to_the_announced_one() {
    let dead = Arc::new(AtomicBool::new(false));
    let dies = Arc::clone(&dead);
    let script = move |_| if dies.load(Ordering::Acquire) { Act::Silent } else { Act::Done };
    let cluster = Cluster::start(vec![Box::new(script), always(Act::Done)]);
    let client = cluster.client().await;
    let [first, second] = &cluster.sites[..] else { panic!() };
    let signer = signer();
    let pay = |n: u32| {
        let n = format!("no-{n}");
        let pay = Pay { out_trade_no: OutTradeNo::parse(n.as_bytes()).unwrap(), ..pay() };
        let (client, signer) = (&client, &signer);
        async move { client.pay(&pay, signer, TIMEOUT).await.unwrap() }
    };
    // Find an order ID that goes to site 2 while no leader is known.
    let mut n = 0;
    while pay(n).await != paid(2) {
        n += 1;
    }
    first.announce_leader(1, 4);
    while pay(n).await != paid(1) {}
    dead.store(true, Ordering::Release);
    let before = first.requests().len();
    let failover = async {
        until(|| first.requests().len() > before).await;
        second.announce_leader(2, 5);
    };
    let (reply, ()) = tokio::join!(pay(n), failover);
    assert_eq!(reply, paid(2));
    let copies = [first.requests().pop().unwrap(), second.requests().pop().unwrap()];
    assert_same_bytes(&copies);
    // Site 1 lags and still announces itself as the leader.
    first.announce_leader(1, 4);
    for _ in 0..8 {
        assert_eq!(pay(n).await, paid(2));
    }
}

#[tokio::test]
async fn a_silent_site_is_bypassed_with_the_same_bytes() {
    let cluster = Cluster::start(vec![always(Act::Silent), always(Act::Done)]);
    let config = ClientConfig { resend_after: SHORT, ..cluster.config() };
    let client = cluster.client_with(config).await;
    for order_id in ["no-1", "no-2", "no-3", "no-4"] {
        let out_trade_no = OutTradeNo::parse(order_id.as_bytes()).unwrap();
        // Whichever site gets the request first, only the second can respond.
        let pay = Pay { out_trade_no, ..pay() };
        assert_eq!(client.pay(&pay, &signer(), TIMEOUT).await, Ok(paid(2)));
        let all: Vec<_> = cluster.sites.iter().flat_map(|site| site.requests()).collect();
        let copies = |body: &&Vec<u8>| Pay::decode(body).unwrap().out_trade_no == out_trade_no;
        assert_same_bytes(&all.iter().filter(copies).cloned().collect::<Vec<_>>());
    }
}

/// Relays one client's datagrams to a site, and drops them while the returned flag is set.
async fn relay(site: &mut Site) -> Arc<AtomicBool> {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let server = std::mem::replace(&mut site.address, socket.local_addr().unwrap());
    let cut = Arc::new(AtomicBool::new(false));
    let is_cut = Arc::clone(&cut);
    tokio::spawn(async move {
        let (mut client, mut buffer) = (None, [0; 2_048]);
        while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
            let client = *client.get_or_insert(from);
            let to = if from == client { server } else { client };
            if !is_cut.load(Ordering::Acquire) {
                socket.send_to(&buffer[..length], to).await.unwrap();
            }
        }
    });
    cut
}

/// No request waits long enough to be resent, so only the ranking can choose the other site.
#[tokio::test]
async fn a_silent_connection_ranks_last_until_it_recovers() {
    let cluster = Cluster::start(vec![always(Act::Done), always(Act::Done)]);
    let mut config = cluster.config();
    let cut = relay(&mut config.sites[0]).await;
    let client = cluster.client_with(config).await;
    cluster.sites[1].announce_leader(1, 4);
    for (is_cut, site) in [(false, 1), (true, 2), (false, 1)] {
        cut.store(is_cut, Ordering::Release);
        let served =
            async { while client.pay(&pay(), &signer(), SHORT).await != Ok(paid(site)) {} };
        tokio::time::timeout(TIMEOUT, served).await.unwrap();
        assert_eq!(client.sites(), [Ok(1), Ok(2)]);
    }
}

#[tokio::test]
async fn an_unwanted_request_is_sent_once() {
    let unknown = |last| Err(ClientError::OutcomeUnknown { last });
    for (first, outcome) in [
        (Act::Done, Ok(paid(1))),
        (Act::Drop, unknown(None)),
        (Act::Reject(Code::NoLeader, 0), unknown(Some(Code::NoLeader))),
    ] {
        let script = move |count| if count == 1 { first } else { Act::Done };
        let cluster = Cluster::start(vec![Box::new(script)]);
        let client = cluster.client().await.retrying_while(|| false);
        assert_eq!(client.pay(&pay(), &signer(), TIMEOUT).await, outcome);
        assert_eq!(cluster.sites[0].requests().len(), 1);
    }
}

#[tokio::test]
async fn a_lost_connection_is_replaced_and_the_same_bytes_sent_again() {
    let script = |count| if count < 3 { Act::Drop } else { Act::Done };
    let (result, cluster) = pay_at(Box::new(script)).await;
    assert_eq!(result, Ok(paid(1)));
    let bodies = cluster.sites[0].requests();
    assert_eq!(bodies.len(), 3);
    assert_same_bytes(&bodies);
}

#[tokio::test]
async fn a_restarted_site_is_found_again() {
    let mut cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    assert_eq!(client.pay(&pay(), &signer(), TIMEOUT).await, Ok(paid(1)));
    cluster.restart(0).await;
    assert_eq!(client.pay(&pay(), &signer(), TIMEOUT).await, Ok(paid(1)));
}

#[tokio::test]
async fn no_response_by_the_deadline_is_an_unknown_outcome() {
    let cluster = Cluster::start(vec![always(Act::Silent)]);
    let config = ClientConfig { resend_after: SHORT / 10, ..cluster.config() };
    let client = cluster.client_with(config).await;
    let result = client.pay(&pay(), &signer(), SHORT).await;
    assert_eq!(result, Err(ClientError::OutcomeUnknown { last: None }));
    assert!(result.unwrap_err().may_have_acted());
    // One connection, one copy: streams do not lose frames.
    until(|| !cluster.sites[0].requests().is_empty()).await;
    assert_eq!(cluster.sites[0].requests().len(), 1);
    // A query changes nothing.
    let result = client.query(&order(by_no()), &signer(), SHORT).await;
    assert_eq!(result, Err(ClientError::NoAnswer));
    assert!(!result.unwrap_err().may_have_acted());
}

#[tokio::test]
async fn a_leader_hint_is_followed_and_remembered() {
    let reject = Act::Reject(Code::NotLeader, 2);
    let cluster = Cluster::start(vec![always(reject), always(Act::Done)]);
    let client = cluster.client().await;
    for n in 0..8 {
        let out_trade_no = OutTradeNo::parse(format!("no-{n}").as_bytes()).unwrap();
        let pay = Pay { out_trade_no, ..pay() };
        assert_eq!(client.pay(&pay, &signer(), TIMEOUT).await, Ok(paid(2)));
    }
    // Only the first request went to the follower. Its copy at the leader is identical.
    let passed_on = cluster.sites[0].requests();
    assert_eq!(passed_on.len(), 1);
    assert!(cluster.sites[1].requests().contains(&passed_on[0]));
}

#[tokio::test]
async fn without_a_leader_the_same_site_is_retried() {
    let script = |count| if count < 4 { Act::Reject(Code::NoLeader, 0) } else { Act::Done };
    let (result, cluster) = pay_at(Box::new(script)).await;
    assert_eq!(result, Ok(paid(1)));
    let bodies = cluster.sites[0].requests();
    assert_eq!(bodies.len(), 4);
    assert_same_bytes(&bodies);
}

#[tokio::test]
async fn cyclic_leader_hints_end_at_the_deadline() {
    let circle =
        vec![always(Act::Reject(Code::NotLeader, 2)), always(Act::Reject(Code::NotLeader, 1))];
    let cluster = Cluster::start(circle);
    let client = cluster.client().await;
    let result = client.pay(&pay(), &signer(), Duration::from_secs(2)).await;
    assert_eq!(result, Err(ClientError::OutcomeUnknown { last: Some(Code::NotLeader) }));
    // The back-off is 0, 5, 10, 20, ... 640 ms, which allows at most ten copies.
    let copies: usize = cluster.sites.iter().map(|site| site.requests().len()).sum();
    assert!((2..12).contains(&copies), "{copies} copies");
}

#[tokio::test]
async fn a_rejection_is_a_response() {
    let (result, cluster) = pay_at(always(Act::Reject(Code::RateLimited, 0))).await;
    let reply = result.unwrap();
    assert_eq!((reply.code, reply.retry_after_ms), (Code::RateLimited, 10));
    assert_eq!(cluster.sites[0].requests().len(), 1);
    let (result, _) = pay_at(always(Act::Error(Code::UnknownKind))).await;
    assert_eq!(result, Err(ClientError::Refused(Code::UnknownKind)));
}

#[tokio::test]
async fn a_rejection_after_a_lost_copy_proves_nothing() {
    for first in [Act::Drop, Act::Reject(Code::NotLeader, 0)] {
        let script = move |count| match count {
            1 => first,
            _ => Act::Reject(Code::BadSignature, 0),
        };
        let (result, _) = pay_at(Box::new(script)).await;
        let last = Some(Code::BadSignature);
        assert_eq!(result, Err(ClientError::OutcomeUnknown { last }));
    }
}

#[tokio::test]
async fn an_unreadable_response_leaves_the_outcome_unknown() {
    for act in [Act::UnknownCode, Act::WrongKind, Act::Error(Code::Ok)] {
        let (result, _) = pay_at(always(act)).await;
        assert_eq!(result, Err(ClientError::Unreadable));
        assert!(result.unwrap_err().may_have_acted());
    }
}

#[tokio::test]
async fn an_oversize_response_ends_the_connection_but_not_the_request() {
    for length in [16_385, u32::MAX] {
        let script = move |count| if count == 1 { Act::Announce(length) } else { Act::Done };
        let (result, cluster) = pay_at(Box::new(script)).await;
        assert_eq!(result, Ok(paid(1)));
        assert!(cluster.sites[0].was_closed_with(CloseCode::FrameTooLarge));
        assert_same_bytes(&cluster.sites[0].requests());
    }
}

#[tokio::test]
async fn a_duplicate_response_is_ignored() {
    let cluster = Cluster::start(vec![always(Act::Twice)]);
    let client = cluster.client().await;
    for _ in 0..20 {
        assert_eq!(client.pay(&pay(), &signer(), TIMEOUT).await, Ok(paid(1)));
    }
}

#[tokio::test]
async fn a_draining_site_gets_nothing_new() {
    let cluster = Cluster::start(vec![always(Act::Done), always(Act::Done)]);
    let client = cluster.client().await;
    assert_eq!(client.sites(), [Ok(1), Ok(2)]);
    cluster.sites[0].deadline_ms.store(50, Ordering::Relaxed);
    cluster.endpoints[0].set_server_config(None);
    cluster.sites[0].drain.notify_one();
    until(|| client.sites()[0].is_err()).await;
    for _ in 0..8 {
        assert_eq!(client.pay(&pay(), &signer(), TIMEOUT).await, Ok(paid(2)));
    }
    assert!(cluster.sites[0].requests().is_empty());
    // The site does not close by its own deadline, so the client does.
    until(|| cluster.sites[0].was_closed_with(CloseCode::Normal)).await;
}

#[tokio::test]
async fn a_draining_site_still_responds() {
    let cluster = Cluster::start(vec![always(Act::Hold)]);
    let client = cluster.client().await;
    let result = {
        let client = client.clone();
        tokio::spawn(async move { client.pay(&pay(), &signer(), TIMEOUT).await })
    };
    let site = &cluster.sites[0];
    until(|| site.requests().len() == 1).await;
    cluster.endpoints[0].set_server_config(None);
    site.drain.notify_one();
    until(|| client.sites()[0].is_err()).await;
    assert_eq!(client.ping(1, SHORT).await, Err(ClientError::NotSent));
    site.release.notify_waiters();
    assert_eq!(result.await.unwrap(), Ok(paid(1)));
    assert_eq!(site.requests().len(), 1);
}

#[tokio::test]
async fn an_invalid_request_is_rejected_locally() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    let (signer, long) = (signer(), [b'x'; 300]);
    let result = client.pay(&Pay { payer_token: &long, ..pay() }, &signer, TIMEOUT).await;
    assert!(matches!(result, Err(ClientError::Invalid(error)) if error.field() == "payer_token"));
    let result = client.refund(&Refund { reason: &long, ..refund() }, &signer, TIMEOUT).await;
    assert!(matches!(result, Err(ClientError::Invalid(error)) if error.field() == "reason"));
    // Bytes that the count does not cover would be read as the next fields.
    let tags = Tags { count: 0, encoded: &[0; 64] };
    let result = client.pay(&Pay { tags, ..pay() }, &signer, TIMEOUT).await;
    assert!(matches!(result, Err(ClientError::Invalid(_))));
    let result = client.pay(&pay(), &signer, Duration::from_secs(241)).await;
    assert_eq!(result, Err(ClientError::DeadlineTooLong));
    let result = client.pay(&pay(), &signer, Duration::ZERO).await;
    assert_eq!(result, Err(ClientError::NotSent));
    assert!(cluster.sites[0].requests().is_empty());
}

#[tokio::test]
async fn a_full_window_fails_at_once() {
    let cluster = Cluster::start(vec![always(Act::Silent)]);
    let config = ClientConfig { in_flight_max: 1, ..cluster.config() };
    let client = cluster.client_with(config).await;
    let (signer, pay) = (signer(), pay());
    let (first, second) =
        tokio::join!(client.pay(&pay, &signer, SHORT), client.pay(&pay, &signer, TIMEOUT),);
    assert_eq!(first, Err(ClientError::OutcomeUnknown { last: None }));
    assert_eq!(second, Err(ClientError::Full));
    // The caller has given up, but the site still counts the request.
    assert_eq!(client.pay(&pay, &signer, TIMEOUT).await, Err(ClientError::Full));
    until(|| !cluster.sites[0].requests().is_empty()).await;
    assert_eq!(cluster.sites[0].requests().len(), 1);
    // A new connection is a new window.
    cluster.sites[0].cut();
    until(|| client.sites()[0].is_err()).await;
    let result = client.pay(&pay, &signer, TIMEOUT / 100).await;
    assert_eq!(result, Err(ClientError::OutcomeUnknown { last: None }));
}

#[tokio::test]
async fn the_sites_own_window_is_respected() {
    let cluster = Cluster::start(vec![always(Act::Silent)]);
    cluster.sites[0].hello.lock().unwrap().in_flight_max = 2;
    let client = cluster.client().await;
    let (signer, pay) = (signer(), pay());
    let send = |within| client.pay(&pay, &signer, within);
    let (first, second, third) = tokio::join!(send(SHORT), send(SHORT), send(TIMEOUT));
    let unknown = Err(ClientError::OutcomeUnknown { last: None });
    assert_eq!((first, second, third), (unknown.clone(), unknown, Err(ClientError::Full)));
}

/// Pays until the result is `wanted`, because a control frame takes time to arrive.
async fn pay_until(client: &Client, wanted: Result<WithParts<OrderReply>, ClientError>) {
    let paying = async {
        while client.pay(&pay(), &signer(), TIMEOUT).await != wanted {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, paying).await.unwrap_or_else(|_| panic!("never {wanted:?}"));
}

#[tokio::test]
async fn an_overloaded_leader_gets_nothing_through_other_sites() {
    let cluster = Cluster::start(vec![always(Act::Done), always(Act::Done)]);
    let client = cluster.client().await;
    let (signer, pay) = (signer(), pay());
    let send = || client.pay(&pay, &signer, TIMEOUT);
    let leader = &cluster.sites[0];
    leader.announce_leader(1, 4);
    leader.throttle(0, u32::MAX);
    pay_until(&client, Err(ClientError::Full)).await;
    let sent = || cluster.sites.iter().map(|site| site.requests().len()).sum::<usize>();
    let before = sent();
    assert_eq!((send().await, sent()), (Err(ClientError::Full), before));
    // The newer throttle replaces the older one, and expires.
    leader.throttle(0, 1);
    pay_until(&client, Ok(paid(1))).await;
}

#[tokio::test]
async fn a_throttle_admits_requests_below_its_limit_and_all_copies() {
    let cluster = Cluster::start(vec![always(Act::Silent), always(Act::Done)]);
    let client =
        cluster.client_with(ClientConfig { resend_after: SHORT, ..cluster.config() }).await;
    let [silent, other] = [0, 1].map(|at| &cluster.sites[at]);
    other.announce_leader(2, 4);
    other.throttle(0, u32::MAX);
    pay_until(&client, Err(ClientError::Full)).await;
    let before = silent.requests().len();
    silent.announce_leader(1, 5);
    silent.throttle(1_000, u32::MAX);
    pay_until(&client, Ok(paid(2))).await;
    until(|| silent.requests().len() > before).await;
    assert_eq!(silent.requests().len(), before + 1, "the new leader was asked once");
}

#[tokio::test]
async fn events_come_and_are_acknowledged_across_lost_connections() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    let mut subscription = client.subscribe(TIMEOUT).await.unwrap();
    for times in 1..4 {
        let (found, receipt) = subscription.next().await.unwrap();
        assert_eq!(found, event());
        subscription.acknowledge(receipt).await.unwrap();
        until(|| cluster.sites[0].acknowledged().len() == times).await;
        cluster.sites[0].cut();
    }
    assert_eq!(cluster.sites[0].acknowledged(), [77; 3]);
    drop(client);
    // Events already in transit may still arrive.
    while let Ok((found, _)) = subscription.next().await {
        assert_eq!(found, event());
    }
    assert_eq!(subscription.next().await, Err(ClientError::ShutDown));
}

#[tokio::test]
async fn a_failed_delivery_is_reported_at_once_with_its_cause() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let client = cluster.client().await;
    let mut subscription = client.subscribe(TIMEOUT).await.unwrap();
    let (_, receipt) = subscription.next().await.unwrap();
    let result = DeliveryResult::Connect;
    let attempt = DeliveryAttempt { event_id: 77, at_ms: 1, duration_ms: 2, status: 0, result };
    subscription.report(receipt, &attempt, Some(DeliveryCause::Refused)).await.unwrap();
    until(|| *cluster.sites[0].causes.lock().unwrap() == [DeliveryCause::Refused]).await;
}

/// Each site sends the events of the shards that it leads, and gets acknowledgements only for its
/// own events.
#[tokio::test]
async fn events_come_from_every_site_and_are_acknowledged_there() {
    let cluster = Cluster::start(vec![always(Act::Done), always(Act::Done)]);
    let client = cluster.client().await;
    let mut subscription = client.subscribe(TIMEOUT).await.unwrap();
    let mut receipts = Vec::new();
    for times in 1..4 {
        let mut events = [subscription.next().await.unwrap(), subscription.next().await.unwrap()];
        // Acknowledge in reverse order.
        for (_, receipt) in events.iter().rev() {
            subscription.acknowledge(*receipt).await.unwrap();
        }
        events.sort_by_key(|(event, _)| event.event_id);
        assert_eq!(events.each_ref().map(|(event, _)| event.event_id), [77, 78]);
        receipts.push(events[0].1);
        let acked = |site: usize| cluster.sites[site].acknowledged();
        until(|| acked(0).len() == times && acked(1).len() == times).await;
        assert!(acked(0).iter().all(|id| *id == 77) && acked(1).iter().all(|id| *id == 78));
        cluster.sites.iter().for_each(|site| site.cut());
    }
    // A site that stays down does not block the events of the others.
    cluster.endpoints[0].close(CloseCode::Draining.wire().into(), b"gone");
    until(|| client.sites()[0].is_err()).await;
    let mut acked = 0;
    while acked < 3 {
        if subscription.next().await.unwrap().0.event_id == 78 {
            acked += 1;
            cluster.sites[1].cut();
        }
    }
    for receipt in receipts {
        assert_eq!(subscription.acknowledge(receipt).await, Err(ClientError::ConnectionLost));
    }
}

async fn connect_error(config: ClientConfig) -> LinkError {
    match Client::connect(config).await.err() {
        Some(ConnectError::Unreachable(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn untrusted_certificates_and_wrong_names_fail_to_connect() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let stranger = Ca::new().issue("gw-1.gateway.payswitch");
    let config = ClientConfig {
        cert_pem: stranger.0.into_bytes(),
        key_pem: stranger.1.into_bytes(),
        ..cluster.config()
    };
    assert_eq!(connect_error(config).await, LinkError::Handshake);
    let mut config = cluster.config();
    config.sites[0].server_name = "site-9.site.payswitch".to_owned();
    assert_eq!(connect_error(config).await, LinkError::Handshake);
    let mut config = cluster.config();
    config.sites[0].server_name = "no name".to_owned();
    assert_eq!(connect_error(config).await, LinkError::Address);
    // The site sends an invalid HELLO.
    cluster.sites[0].hello.lock().unwrap().shards = 0;
    assert_eq!(connect_error(cluster.config()).await, LinkError::Protocol);
    // No server responds at this address.
    let mut config = cluster.config();
    let nobody = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    config.sites[0].address = nobody.local_addr().unwrap();
    config.connect_timeout = SHORT;
    assert_eq!(connect_error(config).await, LinkError::Silent);
}

#[tokio::test]
async fn a_site_of_another_cluster_gets_no_request() {
    let cluster = Cluster::start(vec![always(Act::Done), always(Act::Done)]);
    cluster.sites[1].hello.lock().unwrap().cluster = 2;
    let client = Client::connect(cluster.config()).await.unwrap();
    let has_result = |site: &Result<u8, LinkError>| *site != Err(LinkError::Silent);
    until(|| client.sites().iter().all(has_result)).await;
    let strange = client.sites().iter().position(|site| *site == Err(LinkError::OtherCluster));
    let strange = strange.expect("one of them is rejected");
    for _ in 0..4 {
        client.pay(&pay(), &signer(), TIMEOUT).await.unwrap();
    }
    assert!(cluster.sites[strange].requests().is_empty());
    assert!(cluster.sites[strange].was_closed_with(CloseCode::WrongSite));
}

#[tokio::test]
async fn settings_that_cannot_be_used_are_rejected() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let error_of =
        async |config| Client::connect(config).await.err().map(|error| error.to_string());
    let config = ClientConfig { key_pem: b"no key".to_vec(), ..cluster.config() };
    assert_eq!(error_of(config).await, Some(TlsError::Key.to_string()));
    let config = ClientConfig { ca_pem: Vec::new(), ..cluster.config() };
    assert_eq!(error_of(config).await, Some(TlsError::Authority.to_string()));
    let config = ClientConfig { sites: Vec::<Site>::new(), ..cluster.config() };
    assert_eq!(error_of(config).await, Some("no site is configured".to_owned()));
    let config = ClientConfig { streams: 0, ..cluster.config() };
    assert_eq!(error_of(config).await, Some("the setting streams must not be zero".to_owned()));
}

#[test]
fn errors_expose_their_source() {
    let error = ConnectError::Unreachable(LinkError::Closed(CloseCode::TooManyConnections));
    let source = error.source().expect("a source").to_string();
    assert_eq!(source, "the site closed the connection: TOO_MANY_CONNECTIONS");
}
