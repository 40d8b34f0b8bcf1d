//! Tests which threads sign, and what happens to a request that expires meanwhile.

use super::super::connection::{Connection, Exchange};
use super::*;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// [`StubAdapter`] with fetched keys, which records every call that needs a key.
#[derive(Clone, Default)]
struct SpyAdapter {
    /// Each call's method and thread name.
    calls: Arc<Mutex<Vec<(&'static str, String)>>>,
    /// Blocks the signing of requests while it is set.
    is_stuck: Arc<AtomicBool>,
}

impl SpyAdapter {
    fn note(&self, method: &'static str) -> StubAdapter {
        let thread = std::thread::current().name().unwrap().to_owned();
        self.calls.lock().unwrap().push((method, thread));
        StubAdapter
    }

    fn count(&self, method: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|call| call.0 == method).count()
    }

    async fn link(&self, mock: &MockProvider, connections: u16) -> World {
        let access = vec![mock.access.clone()];
        let mut world = World::with(Box::new(self.clone()), mock, access, connections);
        while world.verdicts().await.confirmed.is_empty() {}
        world
    }
}

impl Adapter for SpyAdapter {
    fn with_accounts(&self, _: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        Box::new(self.clone())
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let request = self.note("request").request(call, now, nonce);
        while self.is_stuck.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(1));
        }
        request
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        message: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply {
        self.note("answer").response(call, message, now, nonce)
    }

    fn keys_request(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Option<HttpRequest> {
        self.note("keys_request").probe(account, now, nonce).ok()
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        None
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        _: &str,
        _: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        self.note("with_keys");
        Ok(Box::new(self.clone()))
    }

    fn probe(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        self.note("probe").probe(account, now, nonce)
    }

    fn check_probe(
        &self,
        account: &str,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        self.note("proves").check_probe(account, message, now)
    }

    fn callback(&self, message: &HttpMessage<'_>, now: HostTime) -> Result<Callback, Unverified> {
        self.note("notice").callback(message, now)
    }

    fn product(&self) -> &'static Product {
        StubAdapter.product()
    }

    fn accounts(&self) -> Vec<String> {
        StubAdapter.accounts()
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        StubAdapter.remark(response)
    }

    fn bills(&self) -> Option<&dyn crate::channel::bill::Downloads> {
        None
    }
}

#[tokio::test]
async fn nothing_is_signed_or_verified_on_the_thread_of_a_link() {
    let (mock, spy) = (start_mock().await, SpyAdapter::default());
    let mut world = spy.link(&mock, 8_192).await;
    for operation in [Operation::Charge, Operation::Query] {
        world.send(operation, RESPONDS);
        assert!(matches!(world.evidence().await, (RESPONDS, Evidence::Response { .. })));
    }
    assert_eq!(world.link.verify_callback(Vec::new(), GENUINE.into()).await, Some(Ok(genuine())));
    // An address that has failed is probed, too.
    (0..5).for_each(|_| world.send(Operation::Charge, HANGS_UP));
    while !matches!(world.events.recv().await.unwrap(), LinkEvent::Reachable(true)) {}

    let calls = spy.calls.lock().unwrap();
    assert!(calls.iter().all(|(_, thread)| thread.starts_with("sign-")), "{calls:?}");
    let methods: BTreeSet<_> = calls.iter().map(|call| call.0).collect();
    let all = ["request", "answer", "keys_request", "with_keys", "probe", "proves", "notice"];
    assert_eq!(methods, all.into());
}

#[tokio::test]
async fn a_request_that_expires_during_signing_is_reported_at_once_and_never_sent() {
    let (mock, spy) = (start_mock().await, SpyAdapter::default());
    let mut world = spy.link(&mock, 8).await;
    let before = mock.connections.load(Ordering::Relaxed);
    spy.is_stuck.store(true, Ordering::Relaxed);
    // Two requests are being signed concurrently, and a third waits for a thread.
    while spy.count("request") < 2 {
        (0..3).for_each(|_| {
            world.send_within(Operation::Charge, HANGS_UP, Duration::from_millis(200))
        });
        for _ in 0..3 {
            assert!(matches!(world.evidence().await, (HANGS_UP, Evidence::NotSentYet(_))));
        }
    }
    spy.is_stuck.store(false, Ordering::Relaxed);
    world.send(Operation::Charge, RESPONDS);
    assert!(matches!(world.evidence().await, (RESPONDS, Evidence::Response { .. })));
    assert_eq!(spy.count("request"), 3, "the third was never signed");
    assert_eq!(mock.connections.load(Ordering::Relaxed), before + 1);
}

#[tokio::test]
async fn a_request_that_expires_while_other_connections_run_is_not_written() {
    const HOLD: Duration = Duration::from_millis(50);
    let test = async {
        let (ours, mut theirs) = tokio::io::duplex(4_096);
        tokio::task::spawn_local(async { std::thread::sleep(HOLD) });
        let until = SendBy::after(HOLD);
        let mut open = Connection::over(Box::new(ours), &local(1)).await.unwrap();
        let request = StubAdapter.probe("", HostTime(0), &[0; 16]).unwrap();
        let provider = async { assert_eq!(theirs.read(&mut [0; 64]).await.unwrap(), 0) };
        let (outcome, ()) = tokio::join!(open.exchange(&request, until), provider);
        assert!(matches!(outcome, Exchange::Late));
    };
    tokio::task::LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_charge_that_waits_during_a_suspend_is_not_sent() {
    let Some(machine) = Machine::isolate() else { return };
    let (mock, spy) = (start_mock().await, SpyAdapter::default());
    let mut world = spy.link(&mock, 1).await;
    spy.is_stuck.store(true, Ordering::Relaxed);
    // One charge waits for its signature, and the other for the connection.
    (0..2).for_each(|_| world.send_within(Operation::Charge, RESPONDS, Duration::from_secs(600)));
    while spy.count("request") == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    machine.suspend_for_an_hour();
    spy.is_stuck.store(false, Ordering::Relaxed);
    for _ in 0..2 {
        assert!(matches!(world.evidence().await, (RESPONDS, Evidence::NotSentYet(_))));
    }
}

#[tokio::test]
async fn a_partly_written_request_is_not_completed_after_a_suspend() {
    let Some(machine) = Machine::isolate() else { return };
    let test = async {
        let (ours, mut theirs) = tokio::io::duplex(8);
        let mut open = Connection::over(Box::new(ours), &local(1)).await.unwrap();
        let request = StubAdapter.probe("", HostTime(0), &[0; 16]).unwrap();
        let provider = async {
            theirs.read_exact(&mut [0; 8]).await.unwrap();
            machine.suspend_for_an_hour();
            assert_eq!(theirs.read(&mut [0; 8]).await.unwrap(), 0);
        };
        let until = SendBy::after(Duration::from_secs(600));
        let (outcome, ()) = tokio::join!(open.exchange(&request, until), provider);
        assert!(matches!(outcome, Exchange::Lost));
    };
    tokio::task::LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn the_backlog_excludes_bulk_work_and_charges_that_wait_for_a_connection() {
    let (mock, spy) = (start_mock().await, SpyAdapter::default());
    let mut world = spy.link(&mock, 8).await;
    let state = Arc::clone(&world.state);
    let counts = || state.link_signing().map(|it| (it.charges, it.waiting));
    spy.is_stuck.store(true, Ordering::Relaxed);
    world.send_as(Priority::Bulk, Operation::Query, RESPONDS, Duration::from_secs(20));
    world.send(Operation::Query, RESPONDS);
    (0..10).for_each(|_| world.send(Operation::Charge, RESPONDS));
    world.send(Operation::Charge, LATE);
    crate::serve::testing::eventually_async("six charges and a query wait", || {
        counts() == Some((10, 7))
    })
    .await;
    spy.is_stuck.store(false, Ordering::Relaxed);
    for _ in 0..13 {
        world.evidence().await;
    }
    assert_eq!(counts(), Some((0, 0)));
}
