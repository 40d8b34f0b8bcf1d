//! When a request that waits for a provider is also sent to another site.

use super::*;
use protocol::message::LongPoll;
use tokio::time::{sleep, timeout};

/// A wait that outlasts every test.
const WAIT_MS: u32 = 60_000;

async fn eager_client(cluster: &Cluster, config: ClientConfig) -> Client {
    cluster.client_with(ClientConfig { resend_after: SHORT / 10, ..config }).await
}

fn received(cluster: &Cluster) -> usize {
    cluster.sites.iter().map(|site| site.requests().len()).sum()
}

/// Two sites. The first request that either receives gets no response.
fn ignoring_the_first_request() -> Cluster {
    let seen = Arc::new(AtomicBool::new(false));
    let script = move |_| if seen.swap(true, Ordering::AcqRel) { Act::Done } else { Act::Silent };
    Cluster::start(vec![Box::new(script.clone()), Box::new(script)])
}

/// Pays, applies `fault` to the index of the site that holds the request, and expects the other
/// site's response before the request's wait ends.
async fn fails_over(cluster: &Cluster, client: &Client, fault: impl FnOnce(usize)) {
    let (pay, signer) = (Pay { wait_ms: WAIT_MS, ..pay() }, signer());
    let fault = async {
        until(|| received(cluster) > 0).await;
        let first = usize::from(cluster.sites[0].requests().is_empty());
        fault(first);
        [2, 1][first]
    };
    let paying = timeout(TIMEOUT / 4, client.pay(&pay, &signer, TIMEOUT));
    let (reply, other) = tokio::join!(paying, fault);
    assert_eq!(reply, Ok(Ok(paid(other))));
}

#[tokio::test]
async fn a_slow_provider_causes_no_copies() {
    let cluster = Cluster::start(vec![always(Act::Hold), always(Act::Hold)]);
    let client = eager_client(&cluster, cluster.config()).await;
    let (pay, signer) = (Pay { wait_ms: WAIT_MS, ..pay() }, signer());
    let refund = Refund { wait_ms: WAIT_MS, ..refund() };
    let order = OrderRequest { wait_ms: WAIT_MS, ..order(by_no()) };
    let provider = async {
        until(|| received(&cluster) >= 4).await;
        sleep(SHORT * 4).await;
        cluster.sites.iter().for_each(|site| site.release.notify_waiters());
    };
    let (paid, refunded, closed, queried, ()) = tokio::join!(
        client.pay(&pay, &signer, TIMEOUT),
        client.refund(&refund, &signer, TIMEOUT),
        client.close(&order, &signer, TIMEOUT),
        client.long_poll(&order, LongPoll { hold_ms: WAIT_MS, known_state: 0 }, &signer),
        provider,
    );
    assert!(paid.is_ok() && refunded.is_ok() && closed.is_ok() && queried.is_ok());
    assert_eq!(received(&cluster), 4);
}

#[tokio::test]
async fn a_silent_connection_ends_the_wait() {
    let cluster = ignoring_the_first_request();
    let mut config = cluster.config();
    let cuts = [relay(&mut config.sites[0]).await, relay(&mut config.sites[1]).await];
    let client = eager_client(&cluster, config).await;
    fails_over(&cluster, &client, |first| cuts[first].store(true, Ordering::Release)).await;
}

#[tokio::test]
async fn a_new_leader_ends_the_wait_at_a_forwarding_site() {
    let cluster = ignoring_the_first_request();
    let client = eager_client(&cluster, cluster.config()).await;
    let elect_other = |first: usize| cluster.sites[1 - first].announce_leader([2, 1][first], 5);
    fails_over(&cluster, &client, elect_other).await;
}

#[tokio::test]
async fn a_wait_beyond_the_deadline_leaves_time_for_a_copy() {
    let cluster = ignoring_the_first_request();
    let client = eager_client(&cluster, cluster.config()).await;
    let pay = Pay { wait_ms: WAIT_MS, ..pay() };
    let reply = client.pay(&pay, &signer(), Duration::from_secs(4)).await;
    assert_eq!(reply.map(|reply| reply.code), Ok(Code::Ok));
}
