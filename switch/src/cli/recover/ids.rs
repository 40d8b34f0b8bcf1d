//! Moves the ids of later payments and events past those that a lost part of the log has issued
//! (docs/STATES.md, C18). Tested in `tests/it/restore.rs`.

use bytes::Bytes;

use crate::cli::{Exit, Failure};
use crate::engine::record::Record;
use crate::engine::{Level, first_id};
use crate::replica::{self, Append};
use crate::worker::Recovering;

/// The blocks that move the ids.
pub(super) struct NewIds {
    at_us: u64,
    first: u64,
    /// The shards' levels.
    levels: Vec<Level>,
}

impl NewIds {
    /// Fails if the clock, which the ids follow, is behind the log.
    pub(super) fn at(at_us: u64, log: &Recovering) -> Result<Self, Failure> {
        let used = log.engines().map(|engine| engine.next_id()).max().unwrap_or_default();
        let Some(first) = first_id(at_us / 1000).filter(|first| *first > used) else {
            let text = "new ids follow this host's clock, which is wrong: set it, and try again";
            return Err(Failure::new(Exit::Environment, text));
        };
        Ok(Self { at_us, first, levels: log.engines().map(|engine| engine.level()).collect() })
    }

    /// A line for the operator if the format level has to rise, else nothing.
    pub(super) fn warning(&self) -> String {
        if self.levels.iter().all(|level| level.survives_restores()) {
            return String::new();
        }
        let level = Level::RESTORES.number();
        format!(
            "The format level rises to {level}: earlier versions cannot read the log.\n\
             A lost payment that is sent again gets another form of refund numbers. Do not send \n\
             its lost refunds again: the service would pay them twice.\n"
        )
    }

    /// The frames of every shard. Fails unless this site is their only voter.
    pub(super) fn frames(
        &self,
        shards: Vec<replica::Recovering>,
    ) -> Result<Vec<Vec<Append>>, Failure> {
        let frames =
            (0..).zip(shards).map(|(number, shard)| shard.commit_alone(self.blocks(number)));
        frames.collect::<Option<_>>().ok_or_else(|| {
            let text = "other sites vote, too, so this copy must not run: replace the site, or \
                        force a quorum if most sites are lost (docs/SITES.md)";
            Failure::new(Exit::Usage, text)
        })
    }

    /// A shard's blocks. A level is alone in its block.
    fn blocks(&self, shard: u16) -> impl Iterator<Item = Bytes> {
        let rises = !self.levels[usize::from(shard)].survives_restores();
        let level = rises.then_some(Record::Level(Level::RESTORES.number()));
        level.into_iter().chain([Record::FirstId(self.first)]).map(|record| {
            let mut block = Vec::new();
            record.append(self.at_us, &mut block);
            block.into()
        })
    }
}
