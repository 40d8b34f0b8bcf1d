//! Loads the configured merchants into the log. They are proposed once the shards have leaders, and
//! recorded only if a shard does not know the merchant yet. Later changes go through the admin API.

use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use protocol::id::{MchId, ShortText};
use tracing::warn;

use super::control::{CommandAnswer, NodeControl, NotReadyReason};
use crate::config::{Config, merchants};
use crate::engine::Input;
use crate::engine::input::{AdminCommand, AdminInput};
use crate::engine::merchant::Merchant;
use crate::engine::{AdminError, Existing};
use crate::merchants::Merchants;
use crate::merchants::directory::Directory;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::secret::Kek;

/// The merchants proposed at once, over all shards. A payment waits less than a millisecond behind
/// them.
const CHUNK: usize = 256;

/// Merchants of a shard that are looked up in one go.
const LOOKS: usize = 4096;

/// The pause before checking again for merchants that other sites have proposed.
const ELSEWHERE: Duration = Duration::from_millis(5);

/// Pause before refused merchants are proposed again: a higher format level may help.
const REFUSED: Duration = Duration::from_millis(100);

/// The configured merchants.
pub struct Bootstrap {
    merchants: Vec<Merchant>,
}

/// Reads the merchants file, if one is configured.
///
/// # Errors
/// The problems of the file.
pub fn load(config: &Config, kek: &Kek) -> Result<Bootstrap, String> {
    let merchants = match &config.bootstrap.merchants {
        Some(path) => merchants::load(path, kek).map_err(|error| error.to_string())?,
        None => Vec::new(),
    };
    Ok(Bootstrap { merchants })
}

impl Bootstrap {
    /// Proposes, chunk by chunk, the merchants that are in no log yet: each by
    /// the site that leads its shard. The node is ready when all are known here.
    pub fn start(self, inbox: &Rc<Inbox>, known: &Rc<Merchants>, control: &Arc<NodeControl>) {
        let way =
            Way { inbox: Rc::clone(inbox), known: Rc::clone(known), control: Arc::clone(control) };
        tokio::task::spawn_local(async move {
            while !way.control.all_led() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let mut open = Open::new(self.merchants, way.control.shards());
            while !open.is_empty() {
                open.shards.iter_mut().for_each(|of| drop_known(of, &way.known.directory.borrow()));
                open.record(&way).await;
            }
            way.control.bootstrapped();
        });
    }
}

/// The handles needed to propose merchants.
struct Way {
    inbox: Rc<Inbox>,
    known: Rc<Merchants>,
    control: Arc<NodeControl>,
}

impl Way {
    /// Whether this site may propose merchants of a shard. It waits while their keys would be
    /// wrapped with a key that is not the log's.
    fn is_open(&self, shard: u16) -> bool {
        self.known.judges(shard) && !self.control.is_hindered(NotReadyReason::Keys)
    }

    fn propose(&self, merchant: &Merchant) -> CommandAnswer {
        let operator = ShortText::new(b"bootstrap").unwrap_or_default();
        let (ticket, answer) = self.control.ticket();
        let command =
            AdminCommand::PutMerchant { merchant: merchant.clone(), existing: Existing::Kept };
        let shard = self.control.shard(&merchant.mch_id);
        self.inbox.push(shard, Item::Input(Input::Admin(AdminInput { ticket, operator, command })));
        answer
    }
}

/// Merchants that are not known yet. Each is looked at a few times, however many there are.
struct Open {
    /// By shard; the last ones have their turn first.
    shards: Vec<Vec<Merchant>>,
    refused: Vec<Merchant>,
    /// Each refusal is told once.
    told: HashSet<String>,
}

impl Open {
    fn new(merchants: Vec<Merchant>, shards: u16) -> Self {
        let shards = vec![Vec::new(); usize::from(shards)];
        let mut open = Self { shards, refused: Vec::new(), told: HashSet::new() };
        open.add(merchants);
        open
    }

    fn add(&mut self, merchants: Vec<Merchant>) {
        let shards = self.shards.len() as u16;
        for merchant in merchants {
            self.shards[usize::from(merchant.mch_id.shard(shards))].push(merchant);
        }
    }

    fn is_empty(&self) -> bool {
        self.refused.is_empty() && self.shards.iter().all(Vec::is_empty)
    }

    /// Proposes some merchants of the shards that are led here, and waits until they are
    /// recorded; or waits for other sites.
    async fn record(&mut self, way: &Way) {
        let share = (CHUNK / self.shards.len()).max(1);
        let ours = self.shards.iter().enumerate().filter(|(at, _)| way.is_open(*at as u16));
        let proposed: Vec<_> = ours
            .flat_map(|(at, merchants)| merchants.iter().rev().take(share).map(move |m| (at, m)))
            .map(|(at, merchant)| (at, merchant.mch_id, way.propose(merchant)))
            .collect();
        if proposed.is_empty() && self.shards.iter().all(Vec::is_empty) {
            tokio::time::sleep(REFUSED).await;
            let again = std::mem::take(&mut self.refused);
            self.add(again);
        } else if proposed.is_empty() {
            tokio::time::sleep(ELSEWHERE).await;
        }
        for (at, mch_id, answer) in proposed {
            match answer.await {
                Ok(Err(AdminError::Rejected(why))) => {
                    self.refuse(at, mch_id, why.message, &way.control)
                }
                // Where leadership moved, the new leader's site proposes it.
                Ok(Ok(_) | Err(AdminError::NotLeader)) | Err(_) => {}
            }
        }
    }

    fn refuse(&mut self, shard: usize, mch_id: MchId, why: String, control: &NodeControl) {
        let merchants = &mut self.shards[shard];
        if let Some(at) = merchants.iter().rposition(|merchant| merchant.mch_id == mch_id) {
            self.refused.push(merchants.swap_remove(at));
        }
        if !self.told.contains(&why) {
            warn!(%mch_id, "bootstrap: merchant {mch_id}: {why}");
            control.unrecorded(why.clone());
            self.told.insert(why);
        }
    }
}

/// Drops the merchants at the end of the list that this site already knows.
fn drop_known(merchants: &mut Vec<Merchant>, directory: &Directory) {
    let looked_at = merchants.iter().rev().take(LOOKS);
    let known = looked_at.take_while(|m| directory.authority(&m.mch_id).is_some()).count();
    merchants.truncate(merchants.len() - known);
}
