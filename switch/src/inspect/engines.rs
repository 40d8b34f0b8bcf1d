//! Reads the site's engines from another thread. Each read covers one shard, so that the worker can
//! serve payments between reads.

use std::cell::Cell;

use tokio::sync::{mpsc, oneshot};

use crate::admin::control::ControlError;
use crate::engine::{Engine, HistoryKey};
use crate::queues::exchange::{InspectFn, Item};

/// A handle that runs read-only closures on the site's engines.
#[derive(Clone)]
pub struct Engines {
    /// The worker's command queue. Each item is sent with its shard ID.
    pub items: mpsc::Sender<(u16, Item)>,
    /// Number of shards.
    pub shards: u16,
}

impl Engines {
    /// Concatenates the results of all shards. Reads one shard at a time, so as not to fill the
    /// command queue.
    ///
    /// # Errors
    /// The site is stopping.
    pub async fn gather<T: Send + 'static>(
        self,
        read: impl Fn(&Engine) -> Vec<T> + Clone + Send + Sync + 'static,
    ) -> Result<Vec<T>, ControlError> {
        let mut all = Vec::new();
        for shard in 0..self.shards {
            all.extend(self.read(shard, read.clone()).await?);
        }
        Ok(all)
    }

    /// Runs `read` on a shard's engine, on the worker's thread.
    ///
    /// # Errors
    /// The site is stopping.
    pub async fn read<T: Send + 'static>(
        &self,
        shard: u16,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let result = self.send(shard, Item::Inspect, read).await;
        result.ok_or_else(|| ControlError::Failed("the site is stopping".into()))
    }

    /// Like [`Self::read`], but first loads the payment from the history if it has left memory.
    ///
    /// # Errors
    /// The history cannot be read.
    pub async fn read_payment<T: Send + 'static>(
        &self,
        shard: u16,
        key: HistoryKey,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, ControlError> {
        let why = "the payment cannot be read from this site's history: ask another site";
        let result = self.send(shard, |read| Item::InspectPayment(key, read), read).await;
        result.ok_or_else(|| crate::engine::RejectKind::History.because(why).into())
    }

    async fn send<T: Send + 'static>(
        &self,
        shard: u16,
        item: impl FnOnce(Cell<Option<InspectFn>>) -> Item,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let read: InspectFn = Box::new(move |engine: &Engine| drop(sender.send(read(engine))));
        self.items.send((shard, item(Cell::new(Some(read))))).await.ok()?;
        receiver.await.ok()
    }
}
