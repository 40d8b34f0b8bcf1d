//! Gives one response to the consoles that poll at about the same time. Otherwise each poll would
//! cost a sample at every site, and overlapping polls a TLS handshake with each.

use bytes::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;

/// How long the first poll waits for others.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The open batches by their parameter `since`, which is equal for all up-to-date consoles.
type Batches = HashMap<u64, Weak<OnceCell<Bytes>>>;

#[derive(Default)]
pub(crate) struct Polls(Mutex<Batches>);

impl Polls {
    /// Unlike a cache, this never returns a response that was begun before the request.
    pub(crate) async fn share(&self, since: u64, respond: impl Future<Output = Bytes>) -> Bytes {
        let batch = self.join(since);
        let lead = || async move {
            tokio::time::sleep(BATCH_DELAY).await;
            // A batch has no members if all its connections were closed.
            self.open().retain(|key, batch| *key != since && batch.strong_count() > 0);
            respond.await
        };
        batch.get_or_init(lead).await.clone()
    }

    fn join(&self, since: u64) -> Arc<OnceCell<Bytes>> {
        let mut open = self.open();
        let batch = open.get(&since).and_then(Weak::upgrade).unwrap_or_default();
        open.insert(since, Arc::downgrade(&batch));
        batch
    }

    fn open(&self) -> MutexGuard<'_, Batches> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn equal_polls_share_a_response_until_it_is_begun() {
        let polls = Polls::default();
        let poll = |since, text: &'static str| polls.share(since, std::future::ready(text.into()));
        let (a, b, c) = tokio::join!(poll(5, "a"), poll(5, "b"), poll(0, "c"));
        assert_eq!([a, b, c], ["a", "a", "c"]);
        assert_eq!(polls.share(5, poll(5, "later")).await, "later");
        assert!(polls.open().is_empty());
    }
}
