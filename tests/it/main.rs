//! System tests: real processes, real sockets, real files on loopback.
//!
//! `cargo test --test it` runs them all, and a plain `cargo test` those that `../smoke.rs` lists.

mod addresses;
mod alipay;
mod alipay_clients;
mod backup;
mod bad_input;
mod biller;
mod bills;
mod books;
mod browser;
mod callbacks;
mod capacity;
mod captures;
mod card_hosts;
mod cells;
mod certificates;
mod channels;
mod checkout;
mod checkpoint;
mod cities;
mod client;
mod clock_step;
mod cluster;
mod code_payments;
mod connect;
mod console_access;
mod containers;
mod damage;
mod deploy;
mod documents;
mod drift;
mod drill;
mod empty_volume;
mod events;
mod examine;
mod file_modes;
mod fixed;
mod full_disk;
mod gateways;
mod generator;
mod history;
mod http;
mod http_fields;
mod http_load;
mod http_monitoring;
mod http_rejections;
mod http_sites;
mod http_waits;
mod identity;
mod keys;
mod limits;
mod lists;
mod lookup;
mod members;
mod messages;
mod names;
mod namespace;
mod onboarding;
mod operators;
mod orders;
mod overload;
mod own_service;
mod page;
mod paths;
mod payments;
mod portal;
mod portal_refunds;
mod progress;
mod proposals;
mod proxy;
mod python;
mod qfpay;
mod reach;
mod ready;
mod released;
mod reload;
mod replacement;
mod report;
mod restart;
mod restore;
mod retention;
mod risk;
mod sandbox;
mod shop;
mod signals;
mod signing;
mod simulated_host;
mod site_health;
mod sm2;
mod snapshot;
mod staff;
mod stored_webhooks;
mod stores;
mod sustain;
mod texts;
mod trial;
mod tutorial;
mod unionpay;
mod watching;
mod webhook_reload;
mod webhooks;
mod wechatpay;
mod wiped;
mod write_error;

use protocol::message::OrderReply;
use tests::Deployment;
use tests::gateway::Gateway;

/// Runs a test's future on a runtime of its own.
fn run<T>(test: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(test)
}

/// Sends one order request over a new connection, and returns its response.
fn send_one(deployment: &Deployment, bytes: &[u8]) -> OrderReply {
    send_all(deployment, [bytes.to_vec()]).remove(0)
}

/// Sends requests one after the other, and returns their responses.
fn send_all(deployment: &Deployment, all: impl IntoIterator<Item = Vec<u8>>) -> Vec<OrderReply> {
    run(async {
        let mut gateway = Gateway::open(deployment).await;
        let mut replies = Vec::new();
        for bytes in all {
            replies.push(gateway.order(&bytes).await);
        }
        gateway.close().await;
        replies
    })
}

#[test]
fn requests_of_tests_do_not_use_up_a_gateways_connections() {
    let mut cluster = tests::cluster::Cluster::init(1, 1);
    cluster.start();
    for _ in 0..20 {
        send_all(&cluster.deployment, []);
    }
}
