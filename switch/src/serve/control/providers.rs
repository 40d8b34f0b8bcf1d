//! Makes the requests to providers for the `try` and `reconcile` commands, with the keys that the
//! running channels use.

use crate::admin::api::{BillSigner, ChannelTrial, FetchRequest, TrialRequest};
use crate::admin::merchants::providers::Providers;
use crate::bills::fetch;
use crate::channel::alipay::sellers::is_service_provider;
use crate::channel::bill::{Holder, Layout, currency_of};
use crate::channel::{Adapter, is_account};
use crate::config::{ChannelSection, Config};
use crate::engine::keys::{KeyStore, Slot};
use crate::engine::signer;
use crate::link::https::HttpLink;
use crate::link::links::{AnyLink, Links};
use crate::metrics::Metrics;
use crate::trial::transcript::Transcript;
use crate::trial::{Keys, Trial, https};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::thread;

pub(in crate::serve) struct Wallets {
    config: Config,
    metrics: Arc<Metrics>,
    links: Vec<(ChannelSection, HttpLink)>,
}

impl Wallets {
    pub(in crate::serve) fn new(
        config: &Config,
        links: &Links,
        metrics: &Arc<Metrics>,
    ) -> Arc<Self> {
        let wallets = config.channels.iter().zip(links.all()).filter_map(|(channel, link)| {
            let AnyLink::Provider(link) = link else { return None };
            let brand = channel.product()?.provider()?.brand.as_ref();
            brand.map(|_| (channel.clone(), link.http().clone()))
        });
        Arc::new(Self {
            config: config.clone(),
            metrics: Arc::clone(metrics),
            links: wallets.collect(),
        })
    }

    /// The channels whose providers have bills to download.
    fn billed(&self) -> impl Iterator<Item = &(ChannelSection, HttpLink)> {
        self.links.iter().filter(|(it, _)| Layout::of(&it.kind).is_some())
    }

    /// Returns the stored accounts of the channel's kind, mainland or global, each with whether its
    /// keys work. `None` while they are being loaded.
    fn signers_at(
        &self,
        channel: &ChannelSection,
        store: &KeyStore,
    ) -> Option<Vec<(bool, BillSigner)>> {
        let ids = Vec::from_iter(store.accounts(&channel.kind));
        if ids.is_empty() {
            return Some(Vec::new());
        }
        let keys =
            self.metrics.channel(channel.id)?.provider.keys().filter(|it| !it.awaits_store)?;
        let mut holders = HashMap::new();
        for Holder { name, signers } in
            keys.adapter.bills().map(|it| it.holders()).unwrap_or_default()
        {
            holders.extend(signers.into_iter().map(|it| (it, name.clone())));
        }
        let describe = |id: &str| {
            let (status, holder) =
                (keys.accounts.get(&signer(id)).cloned().unwrap_or_default(), holders.remove(id));
            let is_global = status.is_marked_global();
            let holder = holder.or_else(|| is_global.then(|| id.to_owned()));
            let was_used =
                holder.is_some() || store.get(&channel.kind, id, Slot::Current).is_some();
            let why = status.rejected.map_or_else(|| "no channel uses them".to_owned(), |it| it.1);
            let found = BillSigner {
                channel: channel.id,
                account: id.to_owned(),
                fault: holder.is_none().then_some(why),
                holder: holder.unwrap_or_default(),
                is_provider: is_service_provider(&*keys.adapter, id),
            };
            (was_used && !status.in_file && is_global == channel.bill_layout().is_none())
                .then_some((status.works, found))
        };
        Some(ids.into_iter().filter_map(describe).collect())
    }

    /// Whether to try this channel. Most merchants have no API v2 key, so they skip that channel
    /// unless it is requested. So do accounts of the other kind, global or mainland.
    fn is_chosen(&self, channel: &ChannelSection, request: &TrialRequest) -> bool {
        let status =
            self.metrics.channel(channel.id).map(|it| it.provider.keys_of(&request.account));
        let is_other_kind = status.as_ref().is_some_and(|it| it.other_kind);
        let has_keys = status.is_some_and(|it| it.can_sign || it.rejected.is_some());
        let needs_v2_key = channel.product().is_some_and(|it| it.needs_v2_key());
        let is_expected = !is_other_kind && (has_keys || !needs_v2_key);
        channel.accounts_key() == request.provider
            && request.channel.map_or(is_expected, |id| id == channel.id)
    }

    fn try_channel(
        &self,
        (channel, link): &(ChannelSection, HttpLink),
        TrialRequest { account, app_auth_token, .. }: &TrialRequest,
    ) -> Result<ChannelTrial, String> {
        let product = channel.product().filter(|it| is_account(it.kind, account));
        let product = product.ok_or_else(|| format!("account: not valid at {}", channel.kind))?;
        let (currency, keys) =
            (currency_of(product.kind, ""), Keys::Running(keys_of(link, account)));
        let account = (account.as_str(), app_auth_token.clone());
        let trial = Trial::new(&self.config, channel.clone(), account, currency, keys)?;
        let mut sink = std::io::sink();
        let mut transcript = Transcript::new(&mut sink);
        https::check(&trial, product, &mut transcript);
        Ok(ChannelTrial { channel: channel.name.clone(), checks: transcript.checks })
    }
}

fn keys_of(link: &HttpLink, account: &str) -> Result<Arc<dyn Adapter>, String> {
    let (adapter, id) = (link.adapter(), signer(account).to_string());
    let why =
        "its keys are missing or pending, or do not fit this product (API v2 needs `api_v2_key`)";
    match adapter.accounts().contains(&id) {
        true => Ok(adapter),
        false => Err(format!("this channel has no account {id}: {why}")),
    }
}

impl Providers for Wallets {
    fn try_account(&self, request: &TrialRequest) -> Result<Vec<ChannelTrial>, String> {
        if let Some(name) = &request.host_file {
            fetch::claim(&self.config.data_dir, name).map_err(|it| format!("host_file: {it}"))?;
        }
        let chosen = self.links.iter().filter(|(it, _)| self.is_chosen(it, request));
        // In parallel, so that their timeouts do not add up.
        thread::scope(|scope| {
            let trials =
                Vec::from_iter(chosen.map(|it| scope.spawn(move || self.try_channel(it, request))));
            if trials.is_empty() {
                return Err("service: no wallet channel of this site uses these accounts".into());
            }
            trials.into_iter().map(|it| it.join().expect("a trial does not panic")).collect()
        })
    }

    fn bill_signers(&self) -> Option<Vec<BillSigner>> {
        let (store, mut all) = (self.metrics.stored_keys.borrow().clone(), Vec::new());
        for (channel, _) in self.billed() {
            all.extend(self.signers_at(channel, &store)?);
        }
        // Each account's best channel counts, and a holder's first account downloads its bills.
        all.sort_by_cached_key(|(works, it)| (!works, it.fault.is_some(), it.account.clone()));
        let mut seen = HashSet::new();
        Some(all.into_iter().map(|it| it.1).filter(|it| seen.insert(it.account.clone())).collect())
    }

    fn fetch_bill(&self, request: FetchRequest) -> Result<(), String> {
        let found = self.billed().find(|(it, _)| it.id == request.channel);
        let (channel, link) = found.ok_or("channel: not a wallet channel of this site")?;
        fetch::serve(&self.config.data_dir, channel.clone(), link.adapter(), request)
    }
}
