//! Loads the configured merchants into the log. They are proposed once the shards have leaders, and
//! recorded only if a shard does not know the merchant yet. Later changes go through the admin API.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use protocol::id::{MchId, ShortText};
use tracing::warn;

use super::control::{CommandResponse, NodeControl, NotReadyReason};
use crate::config::{Config, merchants};
use crate::engine::Input;
use crate::engine::input::{AdminCommand, AdminInput};
use crate::engine::merchant::Merchant;
use crate::engine::{AdminError, IfExists};
use crate::merchants::Merchants;
use crate::merchants::directory::Directory;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::secret::Kek;

/// The merchants proposed at once, over all shards. A payment waits less than a millisecond behind
/// them.
const CHUNK: usize = 256;

/// The maximum number of a shard's merchants that one pass looks up.
const LOOKUPS_MAX: usize = 4096;

/// The pause before checking again for merchants that other sites have proposed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The pause before rejected merchants are proposed again: a higher format level may help.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The configured merchants.
pub struct Bootstrap {
    merchants: Vec<Merchant>,
}

/// Reads the merchants file, if one is configured.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn load(config: &Config, kek: &Kek) -> Result<Bootstrap, String> {
    let merchants = match &config.bootstrap.merchants {
        Some(path) => merchants::load(path, kek).map_err(|error| error.to_string())?,
        None => Vec::new(),
    };
    Ok(Bootstrap { merchants })
}

impl Bootstrap {
    /// Proposes the merchants that are in no log yet, in chunks. Each site proposes for the shards
    /// that it leads. The site is ready once it knows them all.
    pub fn start(self, inbox: &Rc<Inbox>, known: &Rc<Merchants>, control: &Arc<NodeControl>) {
        let proposer = Proposer {
            inbox: Rc::clone(inbox),
            known: Rc::clone(known),
            control: Arc::clone(control),
        };
        tokio::task::spawn_local(async move {
            while !proposer.control.all_have_leaders() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let mut pending = Pending::new(self.merchants, proposer.control.shards());
            while !pending.is_empty() {
                pending
                    .shards
                    .iter_mut()
                    .for_each(|of| drop_known(of, &proposer.known.directory.borrow()));
                pending.record(&proposer).await;
            }
            proposer.control.set_bootstrapped();
        });
    }
}

/// The handles needed to propose merchants.
struct Proposer {
    inbox: Rc<Inbox>,
    known: Rc<Merchants>,
    control: Arc<NodeControl>,
}

impl Proposer {
    /// Whether this site may propose merchants of a shard. It waits while their keys would be
    /// wrapped with a key that is not the log's.
    fn may_propose(&self, shard: u16) -> bool {
        self.known.is_authoritative(shard) && !self.control.is_blocked_by(NotReadyReason::Keys)
    }

    fn propose(&self, merchant: &Merchant) -> CommandResponse {
        let operator = ShortText::new(b"bootstrap").unwrap_or_default();
        let (ticket, response) = self.control.ticket();
        let command =
            AdminCommand::PutMerchant { merchant: merchant.clone(), existing: IfExists::Kept };
        let shard = self.control.shard(&merchant.mch_id);
        self.inbox.push(shard, Item::Input(Input::Admin(AdminInput { ticket, operator, command })));
        response
    }
}

/// Merchants that are not in the log yet. Each is checked only a few times, however many there are.
struct Pending {
    /// The merchants of each shard, proposed from the end of the list.
    shards: Vec<Vec<Merchant>>,
    rejected: Vec<Merchant>,
    /// The reasons for rejection that were already logged.
    logged: HashSet<String>,
}

impl Pending {
    fn new(merchants: Vec<Merchant>, shards: u16) -> Self {
        let shards = vec![Vec::new(); usize::from(shards)];
        let mut pending = Self { shards, rejected: Vec::new(), logged: HashSet::new() };
        pending.add(merchants);
        pending
    }

    fn add(&mut self, merchants: Vec<Merchant>) {
        let shards = self.shards.len() as u16;
        for merchant in merchants {
            self.shards[usize::from(merchant.mch_id.shard(shards))].push(merchant);
        }
    }

    fn is_empty(&self) -> bool {
        self.rejected.is_empty() && self.shards.iter().all(Vec::is_empty)
    }

    /// Proposes some merchants of the shards that are led here, and waits until they are
    /// recorded; or waits for other sites.
    async fn record(&mut self, proposer: &Proposer) {
        let per_shard = (CHUNK / self.shards.len()).max(1);
        let ours =
            self.shards.iter().enumerate().filter(|(at, _)| proposer.may_propose(*at as u16));
        let proposed: Vec<_> = ours
            .flat_map(|(at, merchants)| {
                merchants.iter().rev().take(per_shard).map(move |m| (at, m))
            })
            .map(|(at, merchant)| (at, merchant.mch_id, proposer.propose(merchant)))
            .collect();
        if proposed.is_empty() && self.shards.iter().all(Vec::is_empty) {
            tokio::time::sleep(RETRY_DELAY).await;
            let again = std::mem::take(&mut self.rejected);
            self.add(again);
        } else if proposed.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        for (at, mch_id, response) in proposed {
            match response.await {
                Ok(Err(AdminError::Rejected(why))) => {
                    self.reject(at, mch_id, why.message, &proposer.control)
                }
                // Where leadership moved, the new leader's site proposes it.
                Ok(Ok(_) | Err(AdminError::NotLeader)) | Err(_) => {}
            }
        }
    }

    fn reject(&mut self, shard: usize, mch_id: MchId, why: String, control: &NodeControl) {
        let merchants = &mut self.shards[shard];
        if let Some(at) = merchants.iter().rposition(|merchant| merchant.mch_id == mch_id) {
            self.rejected.push(merchants.swap_remove(at));
        }
        if !self.logged.contains(&why) {
            warn!(%mch_id, "bootstrap: merchant {mch_id}: {why}");
            control.set_bootstrap_error(why.clone());
            self.logged.insert(why);
        }
    }
}

/// Drops the merchants at the end of the list that this site already knows.
fn drop_known(merchants: &mut Vec<Merchant>, directory: &Directory) {
    let newest = merchants.iter().rev().take(LOOKUPS_MAX);
    let known = newest.take_while(|m| directory.auth_hash(&m.mch_id).is_some()).count();
    merchants.truncate(merchants.len() - known);
}
