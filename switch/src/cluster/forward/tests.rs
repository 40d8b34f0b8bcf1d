mod harness;

use protocol::channel::{ChannelStatus, charge_number};
use protocol::id::ShortText;
use protocol::money::Currency;

use super::*;
use crate::engine::input::{Evidence, Operation, OperationId};
use crate::engine::merchant::Merchant;
use crate::serve::testing::eventually_async;
use harness::{Gateway, Mode, Site, idle, merchant, shard, with_sites};

fn raw(kind: u8, body: &[u8]) -> Request<'_> {
    Request {
        ticket: 1,
        term: 0,
        auth_hash: 0,
        wait_ms: 0,
        gateway: 1,
        kind,
        second_signed: false,
        body,
    }
}

/// Appends a leader's response to a forwarded request.
fn put_response(waiter: Waiter, code: Code, packet: &mut Vec<u8>) {
    let start = Response::begin(waiter.correlation, waiter.kind | kind::REPLY, packet);
    Reply::rejection(waiter, code, 0).body.encode(packet);
    Response::end(start, packet);
}

#[test]
fn a_forwarded_response_has_a_leader_hint() {
    with_sites(2, 1_000, |cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        gateway.query(7, 20_000).await;
        assert_eq!(gateway.response().await, (7, Code::Ok, 2, 2, 0));
        gateway.refund(8).await;
        assert_eq!(gateway.response().await, (8, Code::Ok, 2, 2, 0));
        {
            let worker = sites[1].worker();
            let (waiter, gateway, wait_us) = worker.seen[0];
            assert_eq!((waiter.kind, gateway), (kind::QUERY, 1));
            assert!((1..=20_000_000).contains(&wait_us));
        }
        assert!(sites[0].worker().seen.is_empty());
        // A request sent to the leader gets a response without a hint.
        let mut other = Gateway::connect(&cluster, &sites[1]).await;
        other.query(9, 0).await;
        assert_eq!(other.response().await, (9, Code::Ok, 0, 2, 0));
        idle(&sites).await;
        let metrics = sites[0].net.metrics.peer(2).unwrap();
        assert!(metrics.forwarded.value() >= 2 && metrics.forwarded_here.value() == 0);
        assert!(sites[1].net.metrics.peer(1).unwrap().forwarded_here.value() >= 2);
    });
}

#[test]
fn a_callback_is_forwarded_to_the_leader() {
    with_sites(2, 1_000, |_cluster, sites, _gateway| async move {
        let operation = Operation::Charge;
        let charge = OperationId {
            shard: shard(),
            sequence: 7,
            operation,
            ordinal: 1,
            phase: crate::engine::input::Phase::Open,
        };
        let evidence = Evidence::Response {
            status: ChannelStatus::Success,
            detail: 0,
            charge_no: charge_number(&[7; 16], 1),
            amount: 1_234,
            currency: Currency::new(*b"CNY").unwrap(),
            channel_ref: ShortText::new(b"4200001").unwrap(),
            discount: crate::engine::input::Discount::new(34),
        };
        let send = |site: usize| sites[site].forward().forward_callback(charge, evidence.clone());
        send(0);
        let expected = (charge, format!("{evidence:?}"));
        sites.iter().for_each(|site| site.set_leader(2));
        for from in [0, 1] {
            send(from);
            let received = || sites[1].worker().callbacks.len() == from + 1;
            eventually_async("the leader hears it", received).await;
        }
        assert_eq!(sites[1].worker().callbacks, [expected.clone(), expected]);
        assert!(sites[0].worker().callbacks.is_empty(), "who does not lead has no use for it");
        idle(&sites).await;
    });
}

#[test]
fn gateways_are_notified_of_leaders() {
    with_sites(2, 1_000, |cluster, sites, gateway| async move {
        let mut control = gateway.control().await;
        sites[0].set_leader(2);
        assert_eq!(control.leader().await, (1, 2));
        // Without a leader there is nothing to announce.
        sites[0].cluster_view.publish_leader(shard(), 2, 0);
        sites[0].cluster_view.publish_leader(shard(), 3, 1);
        assert_eq!(control.leader().await, (3, 1));
        let late = Gateway::connect(&cluster, &sites[0]).await;
        assert_eq!(late.control().await.leader().await, (3, 1), "what is known, at once");
    });
}

#[test]
fn a_gateway_that_does_not_read_gets_the_newest_leader_later() {
    with_sites(2, 1_000, |cluster, sites, _| async move {
        let mut transport = quinn::TransportConfig::default();
        transport.stream_receive_window(64_u32.into());
        let slow = Gateway::connect_with(&cluster, &sites[0], transport).await;
        let mut control = slow.control().await;
        let mut prompt = Gateway::connect(&cluster, &sites[0]).await.control().await;
        for term in 1..=500 {
            let site = (term % 2) as u8 + 1;
            sites[0].cluster_view.publish_leader(shard(), term, site);
            assert_eq!(prompt.leader().await, (term, site), "nobody waits for the slow one");
        }
        let mut terms = Vec::new();
        while terms.last() != Some(&500) {
            terms.push(control.leader().await.0);
        }
        assert!(terms.is_sorted() && terms.len() < 100, "{terms:?}");
    });
}

/// A site's merchant data may be outdated, unless it leads the merchant's shard and has applied
/// everything committed before its term.
#[test]
fn only_the_leaders_rejection_of_a_merchant_is_final() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        let other = ShortText::new(b"gw-9").unwrap();
        let foreign = Merchant { gateways: vec![other], ..merchant() };
        sites[0].put_merchant(&foreign);
        let mut rejected = async |correlation| {
            gateway.query(correlation, 0).await;
            let (id, code, hint, ..) = gateway.response().await;
            assert_eq!(id, correlation);
            (code, hint)
        };
        assert_eq!(rejected(1).await, (Code::NotLeader, 0), "nobody leads");
        sites[0].set_leader(2);
        assert_eq!(rejected(2).await, (Code::NotLeader, 2));
        sites[0].cluster_view.publish_leader(shard(), 2, 1);
        assert_eq!(rejected(3).await, (Code::NotLeader, 0), "it has not heard of all merchants");
        // The worker hands over all merchants that were committed before its term.
        sites[0].sync_merchants(2);
        eventually_async("it has heard", || sites[0].net.merchants.is_authoritative(shard())).await;
        assert_eq!(rejected(4).await, (Code::GatewayNotAllowed, 0));
        // In another term, merchants that were committed in between are missing.
        sites[0].cluster_view.publish_leader(shard(), 4, 1);
        assert_eq!(rejected(5).await, (Code::NotLeader, 0));
        sites[0].put_merchant(&merchant());
        // Nor does the site execute a request until then.
        let seen = || sites[0].worker().seen.len();
        let before = seen();
        sites[0].extend_timeout();
        let (response, ()) = tokio::join!(rejected(6), async {
            sites[0].await_parked(1).await;
            assert_eq!(seen(), before);
            sites[0].sync_merchants(4);
        });
        assert_eq!(response, (Code::Ok, 0));
        assert!(sites[1].worker().seen.is_empty());
        idle(&sites).await;
    });
}

#[test]
fn many_requests_each_get_one_response() {
    with_sites(2, 10_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        for correlation in 0..900 {
            gateway.query(correlation, 0).await;
        }
        assert!(gateway.ok_responses(900).await.into_iter().eq(0..900));
        idle(&sites).await;
    });
}

#[test]
fn without_a_leader_a_request_waits_for_one() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        for leader in [1, 2] {
            sites.iter().for_each(|site| site.set_leader(0));
            gateway.query(u64::from(leader), 0).await;
            sites[0].await_parked(1).await;
            sites.iter().for_each(|site| site.set_leader(leader));
            let hint = if leader == 1 { 0 } else { leader };
            let expected = (u64::from(leader), Code::Ok, hint, i64::from(leader), 0);
            assert_eq!(gateway.response().await, expected);
        }
        idle(&sites).await;
    });
}

#[test]
fn a_request_without_a_leader_times_out() {
    with_sites(2, 1_000, |_cluster, mut sites, mut gateway| async move {
        gateway.query(1, 30).await;
        let (_, code, hint, _, retry_ms) = gateway.response().await;
        assert_eq!((code, hint), (Code::NoLeader, 0));
        assert!(retry_ms > 0);
        // An unreachable leader may be reachable from elsewhere.
        sites[0].set_leader(2);
        sites[1].die().await;
        let cluster_view = Arc::clone(&sites[0].cluster_view);
        eventually_async("the link is lost", || !cluster_view.route(2).unwrap().is_up()).await;
        gateway.query(2, 30).await;
        let (_, code, hint, _, retry_ms) = gateway.response().await;
        assert_eq!((code, hint), (Code::NotLeader, 2));
        assert!(retry_ms > 0);
        idle(&sites[..1]).await;
    });
}

#[test]
fn a_request_that_the_local_worker_rejects_goes_to_the_new_leader() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(1));
        sites[0].worker().mode = Mode::Reject;
        gateway.refund(3).await;
        sites[0].await_requests(1).await;
        sites.iter().for_each(|site| site.set_leader(2));
        assert_eq!(gateway.response().await, (3, Code::Ok, 2, 2, 0));
        idle(&sites).await;
    });
}

#[test]
fn requests_move_from_a_silent_leader_to_the_next() {
    with_sites(3, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(4, 0).await;
        sites[1].await_requests(1).await;
        sites.iter().for_each(|site| site.set_leader(3));
        assert_eq!(gateway.response().await, (4, Code::Ok, 3, 3, 0));
        // The old leader's late response finds no request.
        sites[1].worker().mode = Mode::Respond;
        idle(&sites).await;
        gateway.query(5, 0).await;
        assert_eq!(gateway.response().await, (5, Code::Ok, 3, 3, 0));
    });
}

#[test]
fn requests_at_a_disconnected_site_go_to_the_new_leader() {
    with_sites(2, 1_000, |_cluster, mut sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(6, 0).await;
        sites[1].await_requests(1).await;
        sites[1].die().await;
        sites[0].await_parked(1).await;
        sites[0].set_leader(1);
        assert_eq!(gateway.response().await, (6, Code::Ok, 0, 1, 0));
        idle(&sites[..1]).await;
    });
}

/// A rejection would mean "nothing was charged", while the dead site may have charged.
#[test]
fn a_request_that_may_have_executed_is_not_rejected_by_the_next_leader() {
    with_sites(2, 1_000, |_cluster, mut sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[0].extend_timeout();
        sites[1].worker().mode = Mode::Hold;
        let signs = sites[0].with_key(1);
        sites.iter().for_each(|site| site.put_merchant(&signs));
        gateway.pay(6, 1, 30_000).await;
        sites[1].await_requests(1).await;
        sites[1].die().await;
        sites[0].await_parked(1).await;
        // The request is offered to the new leader again.
        sites[0].worker().mode = Mode::Shed;
        sites[0].set_leader(1);
        sites[0].await_requests(1).await;
        sites[0].worker().mode = Mode::Respond;
        assert_eq!(gateway.response().await, (6, Code::Ok, 0, 1, 0));
        // A request that no site had before is rejected at once.
        sites[0].worker().mode = Mode::Shed;
        gateway.pay(7, 1, 30_000).await;
        assert_eq!(gateway.response().await.1, Code::Overloaded);
        idle(&sites[..1]).await;
    });
}

#[test]
fn a_resent_request_that_no_leader_accepts_ends_as_unknown() {
    with_sites(3, 1_000, |_cluster, sites, mut gateway| async move {
        for (term, next) in [(1, 1), (2, 3)] {
            sites.iter().for_each(|site| site.set_leader_in(2, term));
            sites[1].worker().mode = Mode::Hold;
            let before = sites[1].worker().seen.len();
            gateway.refund(term).await;
            sites[1].await_requests(before + 1).await;
            let new = &sites[usize::from(next) - 1];
            new.worker().mode = Mode::Shed;
            sites.iter().for_each(|site| site.set_leader_in(next, term));
            let (id, code, hint, _, retry_ms) = gateway.response().await;
            assert_eq!(id, term);
            let expected = if next == 1 { (Code::NoLeader, 0) } else { (Code::NotLeader, 3) };
            assert_eq!((code, hint), expected);
            assert!(retry_ms > 0 && !new.worker().seen.is_empty());
            sites[1].worker().mode = Mode::Respond;
            idle(&sites).await;
        }
    });
}

#[test]
fn a_rejection_is_passed_on_because_the_copy_at_the_old_leader_is_fenced() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        let merchant = sites[0].with_key(1);
        sites.iter().for_each(|site| site.put_merchant(&merchant));
        sites.iter().for_each(|site| site.set_leader_in(2, 5));
        (sites[0].worker().mode, sites[1].worker().mode) = (Mode::Suspended, Mode::Hold);
        gateway.pay(1, 1, 30_000).await;
        sites[1].await_requests(1).await;
        assert_eq!(sites[1].worker().term, 5);
        sites[0].set_leader_in(1, 6);
        assert_eq!(gateway.response().await.1, Code::MerchantNotActive);
    });
}

#[test]
fn responses_for_a_site_that_does_not_read_them_are_bounded() {
    with_sites(2, 1_000, |_cluster, sites, _gateway| async move {
        let (forward, mut packet) = (sites[1].forward(), Vec::new());
        raw(kind::PAY, b"no").encode(&mut packet);
        let (packet, responses) = (Bytes::from(packet), &forward.site(1).unwrap().responses);
        for _ in 0..2 * leader::BACKLOG_MAX {
            forward.on_requests(1, 1, &packet);
            // This is all that a flush does while the connection is blocked.
            responses.borrow_mut().seal();
        }
        assert_eq!(responses.borrow().sealed.len(), leader::BACKLOG_MAX);
        assert!(forward.flush());
        forward.on_requests(1, 1, &packet);
        assert!(!responses.borrow().open.is_empty(), "requests are served again");
    });
}

/// The requests exceed one batch, and reach the limit on outstanding ones.
#[test]
fn the_new_leaders_worker_gets_all_waiting_requests() {
    const MANY: u64 = 5_000;
    with_sites(2, MANY as usize, |_cluster, sites, mut gateway| async move {
        sites[0].extend_timeout();
        for leader in [1, 2] {
            sites.iter().for_each(|site| site.set_leader(0));
            gateway.queries(0..MANY, 60_000).await;
            sites[0].await_parked(MANY as usize).await;
            sites.iter().for_each(|site| site.set_leader(leader));
            assert!(gateway.ok_responses(MANY).await.into_iter().eq(0..MANY));
            idle(&sites).await;
        }
    });
}

/// The leader has a new record of the merchant, and the forwarding site does not yet. The leader
/// rejects a request that the old record authorised.
#[test]
fn a_revoked_key_does_not_work_through_a_lagging_site() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        let (old, new) = (sites[0].with_key(1), sites[0].with_key(2));
        sites[0].put_merchant(&old);
        sites[1].put_merchant(&new);
        gateway.pay(1, 1, 100).await;
        let (_, code, hint, _, retry_ms) = gateway.response().await;
        assert_eq!((code, hint), (Code::NotLeader, 2));
        assert!(retry_ms > 0);
        // The key may also be revoked while the request waits for a leader.
        sites[0].extend_timeout();
        for leader in [2, 1] {
            sites.iter().for_each(|site| site.set_leader(0));
            sites[0].put_merchant(&old);
            gateway.pay(2, 1, 30_000).await;
            sites[0].await_parked(1).await;
            sites[0].put_merchant(&new);
            sites.iter().for_each(|site| site.set_leader(leader));
            let (_, code, hint, ..) = gateway.response().await;
            let elsewhere = leader != 1;
            let expected = if elsewhere { Code::NotLeader } else { Code::NoLeader };
            assert_eq!((code, hint), (expected, if elsewhere { 2 } else { 0 }));
        }
        idle(&sites).await;
        assert!(sites.iter().all(|site| site.worker().seen.is_empty()));
        // A retry is checked against the new record.
        gateway.pay(3, 1, 100).await;
        assert_eq!(gateway.response().await.1, Code::UnknownKey);
        idle(&sites).await;
    });
}

/// Different tasks read old and new connections, so packets of a replaced one may arrive after the
/// first ones of the new one.
#[test]
fn late_packets_of_an_older_connection_are_ignored() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(1, 0).await;
        gateway.query(2, 0).await;
        sites[1].await_requests(2).await;
        let link = sites[1].forward().site(1).unwrap().link.get();
        let late = |link: u32| {
            let mut packet = Vec::new();
            raw(kind::QUERY, b"").encode(&mut packet);
            let arrival = Arrival::Forwards { from: 1, link, packet: packet.into() };
            assert!(sites[1].peer_inbox.push(arrival).is_ok());
            assert!(sites[1].peer_inbox.push(Arrival::Closed { from: 1, link }).is_ok());
        };
        late(link.wrapping_sub(1));
        late(link.wrapping_sub(1 << 30));
        gateway.query(3, 0).await;
        sites[1].await_requests(3).await;
        sites[1].worker().mode = Mode::Respond;
        assert_eq!(gateway.ok_responses(3).await, [1, 2, 3]);
        idle(&sites).await;
        assert_eq!(sites[1].worker().seen.len(), 3);
    });
}

#[test]
fn the_requests_of_a_dead_site_are_dropped() {
    with_sites(2, 1_000, |_cluster, mut sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(6, 0).await;
        sites[1].await_requests(1).await;
        assert_eq!(sites[1].net.load.outstanding.get(), 1);
        let waiter = sites[1].worker().kept[0];
        sites[0].die().await;
        idle(&sites[1..]).await;
        let notified = || sites[1].worker().closed.contains(&waiter.connection);
        eventually_async("the engines are told", notified).await;
        // The response comes too late and is dropped.
        sites[1].worker().mode = Mode::Respond;
        let responded = || sites[1].worker().kept.is_empty();
        eventually_async("it gets a response", responded).await;
        assert!(sites[1].is_idle());
    });
}

#[test]
fn a_gateway_that_is_gone_leaves_nothing_behind() {
    with_sites(2, 1_000, |cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(6, 0).await;
        sites[1].await_requests(1).await;
        drop(gateway);
        idle(&sites[..1]).await;
        // The late response finds no request.
        sites[1].worker().mode = Mode::Respond;
        idle(&sites).await;
        let mut next = Gateway::connect(&cluster, &sites[0]).await;
        next.query(1, 0).await;
        assert_eq!(next.response().await, (1, Code::Ok, 2, 2, 0));
    });
}

#[test]
fn no_request_makes_a_second_hop() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        // Each site believes that the other leads.
        sites[0].set_leader(2);
        sites[1].set_leader(1);
        gateway.query(1, 100).await;
        let (_, code, hint, ..) = gateway.response().await;
        assert_eq!((code, hint), (Code::NotLeader, 2));
        idle(&sites).await;
        assert!(sites.iter().all(|site| site.worker().seen.is_empty()));
        assert_eq!(sites[1].net.metrics.peer(1).unwrap().forwarded.value(), 0);
        // Rejected requests pause before a retry, unless a stalled machine has lost the connection.
        let sent = sites[0].net.metrics.peer(2).unwrap().forwarded.value();
        assert!(sent <= 6 || sites[0].cluster_view.route(2).unwrap().losses() > 0, "{sent}");
    });
}

#[test]
fn a_stopping_leader_takes_no_more_and_finishes_what_it_has() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.query(1, 0).await;
        sites[1].await_requests(1).await;
        sites[1].net.load.draining.set(true);
        gateway.query(2, 0).await;
        let rejected = || sites[1].net.metrics.peer(1).unwrap().forwarded_here.value() >= 2;
        eventually_async("the second is rejected", rejected).await;
        assert!(sites[1].net.load.outstanding.get() >= 1, "the first is waited for");
        sites[1].worker().mode = Mode::Respond;
        assert_eq!(gateway.response().await, (1, Code::Ok, 2, 2, 0));
        sites.iter().for_each(|site| site.set_leader(1));
        assert_eq!(gateway.response().await, (2, Code::Ok, 0, 1, 0));
        idle(&sites).await;
    });
}

#[test]
fn pending_requests_are_bounded_at_both_ends() {
    with_sites(2, 3, |cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        for correlation in 1..=3 {
            gateway.query(correlation, 0).await;
        }
        sites[1].await_requests(3).await;
        let overloaded = |response: (u64, Code, u8, i64, u32)| {
            assert_eq!((response.0, response.1), (4, Code::Overloaded));
            assert!(response.4 > 0, "it says when to come back");
        };
        // The forwarding site's bound, and the leader's for its own gateways.
        gateway.query(4, 0).await;
        overloaded(gateway.response().await);
        let mut other = Gateway::connect(&cluster, &sites[1]).await;
        other.query(4, 0).await;
        overloaded(other.response().await);
        // The leader's bound for forwarded ones.
        sites[1].worker().mode = Mode::Respond;
        for _ in 1..=3 {
            assert_eq!(gateway.response().await.1, Code::Ok);
        }
        idle(&sites).await;
        sites[1].net.load.outstanding.set(3);
        gateway.query(4, 0).await;
        let response = gateway.response().await;
        assert_eq!(response.2, 2);
        overloaded(response);
        sites[1].net.load.outstanding.set(0);
    });
}

#[test]
fn packets_that_cannot_be_read_are_counted_and_harm_nobody() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        let route = sites[0].cluster_view.route(2).unwrap();
        route.offer_forwards(vec![0xff; 40]).unwrap();
        let metrics = sites[1].net.metrics.peer(1).unwrap();
        eventually_async("it is counted", || metrics.malformed.value() == 1).await;
        sites[1].cluster_view.route(1).unwrap().offer_responses(vec![0xff; 40]).unwrap();
        let metrics = sites[0].net.metrics.peer(2).unwrap();
        eventually_async("it is counted", || metrics.malformed.value() == 1).await;
        // A request of an unknown kind, or with an invalid body, is rejected.
        for (kind, body) in [(kind::SUBSCRIBE, &b""[..]), (kind::PAY, &b"no"[..])] {
            let mut packet = Vec::new();
            raw(kind, body).encode(&mut packet);
            route.offer_forwards(packet).unwrap();
        }
        let metrics = sites[1].net.metrics.peer(1).unwrap();
        eventually_async("they arrive", || metrics.forwarded_here.value() == 2).await;
        gateway.query(1, 0).await;
        assert_eq!(gateway.response().await, (1, Code::Ok, 2, 2, 0));
        let only_queries = sites[1].worker().seen.iter().all(|(w, ..)| w.kind == kind::QUERY);
        assert!(only_queries);
        idle(&sites).await;
    });
}

#[test]
fn each_request_gets_one_response_while_leaders_move_and_links_die() {
    const ROUNDS: u64 = 40;
    const PER_ROUND: u64 = 20;
    with_sites(3, 10_000, |cluster, mut sites, mut gateway| async move {
        sites.iter().for_each(|site| site.worker().mode = Mode::Honest);
        let mut responses = vec![0; (ROUNDS * PER_ROUND) as usize];
        for round in 0..ROUNDS {
            for correlation in round * PER_ROUND..(round + 1) * PER_ROUND {
                gateway.query(correlation, 0).await;
            }
            // The sites learn of a new leader one after the other, in turns.
            let leader = (round * 7 % 3) as u8 + 1;
            for offset in 0..3 {
                sites[(round + offset) as usize % 3].set_leader(leader);
                tokio::task::yield_now().await;
            }
            let victim = 1 + (round / 10) as usize % 2;
            match round % 10 {
                4 => sites[victim].die().await,
                6 => sites[victim].revive(&cluster),
                _ => {}
            }
            for _ in 0..PER_ROUND / 2 {
                let (correlation, code, ..) = gateway.response().await;
                assert!(matches!(code, Code::Ok | Code::NotLeader | Code::NoLeader), "{code:?}");
                responses[correlation as usize] += 1;
            }
        }
        sites.iter().for_each(|site| site.set_leader(1));
        for _ in 0..ROUNDS * PER_ROUND / 2 {
            let (correlation, ..) = gateway.response().await;
            responses[correlation as usize] += 1;
        }
        assert!(responses.iter().all(|times| *times == 1), "{responses:?}");
        idle(&sites).await;
        // No duplicate response is in flight: the next frame is for the next request.
        gateway.query(u64::MAX, 0).await;
        assert_eq!(gateway.response().await.0, u64::MAX);
    });
}

/// The leader's network thread learns of a new connection after the peer thread, so responses for
/// the old one may travel on it.
#[test]
fn a_response_for_a_previous_process_matches_no_new_request() {
    with_sites(2, 1_000, |cluster, mut sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.refund(1).await;
        sites[1].await_requests(1).await;
        let old = sites[1].worker().kept[0];
        sites[0].die().await;
        sites[0] = Site::start(&cluster, 1, 1_000);
        sites[0].set_leader(2);
        sites[0].extend_timeout();
        let mut gateway = Gateway::connect(&cluster, &sites[0]).await;
        let linked = || sites[0].cluster_view.route(2).unwrap().is_up();
        eventually_async("the link comes up", linked).await;
        gateway.refund(2).await;
        sites[1].await_requests(2).await;
        let mut packet = Vec::new();
        put_response(old, Code::NotPaid, &mut packet);
        sites[1].cluster_view.route(1).unwrap().offer_responses(packet).unwrap();
        sites[1].worker().mode = Mode::Respond;
        assert_eq!(gateway.response().await, (2, Code::Ok, 2, 2, 0));
    });
}

/// A later version may respond with a code that this one does not know.
#[test]
fn an_unreadable_response_does_not_affect_the_others() {
    with_sites(2, 1_000, |_cluster, sites, mut gateway| async move {
        sites.iter().for_each(|site| site.set_leader(2));
        sites[1].worker().mode = Mode::Hold;
        gateway.queries(1..=2, 0).await;
        sites[1].await_requests(2).await;
        let kept = sites[1].worker().kept.clone();
        let mut packet = Vec::new();
        let start = Response::begin(kept[0].correlation, kind::QUERY | kind::REPLY, &mut packet);
        packet.extend_from_slice(&[0xff; 4]);
        Response::end(start, &mut packet);
        put_response(kept[1], Code::OrderNotFound, &mut packet);
        sites[0].forward().on_responses(2, &packet.into());
        assert_eq!(sites[0].net.metrics.peer(2).unwrap().malformed.value(), 1);
        assert_eq!(
            sites[0].forward().site(2).unwrap().in_flight.get(),
            1,
            "the second has its response"
        );
    });
}
