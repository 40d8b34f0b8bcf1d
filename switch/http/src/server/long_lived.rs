//! Separate slots for connections that stay open all day, so that they crowd out no others.

use crate::quota::{Permit, Quota};
use axum::http::header::CONNECTION;
use axum::response::Response;
use protocol::id::MchId;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A response extension: the connection belongs to this merchant, and should stay open.
#[derive(Clone, Copy)]
pub(crate) struct LongLived(pub(crate) MchId);

/// A connection's permits for the overall limit, and for that of its address or merchant.
type Permits = (OwnedSemaphorePermit, Option<Permit>);

pub(super) struct LongLivedPool {
    total: usize,
    free: Arc<Semaphore>,
    per_merchant: Quota,
}

impl LongLivedPool {
    pub(super) fn new(total: usize) -> Self {
        Self { total, free: Arc::new(Semaphore::new(total)), per_merchant: Quota::new(total / 8) }
    }

    /// Waits until all its connections have ended.
    pub(super) async fn drained(&self) {
        drop(self.free.acquire_many(self.total as u32).await);
    }

    /// Exchanges a connection's permits for the pool's own. Returns `None` if there is no space.
    fn admit(&self, permits: &mut Permits, mch_id: MchId) -> Option<()> {
        if !Arc::ptr_eq(permits.0.semaphore(), &self.free) {
            let own = self.per_merchant.take(mch_id)?;
            *permits = (Arc::clone(&self.free).try_acquire_owned().ok()?, Some(own));
        }
        Some(())
    }
}

/// The permits that a connection holds. On a port with a pool, this is a request extension.
pub(crate) struct Slot {
    permits: Mutex<Permits>,
    pool: Option<Arc<LongLivedPool>>,
}

impl Slot {
    pub(super) fn new(permits: Permits, pool: Option<Arc<LongLivedPool>>) -> Self {
        Self { permits: Mutex::new(permits), pool }
    }

    pub(super) fn has_pool(&self) -> bool {
        self.pool.is_some()
    }

    /// Moves the connection into the pool if possible, and returns whether it is now there.
    pub(crate) fn join_pool(&self, mch_id: MchId) -> bool {
        let mut permits = self.permits.lock().unwrap_or_else(PoisonError::into_inner);
        self.pool.as_ref().is_some_and(|pool| pool.admit(&mut permits, mch_id).is_some())
    }

    /// Moves the connection into the pool if the response is marked [`LongLived`]. It then need not
    /// be closed to free a slot for others.
    pub(super) fn on_response(&self, mut response: Response) -> Response {
        if let Some(&LongLived(mch_id)) = response.extensions().get::<LongLived>()
            && self.join_pool(mch_id)
        {
            response.headers_mut().remove(CONNECTION);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::Extension;
    use axum::response::IntoResponse;

    #[test]
    fn connections_free_their_slots_up_to_their_merchants_share() {
        let (ordinary, pool) = (Arc::new(Semaphore::new(3)), Arc::new(LongLivedPool::new(16)));
        let permit = || Arc::clone(&ordinary).try_acquire_owned().unwrap();
        let slots = [(); 3].map(|()| Slot::new((permit(), None), Some(Arc::clone(&pool))));
        let stays_open = |slot: &Slot| {
            let mark = Extension(LongLived(MchId::parse(b"M1").unwrap()));
            let response = slot.on_response((mark, [(CONNECTION, "close")], ()).into_response());
            !response.headers().contains_key(CONNECTION)
        };
        for _ in 0..2 {
            assert_eq!(slots.each_ref().map(stays_open), [true, true, false]);
            assert_eq!((ordinary.available_permits(), pool.free.available_permits()), (2, 14));
        }
    }
}
