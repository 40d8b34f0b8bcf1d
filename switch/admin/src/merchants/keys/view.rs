//! What staff see of an account's keys.

use super::{Account, snapshot, upkeep};
use crate::api::{AccountKeys, KeysVersion};
use crate::auth::session::now_ms;
use crate::channel::stored::{self, Bundle, Field};
use crate::channel::wechatpay::{has_sm2_key, lacks_page_appid, shared_appid};
use crate::engine::keys::Slot;
use crate::metrics::ChannelMetrics;
use crate::metrics::provider::KeyStatus;
use crate::shared::Site;
use crate::shared::request::{ApiError, ApiResult, Query, json};
use axum::extract::State;
use sha2::{Digest, Sha256};
use switch_base::hex;

pub(crate) async fn show(State(site): Site, query: Query) -> ApiResult {
    let (provider, account) = (query.required("service")?, query.required("account")?);
    Ok(json(&Account::read(&site, &provider, &account).view().await?))
}

/// Lists the accounts with proposed or pending keys. Proposals come first, because they expire.
pub(crate) async fn waiting(State(site): Site, query: Query) -> ApiResult {
    let (store, mut views) = (snapshot(&site), Vec::new());
    let mut accounts = upkeep::waiting_accounts(&store);
    accounts.sort_by_key(|(kind, id)| store.get(kind, id, Slot::Proposed).is_none());
    for (kind, id) in accounts.into_iter().take(query.limit()?) {
        views.push(Account::read(&site, kind, id).view().await?);
    }
    views.retain(|it| it.proposed.is_some() || it.pending.is_some());
    Ok(json(&views))
}

impl Account<'_> {
    pub(super) fn channels(&self) -> impl Iterator<Item = &ChannelMetrics> {
        let own = self.site.channel_kinds.iter().filter(|(_, kind)| *kind == self.kind);
        own.filter_map(|(id, _)| self.site.control.metrics().channel(*id))
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = KeyStatus> {
        self.channels().map(|it| it.provider.keys_of(self.id.as_str()))
    }

    pub(super) fn is_v2(&self, channel: &ChannelMetrics) -> bool {
        self.site.key_rules.v2_channels.contains(&channel.name)
    }

    /// Whether the newest version is not meant for this channel: it lacks the API v2 key, or only
    /// one of the two is global.
    pub(super) fn excludes(&self, channel: &ChannelMetrics) -> bool {
        let newest = self.details(Slot::Pending).or_else(|| self.details(Slot::Current));
        newest.is_some_and(|keys| {
            let is_global = keys.settings.get("global").is_some_and(|it| it == "true");
            channel.provider.adapter().is_some_and(|it| it.product().is_global() != is_global)
                || self.is_v2(channel) && !keys.fingerprints.contains_key("api_v2_key")
        })
    }

    /// Validates new keys, and returns what may be shown of them.
    pub(super) fn describe(&self, keys: &Bundle) -> Result<KeysVersion, ApiError> {
        let ends_s = keys.check(self.kind, self.id.as_str(), (now_ms() / 1000) as i64);
        let expires_ms = ends_s?.map(to_ms);
        let mut details = KeysVersion { expires_ms, ..KeysVersion::default() };
        for &(name, field) in stored::fields(self.kind) {
            let Some(text) = keys.get(name) else { continue };
            let hash = digest(text, field);
            let (shown, value) = match field {
                Field::Setting => (&mut details.settings, text.to_owned()),
                Field::File => (&mut details.fingerprints, hex::encode(&hash[..8])),
                // A plain hash would let a viewer test guesses.
                Field::Password => {
                    let keyed = self.site.kek.derive(&[&b"fingerprint\0"[..], &hash[..]].concat());
                    (&mut details.fingerprints, hex::encode(&keyed[0].expose()[..8]))
                }
            };
            shown.insert(name.to_owned(), value);
        }
        // Without platform certificates, WeChat Pay encrypts only callbacks with the API v3 key.
        let unprovable = [
            keys.get("public_key").and(Some("api_key")),
            self.site.key_rules.v2_channels.is_empty().then_some("api_v2_key"),
            Some("app_secret"),
        ];
        let present = unprovable.into_iter().flatten().filter(|name| keys.get(name).is_some());
        let settings = details.settings.keys().filter(|name| *name != "public_key_id").cloned();
        details.unprovable = present.map(String::from).chain(settings).collect();
        Ok(details)
    }

    fn newest_version(&self) -> Option<u64> {
        self.get(Slot::Pending).or(self.get(Slot::Current)).map(|it| it.id)
    }

    /// Whether every channel of this site finds the stored keys rejected or expired.
    pub(super) fn is_revoked(&self) -> bool {
        let own = self.channels().filter(|it| !self.excludes(it));
        let mut statuses = own.map(|it| it.provider.keys_of(self.id.as_str())).peekable();
        // A link may not have the newest version yet.
        statuses.peek().is_some()
            && statuses
                .all(|it| it.is_revoked && it.rejected.map(|it| it.0) == self.newest_version())
    }

    fn problems(&self) -> Vec<String> {
        let (id, newest, mut all) = (self.id.as_str(), self.newest_version(), Vec::new());
        for ChannelMetrics { name, provider, .. } in self.channels().filter(|it| !self.excludes(it))
        {
            let KeyStatus { rejected, in_file, .. } = provider.keys_of(id);
            // A fault of earlier keys must not look like the verdict on those that replace them.
            let rejected = rejected.filter(|it| Some(it.0) == newest).map(|it| it.1);
            let fault =
                provider.fault_of(id).filter(|_| in_file || self.get(Slot::Pending).is_none());
            all.extend(rejected.or(fault).map(|why| format!("channel {name}: {why}")));
        }
        all
    }

    fn sign_in_warning(&self, appid: &str) -> Option<String> {
        let adapters = || self.channels().filter_map(|it| it.provider.adapter());
        if adapters().any(|it| has_sm2_key(&*it, self.id.as_str())) {
            return Some("payments inside WeChat or an app are unavailable with an SM2 key".into());
        }
        let lacks = adapters().any(|it| lacks_page_appid(&*it, self.id.as_str(), appid));
        (lacks && self.site.checkout_url.is_some()).then(|| {
            format!("payments inside WeChat need an app_secret, or {appid} in appids.page")
        })
    }

    async fn view(&self) -> Result<AccountKeys, ApiError> {
        let proposed = self.open_proposal().await?.map(|(proposal, _)| proposal);
        let (current, pending) = (self.details(Slot::Current), self.details(Slot::Pending));
        let (in_file, problems) = (self.statuses().any(|it| it.in_file), self.problems());
        let is_stored = current.is_some() || pending.is_some();
        let state = match self.statuses().any(|it| it.works) {
            true => "active",
            false if !problems.is_empty() => "rejected",
            false if is_stored || in_file => "pending",
            false => "missing",
        };
        let certificates = self.channels().flat_map(|it| it.provider.certificates());
        let own = certificates.filter(|it| it.account == self.id.as_str());
        let mut undecryptable = self.channels().flat_map(|it| it.provider.undecryptable_accounts());
        let mut adapters = self.channels().filter_map(|it| it.provider.adapter());
        let default_appid = adapters.find_map(|it| shared_appid(&*it).map(str::to_owned));
        let checkout_appid =
            default_appid.clone().map(|it| self.site.checkout_appid.clone().unwrap_or(it));
        let overridden = "a keys file also has this account, and overrides its stored keys";
        let mut warnings = Vec::from_iter((in_file && is_stored).then(|| overridden.to_owned()));
        warnings.extend(checkout_appid.as_deref().and_then(|it| self.sign_in_warning(it)));
        Ok(AccountKeys {
            checkout_appid,
            default_appid,
            provider: self.kind.to_owned(),
            account: self.id.to_string(),
            state: state.to_owned(),
            in_file,
            expires_ms: own.map(|it| to_ms(it.expiry_s)).min(),
            platform_expires_ms: self
                .statuses()
                .filter_map(|it| it.platform_expiry_s)
                .min()
                .map(to_ms),
            revoked: self.is_revoked(),
            undecryptable_callbacks: undecryptable.any(|id| id == self.id.as_str()),
            app_secret_errcode: self
                .channels()
                .find_map(|it| it.provider.rejected_secrets().remove(self.id.as_str())),
            problems,
            warnings,
            current,
            pending,
            proposed,
        })
    }
}

/// Hashes a key without BOM and carriage returns. For a Unix file, this matches `sha256sum`.
fn digest(text: &str, field: Field) -> [u8; 32] {
    let text = text.trim_start_matches('\u{feff}');
    let text = if field == Field::Password { text.trim() } else { text };
    text.split('\r').fold(Sha256::new(), Digest::chain_update).finalize().into()
}

fn to_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
}
