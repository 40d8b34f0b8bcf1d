//! Looks at the site's engines from another thread, one shard at a time, so that payments are
//! served between two looks.

use std::cell::Cell;

use tokio::sync::{mpsc, oneshot};

use crate::admin::control::ControlError;
use crate::engine::{Engine, HistoryKey};
use crate::queues::exchange::{Item, Look};

/// The way to the engines.
#[derive(Clone)]
pub struct Engines {
    /// Items for the worker, with their shard.
    pub items: mpsc::Sender<(u16, Item)>,
    /// Number of shards.
    pub shards: u16,
}

impl Engines {
    /// Joins the lists of all shards. It asks one at a time, so as not to fill the queue of commands.
    ///
    /// # Errors
    /// The site stops.
    pub async fn gather<T: Send + 'static>(
        self,
        look: impl Fn(&Engine) -> Vec<T> + Clone + Send + Sync + 'static,
    ) -> Result<Vec<T>, ControlError> {
        let mut all = Vec::new();
        for shard in 0..self.shards {
            all.extend(self.look(shard, look.clone()).await?);
        }
        Ok(all)
    }

    /// Runs `look` on an engine, on its worker's thread.
    ///
    /// # Errors
    /// The site stops.
    pub async fn look<T: Send + 'static>(
        &self,
        shard: u16,
        look: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let seen = self.send(shard, Item::Inspect, look).await;
        seen.ok_or_else(|| ControlError::Refused("the site is stopping".into()))
    }

    /// As [`Self::look`], with a payment brought back from the history if it has left memory.
    ///
    /// # Errors
    /// The history cannot be read.
    pub async fn look_with<T: Send + 'static>(
        &self,
        shard: u16,
        wanted: HistoryKey,
        look: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let why = "the payment cannot be read from this site's history: ask another site";
        let seen = self.send(shard, |look| Item::InspectPayment(wanted, look), look).await;
        seen.ok_or_else(|| crate::engine::RejectKind::History.because(why).into())
    }

    async fn send<T: Send + 'static>(
        &self,
        shard: u16,
        item: impl FnOnce(Cell<Option<Look>>) -> Item,
        look: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (tell, told) = oneshot::channel();
        let look: Look = Box::new(move |engine: &Engine| drop(tell.send(look(engine))));
        self.items.send((shard, item(Cell::new(Some(look))))).await.ok()?;
        told.await.ok()
    }
}
