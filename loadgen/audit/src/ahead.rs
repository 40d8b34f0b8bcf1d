//! Read-ahead: a reader thread runs a few batches ahead of the consumer.
//!
//! The order of items is preserved, and the reader waits when it is too far ahead.

use loadgen_common::Failure;
use std::sync::mpsc::sync_channel;

/// The number of items per batch.
const BATCH: usize = 1_024;
/// The maximum number of queued batches.
const AHEAD: usize = 8;

/// Runs `produce` on another thread, and passes its items to `consume` in batches, in order.
pub(super) fn read_ahead<T: Send>(
    produce: impl FnOnce(&mut dyn FnMut(T)) -> Result<(), Failure> + Send,
    mut consume: impl FnMut(&[T]),
) -> Result<(), Failure> {
    std::thread::scope(|scope| {
        let (sender, receiver) = sync_channel::<Vec<T>>(AHEAD);
        let producer = scope.spawn(move || {
            let mut batch = Vec::with_capacity(BATCH);
            let produced = produce(&mut |item| {
                batch.push(item);
                if batch.len() == BATCH {
                    // The send fails only if the consumer has ended.
                    let full = std::mem::replace(&mut batch, Vec::with_capacity(BATCH));
                    drop(sender.send(full));
                }
            });
            drop(sender.send(batch));
            produced
        });
        receiver.iter().for_each(|batch| consume(&batch));
        let ended = producer.join();
        ended.unwrap_or_else(|_| Err(Failure::environment("a reader thread exited unexpectedly")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_comes_in_order() {
        let count = (BATCH * (AHEAD + 3) + 7) as u64;
        let mut taken = Vec::new();
        read_ahead(
            |push| {
                (0..count).for_each(push);
                Ok(())
            },
            |batch| taken.extend_from_slice(batch),
        )
        .unwrap();
        assert!(taken.into_iter().eq(0..count));
    }

    #[test]
    fn a_failure_is_returned_after_the_items_before_it() {
        let mut taken = 0;
        let failed = read_ahead(
            |push| {
                push(1);
                Err(Failure::environment("torn"))
            },
            |batch: &[u64]| taken += batch.len(),
        );
        assert_eq!((failed.unwrap_err().message.as_str(), taken), ("torn", 1));
    }
}
