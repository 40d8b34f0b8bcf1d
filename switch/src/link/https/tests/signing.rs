//! Where signatures are made, and what becomes of a request whose time ends meanwhile.

use super::super::connection::{Connection, Exchange};
use super::*;
use std::collections::BTreeSet;
use std::sync::Mutex;

/// [`Plain`] with fetched keys, which notes every call that needs a key.
#[derive(Clone, Default)]
struct Watched {
    /// The method, and its thread.
    calls: Arc<Mutex<Vec<(&'static str, String)>>>,
    /// No request's signature ends while this is set.
    is_stuck: Arc<AtomicBool>,
}

impl Watched {
    fn note(&self, method: &'static str) -> Plain {
        let thread = std::thread::current().name().unwrap().to_owned();
        self.calls.lock().unwrap().push((method, thread));
        Plain
    }

    fn count(&self, method: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|call| call.0 == method).count()
    }

    async fn link(&self, played: &Played, connections: u16) -> World {
        let access = vec![played.access.clone()];
        let mut world = World::with(Box::new(self.clone()), played, access, connections);
        while world.verdicts().await.confirmed.is_empty() {}
        world
    }
}

impl Adapter for Watched {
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
        heard: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply {
        self.note("answer").response(call, heard, now, nonce)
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
        heard: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        self.note("proves").check_probe(account, heard, now)
    }

    fn callback(&self, heard: &HttpMessage<'_>, now: HostTime) -> Result<Callback, Unverified> {
        self.note("notice").callback(heard, now)
    }

    fn product(&self) -> &'static Product {
        Plain.product()
    }

    fn accounts(&self) -> Vec<String> {
        Plain.accounts()
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn remark(&self, answer: &HttpMessage<'_>) -> Remark {
        Plain.remark(answer)
    }

    fn bills(&self) -> Option<&dyn crate::channel::bill::Downloads> {
        None
    }
}

#[tokio::test]
async fn nothing_is_signed_or_verified_on_the_thread_of_a_link() {
    let (played, watched) = (play().await, Watched::default());
    let mut world = watched.link(&played, 8_192).await;
    for operation in [Operation::Charge, Operation::Query] {
        world.ask(operation, ANSWERS);
        assert!(matches!(world.heard().await, (ANSWERS, Evidence::Response { .. })));
    }
    assert_eq!(world.link.hear(Vec::new(), GENUINE.into()).await, Some(Ok(genuine())));
    // An address that has failed is probed, too.
    (0..5).for_each(|_| world.ask(Operation::Charge, ENDS));
    while !matches!(world.news.recv().await.unwrap(), LinkEvent::Reached(true)) {}

    let calls = watched.calls.lock().unwrap();
    assert!(calls.iter().all(|(_, thread)| thread.starts_with("sign-")), "{calls:?}");
    let methods: BTreeSet<_> = calls.iter().map(|call| call.0).collect();
    let all = ["request", "answer", "keys_request", "with_keys", "probe", "proves", "notice"];
    assert_eq!(methods, all.into());
}

#[tokio::test]
async fn a_request_whose_time_ends_at_the_pool_is_reported_at_once_and_never_leaves() {
    let (played, watched) = (play().await, Watched::default());
    let mut world = watched.link(&played, 8).await;
    let before = played.connections.load(Ordering::Relaxed);
    watched.is_stuck.store(true, Ordering::Relaxed);
    // Two are being signed side by side, and a third waits for a thread.
    while watched.count("request") < 2 {
        (0..3).for_each(|_| world.ask_within(Operation::Charge, ENDS, Duration::from_millis(200)));
        for _ in 0..3 {
            assert!(matches!(world.heard().await, (ENDS, Evidence::NotSentYet(_))));
        }
    }
    watched.is_stuck.store(false, Ordering::Relaxed);
    world.ask(Operation::Charge, ANSWERS);
    assert!(matches!(world.heard().await, (ANSWERS, Evidence::Response { .. })));
    assert_eq!(watched.count("request"), 3, "the third was never signed");
    assert_eq!(played.connections.load(Ordering::Relaxed), before + 1);
}

#[tokio::test]
async fn a_request_whose_time_ends_while_other_connections_have_their_turn_is_not_written() {
    const HOLD: Duration = Duration::from_millis(50);
    let test = async {
        let (ours, mut theirs) = tokio::io::duplex(4_096);
        tokio::task::spawn_local(async { std::thread::sleep(HOLD) });
        let until = SendBy::after(HOLD);
        let mut open = Connection::over(Box::new(ours), &local(1)).await.unwrap();
        let request = Plain.probe("", HostTime(0), &[0; 16]).unwrap();
        let service = async { assert_eq!(theirs.read(&mut [0; 64]).await.unwrap(), 0) };
        let (outcome, ()) = tokio::join!(open.exchange(&request, until), service);
        assert!(matches!(outcome, Exchange::Late));
    };
    tokio::task::LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_charge_that_waits_during_a_suspend_is_not_sent() {
    let Some(machine) = Machine::isolate() else { return };
    let (played, watched) = (play().await, Watched::default());
    let mut world = watched.link(&played, 1).await;
    watched.is_stuck.store(true, Ordering::Relaxed);
    // One waits for its signature, and the other for the connection.
    (0..2).for_each(|_| world.ask_within(Operation::Charge, ANSWERS, Duration::from_secs(600)));
    while watched.count("request") == 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    machine.suspend_for_an_hour();
    watched.is_stuck.store(false, Ordering::Relaxed);
    for _ in 0..2 {
        assert!(matches!(world.heard().await, (ANSWERS, Evidence::NotSentYet(_))));
    }
}

#[tokio::test]
async fn a_partly_written_request_is_not_completed_after_a_suspend() {
    let Some(machine) = Machine::isolate() else { return };
    let test = async {
        let (ours, mut theirs) = tokio::io::duplex(8);
        let mut open = Connection::over(Box::new(ours), &local(1)).await.unwrap();
        let request = Plain.probe("", HostTime(0), &[0; 16]).unwrap();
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
    let (played, watched) = (play().await, Watched::default());
    let mut world = watched.link(&played, 8).await;
    let state = Arc::clone(&world.state);
    let counts = || state.link_signing().map(|it| (it.charges, it.waiting));
    watched.is_stuck.store(true, Ordering::Relaxed);
    world.ask_as(Priority::Bulk, Operation::Query, ANSWERS, Duration::from_secs(20));
    world.ask(Operation::Query, ANSWERS);
    (0..10).for_each(|_| world.ask(Operation::Charge, ANSWERS));
    world.ask(Operation::Charge, LATE);
    crate::serve::testing::eventually_async("six charges and a query wait", || {
        counts() == Some((10, 7))
    })
    .await;
    watched.is_stuck.store(false, Ordering::Relaxed);
    for _ in 0..13 {
        world.heard().await;
    }
    assert_eq!(counts(), Some((0, 0)));
}
