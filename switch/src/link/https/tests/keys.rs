//! Confirming and replacing the keys of several accounts.

use super::*;
use crate::channel::{KeysFile, http as own};
use crate::link::https::sources::Trust;
use crate::serve::testing::eventually_async;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

/// [`StubAdapter`] with these accounts. The mock provider rejects the one named `bad`.
#[derive(Clone)]
pub(super) struct KeysAdapter {
    accounts: Vec<&'static str>,
    /// The provider's behaviour for the other accounts' probes.
    probed: Arc<AtomicU64>,
    /// Whether the provider also rejects the account named `closed`.
    is_closed: Arc<AtomicBool>,
    /// The provider's behaviour when its keys are fetched, or `None` if they are fixed.
    fetched: Option<u64>,
    /// Whether the accounts work without fetched keys.
    has_public_key: bool,
    /// Whether only a fetched key verifies the responses.
    needs_fetch: bool,
    is_download_forged: bool,
    decrypts: Option<bool>,
    /// The account of each request that was signed.
    pub(super) signed: Arc<Mutex<Vec<String>>>,
}

pub(super) fn keys(accounts: &[&'static str], probed: u64) -> Box<KeysAdapter> {
    let (probed, is_closed) = (Arc::new(probed.into()), Arc::default());
    Box::new(KeysAdapter {
        accounts: accounts.to_vec(),
        probed,
        is_closed,
        fetched: None,
        has_public_key: false,
        needs_fetch: false,
        is_download_forged: false,
        decrypts: None,
        signed: Arc::default(),
    })
}

/// Returns a reload in which every account's files have changed.
fn changed(keys: Box<dyn Adapter>) -> ChannelKeys {
    let mut all = ChannelKeys::from(loaded(keys));
    all.accounts.values_mut().flatten().for_each(|keys| keys.digest = Some([1; 32]));
    all
}

impl Adapter for KeysAdapter {
    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let first = sources.first().and_then(|(_, from)| from.downcast::<Self>());
        Box::new(first.cloned().unwrap_or(*keys(&[], RESPONDS)))
    }

    fn has_provider_key(&self, _: &str) -> bool {
        self.has_public_key
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        let request_id = response.header("X-Said").unwrap_or_default().into();
        Remark { request_id, ..Remark::default() }
    }

    fn accounts(&self) -> Vec<String> {
        self.accounts.iter().map(ToString::to_string).collect()
    }

    fn probe(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        self.signed.lock().unwrap().push(account.to_owned());
        let is_closed = account == "closed" && self.is_closed.load(Ordering::Relaxed);
        let does = if account == "bad" || is_closed {
            REDIRECTS
        } else {
            self.probed.load(Ordering::Relaxed)
        };
        Ok(HttpRequest { path: format!("/{does}"), ..StubAdapter.probe(account, now, nonce)? })
    }

    fn check_probe(
        &self,
        account: &str,
        message: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        if self.needs_fetch {
            return Err(ProbeError::Rejected("unknown key".into()));
        }
        // Status 403 stands for a response that did not come from the provider.
        if message.status == 403 {
            Err(ProbeError::Unavailable)
        } else {
            StubAdapter.check_probe(account, message, now)
        }
    }

    fn keys_request(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Option<HttpRequest> {
        let path = format!("/{}", self.fetched?);
        Some(HttpRequest { method: "GET", path, headers: Vec::new(), body: String::new() })
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        self.decrypts
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        _: &str,
        message: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        match message.status == 200 && !self.is_download_forged || self.has_public_key {
            true => Ok(Box::new(Self { needs_fetch: false, ..self.clone() })),
            false => Err("no keys".into()),
        }
    }

    fn product(&self) -> &'static Product {
        StubAdapter.product()
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<Call, Unsent> {
        self.probe(call.account, now, nonce).map(Call::Send)
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        message: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply {
        if self.needs_fetch {
            return ProviderReply::unverified(call.request.currency, Unverified::UnknownKey);
        }
        let failed = message.status != 200;
        ProviderReply {
            keys_rejected: failed,
            failed,
            ..StubAdapter.response(call, message, now, nonce)
        }
    }

    fn callback(&self, _: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        unreachable!("nobody pays")
    }

    fn bills(&self) -> Option<&dyn crate::channel::bill::Downloads> {
        None
    }
}

impl World {
    fn of(keys: Box<KeysAdapter>, mock: &MockProvider) -> Self {
        Self::with(keys, mock, vec![mock.access.clone()], 1)
    }

    pub(super) async fn confirms(&mut self, accounts: &[&str]) {
        eventually_async("the accounts are confirmed", || {
            let Ok(LinkEvent::Verdicts(verdicts)) = self.events.try_recv() else { return false };
            verdicts.confirmed.iter().map(|it| it.as_str()).eq(accounts.iter().copied())
        })
        .await;
    }
}

#[test]
fn accounts_are_probed_concurrently() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::of(keys(&["a", "b", "c"], WAITS), &mock);
        eventually_async("none waits for another", || {
            let is_reported = matches!(
                world.events.try_recv(),
                Ok(LinkEvent::Verdicts(_) | LinkEvent::Reachable(_))
            );
            assert!(!is_reported, "probes have timed out");
            mock.connections.load(Ordering::Relaxed) >= 3
        })
        .await;
    });
}

#[tokio::test]
async fn a_lost_probe_does_not_keep_an_account_out_until_its_timeout() {
    let never = Duration::from_secs(86_400);
    let mock = MockProvider { reply_timeout: never, overdue: never, ..start_mock().await };
    mock.status.store(1, Ordering::Relaxed);
    World::of(keys(&["a"], RESPONDS), &mock).confirms(&["a"]).await;
}

#[test]
fn new_keys_wait_for_an_unreachable_provider() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::of(keys(&["a"], RESPONDS), &mock);
        world.confirms(&["a"]).await;
        let (new, before) = (keys(&["a", "b"], HANGS_UP), mock.connections.load(Ordering::Relaxed));
        let probed = Arc::clone(&new.probed);
        world.link.replace_keys(changed(new));
        let connections = || mock.connections.load(Ordering::Relaxed);
        eventually_async("they are probed in vain", || connections() > before).await;
        probed.store(RESPONDS, Ordering::Relaxed);
        world.confirms(&["a", "b"]).await;
    });
}

#[test]
fn an_account_that_was_rejected_already_does_not_hold_up_new_keys() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::of(keys(&["a", "bad"], RESPONDS), &mock);
        world.confirms(&["a"]).await;
        world.link.replace_keys(changed(keys(&["a", "bad", "c"], RESPONDS)));
        world.confirms(&["a", "c"]).await;
    });
}

#[test]
fn new_keys_that_the_provider_rejects_are_reported_and_not_used() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::of(keys(&["a"], RESPONDS), &mock);
        world.confirms(&["a"]).await;
        world.link.replace_keys(changed(keys(&["bad"], RESPONDS)));
        while !matches!(world.events.recv().await, Some(LinkEvent::KeysRejected)) {}
        assert!(world.verdicts().await.confirmed.iter().map(|it| it.as_str()).eq(["a"]));
        world.link.replace_keys(changed(keys(&["b"], RESPONDS)));
        world.confirms(&["b"]).await;
    });
}

#[test]
fn a_new_account_that_is_rejected_does_not_hold_up_the_others() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::of(keys(&["a"], RESPONDS), &mock);
        world.confirms(&["a"]).await;
        world.link.replace_keys(changed(keys(&["a", "bad", "c"], RESPONDS)));
        world.confirms(&["a", "c"]).await;
        eventually_async("it is out", || world.state.accounts_out().keys().eq(["bad"])).await;
    });
}

#[test]
fn keys_that_wait_for_the_provider_are_not_replaced_by_unchecked_ones() {
    run(async {
        let mock = start_mock().await;
        let (old, new) = (keys(&["a"], HANGS_UP), keys(&["a"], REDIRECTS));
        let probed = Arc::clone(&old.probed);
        let mut world = World::of(old, &mock);
        assert_eq!(world.verdicts().await.unchecked.len(), 1);
        let before = mock.connections.load(Ordering::Relaxed);
        world.link.replace_keys(changed(new));
        let connections = || mock.connections.load(Ordering::Relaxed);
        eventually_async("the link has taken them up", || connections() > before + 2).await;
        probed.store(RESPONDS, Ordering::Relaxed);
        world.confirms(&["a"]).await;
    });
}

#[test]
fn an_account_that_the_provider_has_closed_does_not_hold_up_new_keys() {
    run(async {
        let mock = start_mock().await;
        let old = keys(&["a", "closed"], RESPONDS);
        let is_closed = Arc::clone(&old.is_closed);
        let mut world = World::of(old, &mock);
        world.confirms(&["a", "closed"]).await;
        is_closed.store(true, Ordering::Relaxed);
        world.link.replace_keys(changed(Box::new(KeysAdapter {
            is_closed,
            ..*keys(&["a", "c", "closed"], RESPONDS)
        })));
        world.confirms(&["a", "c"]).await;
    });
}

#[test]
fn an_account_with_revoked_keys_is_disabled_until_they_work_again() {
    run(async {
        let mock = start_mock().await;
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        mock.status.store(401, Ordering::Relaxed);
        world.send(Operation::Charge, RESPONDS);
        world.confirms(&[]).await;
        assert_eq!(world.state.fault_of("1900000109").as_deref(), Some("refused"));
        mock.status.store(0, Ordering::Relaxed);
        world.confirms(&["1900000109"]).await;
        assert!(world.state.accounts_out().is_empty());
    });
}

#[test]
fn only_an_account_that_needs_fetched_keys_waits_for_them() {
    run(async {
        let mock = start_mock().await;
        for (has_public_key, expected) in [(true, (1, 0)), (false, (0, 1))] {
            let keys =
                KeysAdapter { fetched: Some(FAILS), has_public_key, ..*keys(&["a"], RESPONDS) };
            let verdicts = World::of(Box::new(keys), &mock).verdicts().await;
            assert_eq!((verdicts.confirmed.len(), verdicts.unchecked.len()), expected);
        }
    });
}

#[tokio::test]
async fn an_unverifiable_response_fails_its_query_only_once_a_key_was_downloaded() {
    let mock = start_mock().await;
    for (has_public_key, fetched) in [(false, WAITS), (false, RESPONDS), (true, WAITS)] {
        let keys = KeysAdapter {
            fetched: Some(fetched),
            is_download_forged: true,
            needs_fetch: true,
            has_public_key,
            ..*keys(&["1900000109"], RESPONDS)
        };
        let mut world = World::with(Box::new(keys), &mock, vec![mock.access.clone()], 4);
        if fetched == RESPONDS {
            assert_eq!(world.verdicts().await.rejected.len(), 1);
        }
        world.send(Operation::Query, RESPONDS);
        match world.evidence().await.1 {
            Evidence::NotSent => assert!(!has_public_key),
            Evidence::Response { detail: Evidence::PROVIDER_ERROR, .. } => assert!(has_public_key),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_rotation_loses_only_the_request_in_flight_and_does_not_blame_the_provider() {
    let mock = start_mock().await;
    let [old, new] = [RESPONDS, REDIRECTS].map(|probed| keys(&["1900000109"], probed));
    let registered = [(Arc::clone(&old.probed), REDIRECTS), (Arc::clone(&new.probed), RESPONDS)];
    let mut world = World::of(old, &mock);
    world.confirms(&["1900000109"]).await;
    world.link.replace_keys(changed(new));
    while !matches!(world.events.recv().await, Some(LinkEvent::KeysRejected)) {}
    registered.iter().for_each(|(key, does)| key.store(*does, Ordering::Relaxed));
    for is_first in [true, false, false] {
        world.send(Operation::Charge, RESPONDS);
        match world.evidence().await.1 {
            Evidence::Response { status: ChannelStatus::Success, .. } => {}
            Evidence::Response { detail: Evidence::ACCOUNT_BLAMED, .. } if is_first => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_download_does_not_prove_a_key_that_an_operator_has_entered() {
    let mock = start_mock().await;
    for (trust, has_public_key, needs_fetch, decrypts, fault) in [
        (Trust::None, true, true, None, Some("does not sign with")),
        (Trust::None, true, false, Some(false), Some("api_key")),
        (Trust::None, true, false, None, None),
        (Trust::None, false, true, Some(true), None),
        (Trust::ProviderKey, true, true, Some(true), None),
        (Trust::ProviderKey, true, true, Some(false), Some("api_key")),
    ] {
        let (world, fetched) = (World::of(keys(&[], RESPONDS), &mock), Some(RESPONDS));
        let new = KeysAdapter {
            fetched,
            has_public_key,
            needs_fetch,
            decrypts,
            ..*keys(&["a"], RESPONDS)
        };
        let mut all = changed(Box::new(new));
        for keys in all.accounts.values_mut().flatten() {
            (keys.version, keys.trust) = (Some(1), trust);
        }
        world.link.replace_keys(all);
        let status = || world.state.keys_of("a");
        eventually_async("a verdict", || status().works || status().rejected.is_some()).await;
        assert_eq!(world.link.adapter().accounts().is_empty(), fault.is_some(), "{fault:?}");
        assert!(status().rejected.unwrap_or_default().1.contains(fault.unwrap_or_default()));
    }
}

/// Enough accounts for one round of probes to give up an address.
const ACCOUNTS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Starts a link while another server responds with this status at the first address.
async fn confirms_at_the_stand_by(keys: Box<dyn Adapter>, status: u16) {
    let (mut first, second) = (start_mock().await, start_mock().await);
    first.ca.roots.extend(second.ca.roots.clone());
    first.status.store(status, Ordering::Relaxed);
    let mut world = World::with(keys, &first, vec![first.access.clone(), second.access], 1);
    world.confirms(&ACCOUNTS).await;
}

#[test]
fn keys_are_fetched_at_the_standby_if_another_server_has_the_first_address() {
    let keys = KeysAdapter { fetched: Some(RESPONDS), ..*keys(&ACCOUNTS, RESPONDS) };
    run(confirms_at_the_stand_by(Box::new(keys), 403));
}

#[test]
fn tokens_are_confirmed_at_the_standby_if_a_proxy_returns_404_first() {
    let list = ACCOUNTS.map(|id| format!("[[accounts]]\nid = '{id}'\ntoken = '{id}'\n")).concat();
    let mut files = ACCOUNTS.map(|id| (id, id.repeat(16).into_bytes())).to_vec();
    files.push(("own.toml", list.into_bytes()));
    let path = Path::new("own.toml");
    let file = KeysFile { path, callbacks: "", access: "", now_s: 0, files: &files };
    run(confirms_at_the_stand_by((own::PROVIDER.load)(&own::CHARGE, &file).unwrap().adapter, 404));
}
