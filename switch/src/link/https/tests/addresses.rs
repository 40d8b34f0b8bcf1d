//! Tests a provider with two addresses.

use super::*;
use crate::channel::keys::{ClientCertificate, SigningKey};
use crate::serve::testing::eventually_async;

/// Starts two mock addresses, and a link that trusts both.
pub(super) async fn two_mocks(connections: u16) -> (MockProvider, MockProvider, World) {
    let (mut first, second) = (start_mock().await, start_mock().await);
    first.ca.roots.extend(second.ca.roots.clone());
    let world =
        World::new(&first, vec![first.access.clone(), second.access.clone()], connections).await;
    (first, second, world)
}

pub(super) async fn is_paid(world: &mut World) -> bool {
    world.send(Operation::Charge, RESPONDS);
    matches!(world.evidence().await.1, Evidence::Response { status: ChannelStatus::Success, .. })
}

#[test]
fn no_charge_fails_if_the_first_address_accepts_no_connection() {
    run(async {
        // The first address has an untrusted certificate.
        let (mock, untrusted) = (start_mock().await, start_mock().await);
        let mut world = World::new(&mock, vec![untrusted.access, mock.access.clone()], 1).await;
        for _ in 0..10 {
            assert!(is_paid(&mut world).await);
        }
        assert_eq!(world.state.on_standby.value(), 1);
    });
}

#[test]
fn an_address_that_returns_502_is_avoided_until_a_probe_succeeds() {
    run(async {
        let (first, _second, mut world) = two_mocks(1).await;
        assert!(is_paid(&mut world).await);
        first.status.store(502, Ordering::Relaxed);
        for _ in 0..5 {
            assert!(!is_paid(&mut world).await, "what was written is not sent again");
        }
        let before = first.connections.load(Ordering::Relaxed);
        eventually_async("the first address is probed in vain", || {
            first.connections.load(Ordering::Relaxed) > before + 1
        })
        .await;
        assert!(is_paid(&mut world).await && world.state.on_standby.value() == 1);
        first.status.store(0, Ordering::Relaxed);
        eventually_async("the link returns", || world.state.on_standby.value() == 0).await;
        let before = first.connections.load(Ordering::Relaxed);
        assert!(is_paid(&mut world).await);
        assert_eq!(first.connections.load(Ordering::Relaxed), before + 1, "the kept one is left");
    });
}

#[test]
fn a_probe_that_hangs_for_a_long_timeout_does_not_stop_further_probes() {
    run(async {
        let mock = MockProvider { reply_timeout: Duration::from_secs(3_600), ..start_mock().await };
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        mock.status.store(502, Ordering::Relaxed);
        for _ in 0..5 {
            assert!(!is_paid(&mut world).await);
        }
        mock.status.store(2, Ordering::Relaxed);
        eventually_async("two probes arrive", || mock.status.load(Ordering::Relaxed) == 0).await;
    });
}

pub(super) fn client_certificate() -> ClientCertificate {
    let vectors = concat!(env!("CARGO_MANIFEST_DIR"), "/channel/src/wechatpay/vectors");
    let read = |name| std::fs::read(format!("{vectors}/wx_merchant_{name}.pem")).unwrap();
    ClientCertificate::new(&read("cert"), &SigningKey::from_pem(&read("key")).unwrap()).unwrap()
}

#[test]
fn failures_with_a_client_certificate_do_not_count_against_the_address() {
    run(async {
        let (first, _second, mut world) = two_mocks(1).await;
        let before = first.connections.load(Ordering::Relaxed);
        for behaviour in [[HANGS_UP; 12], [FAILS; 12], [RESPONDS; 12]].concat() {
            world.send(Operation::Reverse, CERTIFIED + behaviour);
            assert_eq!(matches!(world.evidence().await.1, Evidence::Lost), behaviour == HANGS_UP);
            assert_eq!(world.state.on_standby.value(), 0);
        }
        assert!(first.connections.load(Ordering::Relaxed) >= before + 36, "none is reused");
    });
}

#[test]
fn declines_with_http_status_500_do_not_count_against_the_address() {
    run(async {
        let (_first, second, mut world) = two_mocks(1).await;
        for _ in 0..6 {
            world.send(Operation::Charge, FAILS);
            world.evidence().await;
        }
        assert_eq!(second.connections.load(Ordering::Relaxed), 0);
    });
}

#[test]
fn a_start_does_not_wait_for_a_first_address_that_returns_502() {
    run(async {
        let (mut first, second) = (start_mock().await, start_mock().await);
        first.ca.roots.extend(second.ca.roots.clone());
        first.status.store(502, Ordering::Relaxed);
        let mut world = World::unconfirmed(&first, vec![first.access.clone(), second.access], 1);
        assert_eq!(world.verdicts().await.confirmed.len(), 1, "by the first probe");
    });
}

#[test]
fn a_watched_link_without_traffic_detects_an_outage_and_its_end() {
    run(async {
        let (first, second, world) = two_mocks(1).await;
        let is_silent = || world.state.contact.watch(crate::clock::mono_us());
        first.status.store(502, Ordering::Relaxed);
        eventually_async("probes find the stand-by", || {
            !is_silent() && world.state.on_standby.value() == 1
        })
        .await;
        second.status.store(502, Ordering::Relaxed);
        eventually_async("the provider is silent", is_silent).await;
        first.status.store(0, Ordering::Relaxed);
        eventually_async("it responds again", || !is_silent()).await;
    });
}

async fn health(world: &mut World) -> crate::engine::LinkHealth {
    loop {
        if let LinkEvent::Health(health) = world.events.recv().await.unwrap() {
            return health;
        }
    }
}

#[test]
fn a_provider_is_down_only_while_probes_fail_too() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        (0..10)
            .for_each(|at| world.send(Operation::Charge, if at < 3 { RESPONDS } else { HANGS_UP }));
        loop {
            match world.events.recv().await.unwrap() {
                LinkEvent::Reachable(true) => break,
                LinkEvent::Health(health) => panic!("{health:?}, although probes pass"),
                _ => {}
            }
        }
        mock.status.store(502, Ordering::Relaxed);
        (0..20).for_each(|_| world.send(Operation::Charge, RESPONDS));
        while !health(&mut world).await.is_down {}
        mock.status.store(0, Ordering::Relaxed);
        assert!(!health(&mut world).await.is_down);
    });
}
