//! Sites that reach only a part of the network.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use loadgen_cluster::Setup;
use protocol::code::OrderState;
use tests::cluster::Cluster;
use tests::gateway::signed_pay;
use tests::{Deployment, Process, wait_until};

use crate::cluster::{MERCHANTS, one_of_each_shard, same_pay, wait_for_balanced_leaders};

/// Offsets from the deployment's first port.
const WIRE: u16 = 60;
const CONTROL: u16 = 91;

pub(crate) fn local(deployment: &Deployment, offset: u16) -> String {
    deployment.local(offset)
}

/// Routes each site's traffic to an address through `loadgen wan`: from, to, address.
pub(crate) fn wire(deployment: &Deployment, links: &[(u8, u8, &str)]) -> Process {
    let mut args = vec!["wan".to_owned(), format!("--control={}", local(deployment, CONTROL))];
    for (offset, (from, to, target)) in (WIRE..).zip(links) {
        let listen = local(deployment, offset);
        deployment.edit_site(*from, target, &listen);
        args.push(format!("--link={from}>{to}={listen}={target}"));
    }
    deployment.loadgen_ready("wan.out", &args.iter().map(String::as_str).collect::<Vec<_>>())
}

pub(crate) fn control(cluster: &Cluster, line: &str) {
    control_at(&local(&cluster.deployment, CONTROL), line);
}

pub(crate) fn control_at(address: &str, line: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    writeln!(stream, "{line}").unwrap();
    let response = BufReader::new(stream).lines().next().unwrap().unwrap();
    assert!(response.starts_with("ok"), "{response}");
}

fn wait_for_status(cluster: &Cluster, site: u8, text: &str) {
    wait_until(text, || cluster.admin(site, &["status"]).contains(text));
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn a_witness_relays_between_two_sites_whose_link_is_cut() {
    let setup = Setup { founders: 3, witness: true, merchants: MERCHANTS, ..Setup::default() };
    let mut cluster = Cluster::of(setup).with_fast_failback();
    let [one, two] = [1, 11].map(|offset| local(&cluster.deployment, offset));
    let _wire = wire(&cluster.deployment, &[(1, 2, &two), (2, 1, &one)]);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    control(&cluster, "cut 1-2");
    wait_for_status(&cluster, 1, "no direct link to site 2 (link cut): site 3 relays");
    wait_for_status(&cluster, 3, "via site 3 (link cut)");
    for site in [1, 2] {
        cluster.wait_ready(site);
        wait_until("both sites lead", || cluster.leads(site) == [0, 6, 6, 0]);
    }
    for merchant in one_of_each_shard(&cluster) {
        let pay = signed_pay(&merchant, &same_pay(&merchant, "cut"), 1);
        wait_until("every merchant pays at site 1", || {
            let reply = crate::send_one(&cluster.deployment, &pay);
            reply.state == OrderState::Paid
        });
    }
    cluster.admin(1, &["drain", "2"]);
    wait_until("site 2 agrees", || cluster.leads(2) == [0, 12, 0, 0]);
    control(&cluster, "heal");
    wait_until("the link is direct", || !cluster.admin(1, &["status"]).contains("via site"));
    control(&cluster, "set 1>2 loss=10%");
    wait_for_status(&cluster, 3, "direct (packet loss)");
}

#[test]
#[ignore = "slow: .ci/run tests"]
fn an_idle_site_that_loses_a_wallet_gives_up_its_shards_until_it_is_back() {
    let mut cluster = Cluster::init(3, 1).with_fast_failback();
    let (wallet, channel) = crate::code_payments::add_barcode_channel(&cluster.deployment, "");
    // The others probe only when site 1 reports a loss.
    channel.set("idle_probe_ms", 3_600_000);
    cluster.deployment.site(1).set("channels[1].idle_probe_ms", 2_000);
    let _wire = wire(&cluster.deployment, &[(1, 9, wallet.url.trim_start_matches("https://"))]);
    // The other channel is down for all sites.
    cluster.start();
    let lacking = || cluster.status(2)["reach"][0]["unreachable_channels"].as_array().map(Vec::len);
    wait_until("site 1 reaches the wallet", || lacking() == Some(1));
    wait_for_balanced_leaders(&cluster, 2);
    control(&cluster, "cut 1-9");
    wait_until("the others lead", || lacking() == Some(2) && cluster.leads(2)[..2] == [0, 0]);
    control(&cluster, "heal");
    wait_for_balanced_leaders(&cluster, 2);
    wallet.process.kill();
    wait_until("site 3 notices an outage long before its next probe", || {
        cluster.status(3)["reach"][2]["unreachable_channels"][1].is_string()
    });
}
