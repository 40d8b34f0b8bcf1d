//! Applies reloaded keys account by account. One whose new files are bad keeps its working keys.

use super::http::{Link, LinkEvent, host_time};
use crate::channel::{AccountCertificate, Adapter, FileError, Loaded, Unproven};
use crate::engine::signer;
use protocol::id::ShortText;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use tracing::{info, warn};

/// The keys of a reload, which wait for the provider's verdict.
pub(super) struct Pending {
    adapter: RefCell<Arc<dyn Adapter>>,
    broken: Vec<(String, FileError)>,
    certificates: Vec<AccountCertificate>,
}

impl From<Loaded> for Pending {
    fn from(Loaded { adapter, broken, certificates }: Loaded) -> Self {
        Self { adapter: RefCell::new(adapter.into()), broken, certificates }
    }
}

impl Link {
    /// Switches to the new keys that the provider confirms. Returns them all if it is unreachable.
    pub(super) async fn replace(self: &Rc<Self>, keys: Pending, warns: bool) -> Option<Pending> {
        let (name, accounts) = (&self.settings.name, keys.adapter.borrow().accounts());
        let verdicts = self.prove_all(&keys.adapter, accounts).await;
        if verdicts.iter().any(|(_, verdict)| *verdict == Err(Unproven::Unasked)) {
            if warns {
                warn!(
                    "channel {name}: the reloaded keys are not in use yet: {}",
                    Unproven::Unasked
                );
            }
            return Some(keys);
        }
        let (mut removed, mut proven) = (self.working_accounts(), BTreeSet::new());
        let (mut kept, mut new_fault) = (Vec::new(), None);
        let broken = keys.broken.iter().map(|(account, why)| (account, Some(why.to_string())));
        let probed = verdicts
            .iter()
            .map(|(account, verdict)| (account, verdict.as_ref().err().map(ToString::to_string)));
        for (account, fault) in probed.chain(broken) {
            match (removed.remove(account), fault) {
                (_, None) => proven.extend([signer(account)]),
                (true, Some(why)) if !self.rejects_keys_in_use(account).await => {
                    self.reject(account, &why);
                    kept.push(account.clone());
                }
                (false, Some(why)) if self.settings.state.fault_of(account).is_none() => {
                    new_fault = Some((account.clone(), why));
                }
                _ => {}
            }
        }
        // A mistyped ID looks like a removed account beside a rejected new one.
        match new_fault.filter(|_| !removed.is_empty()) {
            Some((account, why)) => self.reject(&account, &why),
            None => self.switch_to(keys, proven, &kept),
        }
        None
    }

    /// The accounts in use that have no known fault and no expired certificate.
    fn working_accounts(&self) -> BTreeSet<String> {
        let (state, now_s) = (&self.settings.state, host_time().seconds() as i64);
        let mut accounts = BTreeSet::from_iter(self.adapter().accounts());
        accounts.retain(|account| state.fault_of(account).is_none());
        for expired in state.certificates().iter().filter(|it| it.ends_s < now_s) {
            accounts.remove(&expired.account);
        }
        accounts
    }

    async fn rejects_keys_in_use(&self, account: &str) -> bool {
        matches!(self.prove(self.adapter(), account).await, Err(Unproven::Refused(_)))
    }

    fn reject(&self, account: &str, why: &str) {
        let name = &self.settings.name;
        warn!("reload failed for channel {name}: {account}: {why}; keeping the current keys");
        self.tell(LinkEvent::KeysRefused);
    }

    fn switch_to(&self, keys: Pending, mut proven: BTreeSet<ShortText>, kept: &[String]) {
        let Pending { adapter, mut broken, mut certificates } = keys;
        let (state, mut adapter) = (&self.settings.state, adapter.into_inner());
        if !kept.is_empty() {
            adapter = adapter.keeping(&*self.adapter(), kept).into();
        }
        broken.retain(|(account, _)| !kept.contains(account));
        certificates.retain(|it| !kept.contains(&it.account));
        certificates
            .extend(state.certificates().into_iter().filter(|it| kept.contains(&it.account)));
        let signers = kept.iter().map(|account| signer(account));
        proven.extend(signers.filter(|it| self.proven.borrow().contains(it)));
        self.service.replace(adapter);
        state.use_files(&broken, &certificates);
        self.proven.replace(proven);
        info!("channel {}: now using the reloaded keys", self.settings.name);
    }
}
