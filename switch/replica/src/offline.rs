//! Blocks that a command writes into the log of a stopped site that is the only member.

use bytes::Bytes;

use super::HardState;
use super::core::Append;
use super::recover::Recovering;
use super::store;

impl Recovering {
    /// The frames that commit `blocks` at the end of the log, as if this site had been elected
    /// again. `None` if there are other members, which may hold later blocks of the same terms.
    pub fn commit_alone(mut self, blocks: impl IntoIterator<Item = Bytes>) -> Option<Vec<Append>> {
        let (site, (last, last_term)) = (self.config.site, self.last());
        self.state.commit = last;
        while self.next_committed().is_some() {}
        self.members.is_only_member(site).then_some(())?;
        let term = self.state.term.max(last_term) + 1;
        let mut out = Vec::from_iter(self.pending_base().map(Append::Base));
        self.append_offline(blocks, term, &mut out);
        out.push(Append::HardState(HardState { term, vote: site, commit: self.store.last() }));
        Some(out)
    }

    pub(super) fn append_offline(
        &mut self,
        blocks: impl IntoIterator<Item = Bytes>,
        term: u64,
        out: &mut Vec<Append>,
    ) {
        for block in blocks {
            let entry = store::entry(self.store.last() + 1, term, block);
            out.push(Append::Block(entry.clone(), self.store.append(entry)));
        }
    }
}
