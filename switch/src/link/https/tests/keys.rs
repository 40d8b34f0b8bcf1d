//! Confirming and replacing the keys of several accounts.

use super::*;
use crate::channel::{KeysFile, http as own};
use crate::link::https::sources::Trust;
use crate::serve::testing::eventually_async;
use std::path::Path;
use std::sync::atomic::AtomicU64;

/// [`Plain`] with these accounts. The mock service refuses the one named `bad`.
#[derive(Clone)]
struct Keys {
    accounts: Vec<&'static str>,
    /// The service's behaviour for the other accounts' probes.
    probed: Arc<AtomicU64>,
    /// It refuses the one named `closed`, too.
    is_closed: Arc<AtomicBool>,
    /// Its behaviour when its own keys are fetched; `None`: they are fixed.
    fetched: Option<u64>,
    /// The accounts work without fetched keys.
    has_public_key: bool,
    /// Only a fetched key verifies the responses.
    needs_fetch: bool,
    decrypts: Option<bool>,
}

fn keys(accounts: &[&'static str], probed: u64) -> Box<Keys> {
    let (probed, is_closed) = (Arc::new(probed.into()), Arc::default());
    Box::new(Keys {
        accounts: accounts.to_vec(),
        probed,
        is_closed,
        fetched: None,
        has_public_key: false,
        needs_fetch: false,
        decrypts: None,
    })
}

/// A reload in which all accounts have other files than at the start.
fn changed(keys: Box<dyn Adapter>) -> Configured {
    let mut all = Configured::from(loaded(keys));
    all.accounts.values_mut().flatten().for_each(|keys| keys.digest = Some([1; 32]));
    all
}

impl Adapter for Keys {
    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let first = sources.first().and_then(|(_, from)| from.downcast::<Self>());
        Box::new(first.cloned().unwrap_or(*keys(&[], ANSWERS)))
    }

    fn has_provider_key(&self, _: &str) -> bool {
        self.has_public_key
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn remark(&self, answer: &HttpMessage<'_>) -> Remark {
        let request_id = answer.header("X-Said").unwrap_or_default().into();
        Remark { request_id, ..Remark::default() }
    }

    fn accounts(&self) -> Vec<String> {
        self.accounts.iter().map(ToString::to_string).collect()
    }

    fn probe(&self, account: &str, now: HostTime, nonce: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        let is_closed = account == "closed" && self.is_closed.load(Ordering::Relaxed);
        let does = if account == "bad" || is_closed {
            REDIRECTS
        } else {
            self.probed.load(Ordering::Relaxed)
        };
        Ok(HttpRequest { path: format!("/{does}"), ..Plain.probe(account, now, nonce)? })
    }

    fn check_probe(
        &self,
        account: &str,
        heard: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        if self.needs_fetch {
            return Err(ProbeError::Rejected("unknown key".into()));
        }
        // Something else answers with 403 in the service's place.
        if heard.status == 403 {
            Err(ProbeError::Unavailable)
        } else {
            Plain.check_probe(account, heard, now)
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
        heard: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        match heard.status == 200 || self.has_public_key {
            true => Ok(Box::new(Self { needs_fetch: false, ..self.clone() })),
            false => Err("no keys".into()),
        }
    }

    fn product(&self) -> &'static Product {
        Plain.product()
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
        heard: &HttpMessage<'_>,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> ProviderReply {
        let failed = heard.status != 200;
        ProviderReply { keys_rejected: failed, failed, ..Plain.response(call, heard, now, nonce) }
    }

    fn callback(&self, _: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        unreachable!("nobody pays")
    }

    fn bills(&self) -> Option<&dyn crate::channel::bill::Downloads> {
        None
    }
}

impl World {
    fn of(keys: Box<Keys>, played: &Played) -> Self {
        Self::with(keys, played, vec![played.access.clone()], 1)
    }

    async fn confirms(&mut self, accounts: &[&str]) {
        eventually_async("the accounts are confirmed", || {
            let Ok(LinkEvent::Verdicts(verdicts)) = self.news.try_recv() else { return false };
            verdicts.confirmed.iter().map(|it| it.as_str()).eq(accounts.iter().copied())
        })
        .await;
    }
}

#[test]
fn accounts_are_probed_side_by_side() {
    run(async {
        let played = play().await;
        let mut world = World::of(keys(&["a", "b", "c"], WAITS), &played);
        eventually_async("none waits for another", || {
            let is_told =
                matches!(world.news.try_recv(), Ok(LinkEvent::Verdicts(_) | LinkEvent::Reached(_)));
            assert!(!is_told, "probes have timed out");
            played.connections.load(Ordering::Relaxed) >= 3
        })
        .await;
    });
}

#[test]
fn new_keys_wait_for_a_service_that_is_away() {
    run(async {
        let played = play().await;
        let mut world = World::of(keys(&["a"], ANSWERS), &played);
        world.confirms(&["a"]).await;
        let (new, before) = (keys(&["a", "b"], ENDS), played.connections.load(Ordering::Relaxed));
        let probed = Arc::clone(&new.probed);
        world.link.replace(changed(new));
        let connections = || played.connections.load(Ordering::Relaxed);
        eventually_async("they are probed in vain", || connections() > before).await;
        probed.store(ANSWERS, Ordering::Relaxed);
        world.confirms(&["a", "b"]).await;
    });
}

#[test]
fn an_account_that_was_refused_already_does_not_hold_up_new_keys() {
    run(async {
        let played = play().await;
        let mut world = World::of(keys(&["a", "bad"], ANSWERS), &played);
        world.confirms(&["a"]).await;
        world.link.replace(changed(keys(&["a", "bad", "c"], ANSWERS)));
        world.confirms(&["a", "c"]).await;
    });
}

#[test]
fn new_keys_that_the_service_refuses_are_reported_and_not_used() {
    run(async {
        let played = play().await;
        let mut world = World::of(keys(&["a"], ANSWERS), &played);
        world.confirms(&["a"]).await;
        world.link.replace(changed(keys(&["bad"], ANSWERS)));
        while !matches!(world.news.recv().await, Some(LinkEvent::KeysRefused)) {}
        assert!(world.verdicts().await.confirmed.iter().map(|it| it.as_str()).eq(["a"]));
        world.link.replace(changed(keys(&["b"], ANSWERS)));
        world.confirms(&["b"]).await;
    });
}

#[test]
fn a_new_account_that_is_rejected_does_not_hold_up_the_others() {
    run(async {
        let played = play().await;
        let mut world = World::of(keys(&["a"], ANSWERS), &played);
        world.confirms(&["a"]).await;
        world.link.replace(changed(keys(&["a", "bad", "c"], ANSWERS)));
        world.confirms(&["a", "c"]).await;
        eventually_async("it is out", || world.state.accounts_out().keys().eq(["bad"])).await;
    });
}

#[test]
fn keys_that_wait_for_the_service_are_not_replaced_by_unchecked_ones() {
    run(async {
        let played = play().await;
        let (old, new) = (keys(&["a"], ENDS), keys(&["a"], REDIRECTS));
        let probed = Arc::clone(&old.probed);
        let mut world = World::of(old, &played);
        assert_eq!(world.verdicts().await.unchecked.len(), 1);
        let before = played.connections.load(Ordering::Relaxed);
        world.link.replace(changed(new));
        let connections = || played.connections.load(Ordering::Relaxed);
        eventually_async("the link has taken them up", || connections() > before + 2).await;
        probed.store(ANSWERS, Ordering::Relaxed);
        world.confirms(&["a"]).await;
    });
}

#[test]
fn an_account_that_the_service_has_closed_does_not_hold_up_new_keys() {
    run(async {
        let played = play().await;
        let old = keys(&["a", "closed"], ANSWERS);
        let is_closed = Arc::clone(&old.is_closed);
        let mut world = World::of(old, &played);
        world.confirms(&["a", "closed"]).await;
        is_closed.store(true, Ordering::Relaxed);
        world.link.replace(changed(Box::new(Keys {
            is_closed,
            ..*keys(&["a", "c", "closed"], ANSWERS)
        })));
        world.confirms(&["a", "c"]).await;
    });
}

#[test]
fn an_account_whose_keys_are_revoked_is_out_until_they_work_again() {
    run(async {
        let played = play().await;
        let mut world = World::new(&played, vec![played.access.clone()], 1).await;
        played.status.store(401, Ordering::Relaxed);
        world.ask(Operation::Charge, ANSWERS);
        world.confirms(&[]).await;
        assert_eq!(world.state.fault_of("1900000109").as_deref(), Some("refused"));
        played.status.store(0, Ordering::Relaxed);
        world.confirms(&["1900000109"]).await;
        assert!(world.state.accounts_out().is_empty());
    });
}

#[test]
fn only_an_account_that_needs_fetched_keys_waits_for_them() {
    run(async {
        let played = play().await;
        for (has_public_key, expected) in [(true, (1, 0)), (false, (0, 1))] {
            let keys = Keys { fetched: Some(ERRS), has_public_key, ..*keys(&["a"], ANSWERS) };
            let verdicts = World::of(Box::new(keys), &played).verdicts().await;
            assert_eq!((verdicts.confirmed.len(), verdicts.unchecked.len()), expected);
        }
    });
}

#[tokio::test]
async fn a_rotation_loses_only_the_request_in_flight_and_does_not_blame_the_provider() {
    let played = play().await;
    let [old, new] = [ANSWERS, REDIRECTS].map(|probed| keys(&["1900000109"], probed));
    let registered = [(Arc::clone(&old.probed), REDIRECTS), (Arc::clone(&new.probed), ANSWERS)];
    let mut world = World::of(old, &played);
    world.confirms(&["1900000109"]).await;
    world.link.replace(changed(new));
    while !matches!(world.news.recv().await, Some(LinkEvent::KeysRefused)) {}
    registered.iter().for_each(|(key, does)| key.store(*does, Ordering::Relaxed));
    for is_first in [true, false, false] {
        world.ask(Operation::Charge, ANSWERS);
        match world.heard().await.1 {
            Evidence::Response { status: ChannelStatus::Success, .. } => {}
            Evidence::Response { detail: Evidence::ACCOUNT_BLAMED, .. } if is_first => {}
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_download_does_not_prove_a_key_that_an_operator_has_entered() {
    let played = play().await;
    for (trust, has_public_key, needs_fetch, decrypts, fault) in [
        (Trust::None, true, true, None, Some("does not sign with")),
        (Trust::None, true, false, Some(false), Some("api_key")),
        (Trust::None, true, false, None, None),
        (Trust::None, false, true, Some(true), None),
        (Trust::ProviderKey, true, true, Some(true), None),
        (Trust::ProviderKey, true, true, Some(false), Some("api_key")),
    ] {
        let (world, fetched) = (World::of(keys(&[], ANSWERS), &played), Some(ANSWERS));
        let new = Keys { fetched, has_public_key, needs_fetch, decrypts, ..*keys(&["a"], ANSWERS) };
        let mut all = changed(Box::new(new));
        for keys in all.accounts.values_mut().flatten() {
            (keys.version, keys.trust) = (Some(1), trust);
        }
        world.link.replace(all);
        let status = || world.state.keys_of("a");
        eventually_async("a verdict", || status().works || status().rejected.is_some()).await;
        assert_eq!(world.link.adapter().accounts().is_empty(), fault.is_some(), "{fault:?}");
        assert!(status().rejected.unwrap_or_default().1.contains(fault.unwrap_or_default()));
    }
}

/// Enough accounts for one round of probes to give up an address.
const FIVE: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Starts a link while something else answers at the first address, with this status.
async fn confirms_at_the_stand_by(keys: Box<dyn Adapter>, status: u16) {
    let (mut first, second) = (play().await, play().await);
    first.ca.roots.extend(second.ca.roots.clone());
    first.status.store(status, Ordering::Relaxed);
    let mut world = World::with(keys, &first, vec![first.access.clone(), second.access], 1);
    world.confirms(&FIVE).await;
}

#[test]
fn keys_are_fetched_at_the_stand_by_if_a_stranger_answers_first() {
    let keys = Keys { fetched: Some(ANSWERS), ..*keys(&FIVE, ANSWERS) };
    run(confirms_at_the_stand_by(Box::new(keys), 403));
}

#[test]
fn tokens_are_confirmed_at_the_stand_by_if_a_proxy_answers_404_first() {
    let list = FIVE.map(|id| format!("[[accounts]]\nid = '{id}'\ntoken = '{id}'\n")).concat();
    let mut files = FIVE.map(|id| (id, id.repeat(16).into_bytes())).to_vec();
    files.push(("own.toml", list.into_bytes()));
    let path = Path::new("own.toml");
    let file = KeysFile { path, callbacks: "", access: "", now_s: 0, files: &files };
    run(confirms_at_the_stand_by((own::PROVIDER.load)(&own::CHARGE, &file).unwrap().adapter, 404));
}
