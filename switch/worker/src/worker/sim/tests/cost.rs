//! Bounds on packets, wake-ups and writes, which are most of a quiet cluster's CPU time. To share
//! them, all sites propose wallet payments' records at one *common tick*. A "sale" is a payment.

use super::degraded::{SPREAD, steady};
use crate::channel::{Product, alipay, iso8583, products};
use crate::worker::sim::cluster::{Cluster, Cost};
use crate::worker::sim::faults::Fault;
use crate::worker::sim::setup::{MS, SECOND, Shape};

fn with(product: &Product) -> Shape {
    Shape { product: products().position(|it| it == product), ..steady().varied() }
}

fn start(shape: Shape) -> Cluster {
    let mut cluster = Cluster::new(1, shape, false);
    cluster.warm_up();
    assert_eq!(cluster.leaders_after(0), SPREAD);
    cluster
}

fn assert_within(cost: Cost, bounds: [u64; 4]) {
    println!("{cost:?}");
    let counts = [cost.packets, cost.turns, cost.wake_ups, cost.writes];
    assert!(counts.iter().zip(bounds).all(|(count, bound)| *count <= bound), "over {bounds:?}");
}

#[test]
fn an_idle_cluster_sends_little_more_than_its_heartbeats() {
    assert_within(start(steady()).cost_of_second(0), [550, 920, 920, 0]);
}

#[test]
fn ninety_wallet_sales_share_their_packets_and_writes() {
    assert_within(start(with(&alipay::BARCODE)).cost_of_second(90), [1_100, 2_700, 2_400, 280]);
}

#[test]
fn only_wallets_wait_for_the_common_tick_and_never_for_a_distant_heartbeat() {
    let longest_us = |shape| {
        let mut cluster = start(shape);
        (0..10).map(|_| cluster.delay_of_sale_us()).max().unwrap()
    };
    assert_eq!([steady(), with(&iso8583::PURCHASE)].map(longest_us), [0, 0]);
    for shape in [with(&alipay::BARCODE), with(&alipay::BARCODE).apart(40 * MS)] {
        let waited_us = longest_us(shape);
        assert!((MS..=30 * MS).contains(&waited_us), "{waited_us}");
    }
}

/// Unlike QUIC, the simulated network never retransmits, and delays three times as many packets.
#[test]
fn leases_outlast_packet_loss() {
    for (shape, loss) in
        [(steady(), 5), (steady().apart(4 * MS), 2), (steady().with_mixed_timeouts(), 2)]
    {
        let mut cluster = start(shape);
        cluster.inject(Fault::Storm { loss, for_us: 15 * SECOND });
        let lapses: u64 = (0..5).map(|_| cluster.cost_of_second(0).without_lease).sum();
        assert_eq!(lapses, 0, "{shape:?}");
    }
}
