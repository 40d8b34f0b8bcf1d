//! Which sites a client connects to, and from where.

use super::site::{Act, Cluster, always, paid, until};
use super::{SHORT, TIMEOUT, pay, signer};
use protocol::client::{Client, ClientConfig, ForcedOut, LinkError};
use protocol::code::CloseCode;
use std::collections::HashSet;

#[tokio::test]
async fn every_attempt_and_every_reconnection_has_a_new_source_port() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let _client = cluster.client().await;
    let first = cluster.sites[0].callers();
    cluster.sites[0].cut();
    until(|| !cluster.sites[0].callers().is_empty()).await;
    assert_ne!(cluster.sites[0].callers(), first);

    let dead = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut config = ClientConfig { connect_timeout: SHORT, ..cluster.config() };
    config.sites[0].address = dead.local_addr().unwrap();
    let client = Client::open(config).unwrap();
    assert_eq!(client.failures(), [None]);
    let mut ports = HashSet::new();
    let retried = async {
        while ports.len() < 3 {
            ports.insert(dead.recv_from(&mut [0; 2_048]).await.unwrap().1.port());
        }
    };
    tokio::time::timeout(TIMEOUT, retried).await.unwrap();
    assert_eq!(client.failures(), [Some("the site does not respond (timed out)".to_owned())]);
}

#[tokio::test]
async fn a_failure_names_the_tls_error() {
    let cluster = Cluster::start(vec![always(Act::Done)]);
    let mut config = cluster.config();
    config.sites[0].server_name = "site-9.site.payswitch".to_owned();
    let client = Client::open(config).unwrap();
    until(|| client.failures()[0].is_some()).await;
    let failure = client.failures().remove(0).unwrap();
    assert!(failure.contains("not valid for name \"site-9.site.payswitch\""), "{failure}");
}

#[tokio::test]
async fn a_request_leaves_a_site_that_is_forced_out_and_no_client_returns() {
    let cluster = Cluster::start(vec![always(Act::Silent), always(Act::Done)]);
    let [old, survivor] = [&cluster.sites[0], &cluster.sites[1]];
    let (forced_out, mut only_old) = (ForcedOut::default(), cluster.config());
    only_old.sites.truncate(1);
    let open = |config| Client::open_sharing(config, forced_out.clone()).unwrap();
    let client = open(cluster.config());
    until(|| client.sites() == [Ok(1), Ok(2)]).await;
    // Its term is above the survivor's.
    old.announce_leader(1, 9);
    while old.requests().is_empty() {
        let _timed_out = client.pay(&pay(), &signer(), SHORT).await;
    }
    let other = open(only_old.clone());
    other.greeted(TIMEOUT).await.unwrap();

    let (pay, signer, before) = (pay(), signer(), old.requests().len());
    let remove = async {
        until(|| old.requests().len() > before).await;
        survivor.force_out(0b01);
    };
    let (reply, ()) = tokio::join!(client.pay(&pay, &signer, TIMEOUT), remove);
    assert_eq!(reply, Ok(paid(2)));
    until(|| old.was_closed_with(CloseCode::WrongSite)).await;
    for client in [other, open(only_old)] {
        until(|| client.sites() == [Err(LinkError::OtherCluster)]).await;
    }

    assert!(!forced_out.is_disputed_by(1));
    old.force_out(0b10);
    until(|| forced_out.is_disputed_by(1)).await;
    assert_eq!(client.pay(&pay, &signer, TIMEOUT).await, Ok(paid(2)));
    assert_eq!(old.requests().len(), before + 1);
}
