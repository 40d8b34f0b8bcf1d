use super::*;
use crate::lookup::Target;
use std::sync::mpsc;
use std::task::{Context, Waker};
use tokio::task::JoinSet;

const LONG: Duration = Duration::from_secs(600);

/// A cache of one name, whose lookups block until the test responds.
pub(crate) struct FakeDns {
    names: DnsCache,
    address: Address,
    responses: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
}

impl FakeDns {
    pub(crate) fn new() -> Self {
        let (responses, queue) = mpsc::channel();
        let queue = Mutex::new(queue);
        let resolver = move |_: &str, _| queue.lock().unwrap().recv().map_err(io::Error::other)?;
        let address = Address::Name { name: "pay.test".into(), port: 7 };
        Self { names: DnsCache::new(Arc::new(resolver)), address, responses }
    }

    pub(crate) fn target(&self) -> Target {
        Target::with_cache(&self.names, self.address.clone())
    }

    fn name(&self) -> Arc<DnsEntry> {
        self.names.entry(&self.address)
    }

    /// Makes a lookup due, as if the last one had taken this long.
    pub(crate) fn expire(&self, duration: Duration) {
        self.name().update(|state| state.last = Some((Instant::now() - TTL, duration)));
    }

    /// Completes the pending lookup, or a new one. An empty `found` makes it fail.
    pub(crate) async fn respond(&self, found: &[SocketAddr]) {
        let name = self.name();
        let mut ended = name.state.subscribe();
        self.expire(Duration::ZERO);
        name.update(|state| name.start_if_due(state, Instant::now()));
        let result = Some(found.to_vec()).filter(|it| !it.is_empty());
        self.responses.send(result.ok_or_else(|| io::Error::other("SERVFAIL"))).unwrap();
        ended.changed().await.unwrap();
    }
}

fn host(host: u8) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, host], 7))
}

/// Polls once, and cancels the future.
fn poll_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        std::task::Poll::Ready(output) => Some(output),
        std::task::Poll::Pending => None,
    }
}

#[tokio::test]
async fn thousands_of_connections_share_one_lookup() {
    let (dns, mut tasks) = (FakeDns::new(), JoinSet::new());
    for mut target in (0..4_096).map(|_| dns.target()) {
        tasks.spawn(async move { target.next().await });
    }
    while dns.name().state.receiver_count() < 4_096 {
        tokio::task::yield_now().await;
    }
    // Besides the targets, only the cache, one lookup and this call hold the entry.
    assert_eq!(Arc::strong_count(&dns.name()), 4_096 + 3);
    dns.respond(&[host(1)]).await;
    assert_eq!(tasks.join_all().await, vec![Ok(host(1)); 4_096]);
}

#[tokio::test]
async fn a_new_connection_uses_the_last_result_while_dns_fails() {
    let dns = FakeDns::new();
    dns.respond(&[]).await;
    // This response is for a second lookup, in case the first result has expired.
    dns.responses.send(Err(io::Error::other("SERVFAIL"))).unwrap();
    assert_eq!(dns.target().next().await.unwrap_err(), "pay.test:7 cannot be resolved: SERVFAIL");

    let dns = FakeDns::new();
    dns.respond(&[host(1)]).await;
    dns.respond(&[]).await;
    dns.expire(Duration::ZERO);
    let mut target = dns.target();
    assert_eq!(poll_once(target.next_within(LONG)), Some(Ok(host(1))));
    assert!(target.to_string().ends_with("the latest DNS lookup failed: SERVFAIL"), "{target}");
    assert_eq!(dns.names.addresses(&dns.address).await.unwrap(), [host(1)]);
}

#[tokio::test]
async fn a_result_is_kept_after_its_callers_have_left() {
    let dns = FakeDns::new();
    assert_eq!(poll_once(dns.target().next()), None);
    dns.respond(&[host(1)]).await;

    dns.expire(LONG);
    let mut target = dns.target();
    assert_eq!(poll_once(target.next_within(LONG)), Some(Ok(host(1))), "DNS is known to be slow");
    target.mark_connected();
    dns.respond(&[host(2)]).await;
    assert_eq!(target.next().await, Ok(host(2)));
}

#[tokio::test]
async fn a_prompt_lookup_is_awaited_but_not_repeated_while_it_is_fresh() {
    let dns = FakeDns::new();
    dns.respond(&[host(1)]).await;
    dns.expire(Duration::from_millis(40));
    let mut target = dns.target();
    let (next, ()) = tokio::join!(target.next_within(LONG), async {
        dns.respond(&[host(2)]).await;
    });
    assert_eq!(next, Ok(host(2)));

    let name = dns.name();
    name.update(|state| {
        let (ended, _) = state.last.unwrap();
        name.start_if_due(state, ended + TTL / 2);
        assert!(state.pending.is_none());
        name.start_if_due(state, ended + TTL);
        state.last = Some((ended, Duration::ZERO));
        let waits = |after| state.wait_until(TTL, ended + TTL + after).is_some();
        assert_eq!([Duration::ZERO, TTL].map(waits), [true, false], "then it is hanging");
    });
}

#[tokio::test]
async fn an_address_that_failed_one_connection_is_avoided_by_the_others() {
    let dns = FakeDns::new();
    dns.respond(&[host(1), host(2)]).await;
    let mut first = dns.target();
    assert_eq!([first.next().await, first.next().await], [Ok(host(1)), Ok(host(2))]);
    assert_eq!(dns.target().next().await, Ok(host(2)));
    assert_eq!(first.next().await, Ok(host(1)), "both have failed");
    first.mark_connected();
    assert_eq!(dns.target().next().await, Ok(host(1)));
}

#[tokio::test]
async fn only_the_names_of_merchants_expire() {
    for of_merchants in [false, true] {
        let mut dns = FakeDns::new();
        dns.names.of_merchants = of_merchants;
        dns.respond(&[host(1)]).await;
        let is_kept = |dns: &FakeDns| {
            dns.names.entries.lock().unwrap().swept_at -= SWEEP_INTERVAL;
            !dns.name().state.borrow().found.is_empty()
        };
        assert!(is_kept(&dns));
        dns.name().update(|state| state.found_at -= MERCHANT_TTL);
        dns.respond(&[]).await;
        assert_eq!(is_kept(&dns), !of_merchants);
    }
}

#[test]
fn a_lookup_that_a_runtime_cancelled_is_started_again() {
    let dns = FakeDns::new();
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let stopped = runtime().handle().clone();
    let entered = stopped.enter();
    let name = dns.name();
    name.update(|state| name.start_if_due(state, Instant::now()));
    drop(entered);
    dns.responses.send(Ok(vec![host(1)])).unwrap();
    assert_eq!(runtime().block_on(dns.target().next()), Ok(host(1)));
}
