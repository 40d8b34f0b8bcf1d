//! A provider that is slow to accept connections.

use super::addresses::{is_paid, two_mocks};
use super::*;
use crate::engine::input::Obstacle;
use crate::serve::testing::eventually_async;

#[tokio::test]
async fn requests_share_a_warm_connection_while_new_ones_hang() {
    let mock = start_mock().await;
    let mut world = World::new(&mock, vec![mock.access.clone()], 64).await;
    assert!(is_paid(&mut world).await);
    let _closed = mock.gate.lock().await;
    let before = mock.connections.load(Ordering::Relaxed);
    for _ in 0..3 {
        (0..10).for_each(|_| world.send(Operation::Charge, RESPONDS));
        for _ in 0..10 {
            assert!(matches!(world.evidence().await.1, Evidence::Response { .. }));
        }
    }
    assert!(mock.connections.load(Ordering::Relaxed) < before + 10, "attempts are shared too");
}

#[tokio::test]
async fn time_in_our_queues_counts_against_neither_address_nor_channel() {
    let Some(machine) = Machine::isolate() else { return };
    let mock = start_mock().await;
    let mut world = World::new(&mock, vec![mock.access.clone()], 64).await;
    let closed = mock.gate.lock().await;
    let send = request(Priority::Normal, Operation::Charge, RESPONDS, "m");
    machine.suspend_for_an_hour();
    (0..10)
        .for_each(|_| assert!(world.link.send(&send, SendBy::after(Duration::from_millis(400)))));
    let mut unsent = 0;
    while unsent < 10 {
        match world.events.recv().await.unwrap() {
            LinkEvent::Evidence(_, Evidence::NotSentYet(Obstacle::Busy)) => unsent += 1,
            LinkEvent::Capacity(_) => {}
            _ => panic!("the provider is blamed"),
        }
    }
    drop(closed);
    assert!(world.link.send(&send, SendBy::after(Duration::from_secs(60))));
    assert!(matches!(world.evidence().await.1, Evidence::Response { .. }));
    world.state.contact.set_idle_interval(600_000_000);
    let later_us = crate::clock::mono_us() + 60_000_000;
    assert!(!world.state.contact.watch(later_us), "leader placement sees a timely response");
}

#[tokio::test]
async fn an_address_that_accepts_nothing_is_left_although_requests_queue() {
    let (first, _second, mut world) = two_mocks(8).await;
    let _closed = first.gate.lock().await;
    while world.state.on_standby.value() == 0 {
        let send = request(Priority::Normal, Operation::Charge, RESPONDS, "m");
        tokio::time::sleep(Duration::from_millis(200)).await;
        (0..6).for_each(|_| assert!(world.link.send(&send, SendBy::after(Duration::from_secs(1)))));
        for _ in 0..6 {
            world.evidence().await;
        }
    }
}

#[tokio::test]
async fn an_address_switch_keeps_usable_connections() {
    let (first, second, mut world) = two_mocks(8).await;
    // A connection expires if the machine stalls.
    let started = std::time::Instant::now();
    first.status.store(500, Ordering::Relaxed);
    while !is_paid(&mut world).await {}
    first.status.store(0, Ordering::Relaxed);
    eventually_async("the link returns", || world.state.on_standby.value() == 0).await;
    let opened = || [&first, &second].map(|it| it.connections.load(Ordering::Relaxed));
    let before = opened();
    assert!(is_paid(&mut world).await);
    assert!(opened() == before || started.elapsed() >= super::super::connection::IDLE);
}

#[tokio::test]
async fn an_orphaned_attempt_fails_no_later_request() {
    let mock = start_mock().await;
    let mut world = World::new(&mock, vec![mock.access.clone()], 8).await;
    let closed = mock.gate.lock().await;
    let send = request(Priority::Normal, Operation::Charge, RESPONDS, "m");
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(world.link.send(&send, SendBy::after(Duration::from_millis(300))));
    world.evidence().await;
    world.send(Operation::Charge, RESPONDS);
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(closed);
    assert!(matches!(world.evidence().await.1, Evidence::Response { .. }));
}

#[tokio::test]
async fn an_unwritable_request_closes_no_connection() {
    let mock = start_mock().await;
    let mut world = World::new(&mock, vec![mock.access.clone()], 8).await;
    let started = std::time::Instant::now();
    assert!(is_paid(&mut world).await);
    let before = mock.connections.load(Ordering::Relaxed);
    world.send(Operation::Charge, UNWRITABLE);
    world.evidence().await;
    assert!(is_paid(&mut world).await);
    let may_have_expired = started.elapsed() >= super::super::connection::IDLE;
    assert!(mock.connections.load(Ordering::Relaxed) == before || may_have_expired);
}
