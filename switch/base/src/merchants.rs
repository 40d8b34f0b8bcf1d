//! The merchants that this site knows, and whether its rejection of a request is final.

pub mod directory;
mod kek_stats;
pub mod store;
pub mod token;

pub use kek_stats::{KekStats, SecretState};
pub use store::StoreSecret;

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use protocol::id::MchId;

use crate::merchants::directory::Directory;
use crate::queues::cluster_view::ClusterView;

pub struct Merchants {
    pub directory: RefCell<Directory>,
    /// Per shard, the term in which this site leads and `directory` is complete, or 0 for none.
    synced_terms: RefCell<Vec<u64>>,
    cluster_view: Arc<ClusterView>,
}

impl Merchants {
    pub fn new(directory: Directory, cluster_view: Arc<ClusterView>) -> Rc<Self> {
        let synced_terms = RefCell::new(vec![0; cluster_view.shards()]);
        Rc::new(Self { directory: RefCell::new(directory), synced_terms, cluster_view })
    }

    /// Records that this site leads `shard` in `term`, and that the directory holds every merchant
    /// committed before.
    pub fn mark_synced(&self, shard: u16, term: u64) {
        if let Some(synced) = self.synced_terms.borrow_mut().get_mut(usize::from(shard)) {
            *synced = term;
        }
    }

    /// Whether this site's rejection of a request is final: it leads the shard and knows all its
    /// merchants.
    pub fn is_authoritative(&self, shard: u16) -> bool {
        let synced = self.synced_terms.borrow().get(usize::from(shard)).copied();
        let (term, leader) = self.cluster_view.leader_of(shard);
        leader == self.cluster_view.site() && synced == Some(term)
    }

    pub fn auth_hash(&self, mch_id: &MchId) -> Option<u64> {
        self.directory.borrow().auth_hash(mch_id)
    }
}
