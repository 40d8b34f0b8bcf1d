//! Long polling: queries that a site holds until the state changes.

use super::{Client, ClientError, Signer, WithParts};
use crate::message::{LongPoll, OrderReply, OrderRequest, QueryRefund, RefundReply, kind};
use std::time::Duration;

impl Client {
    /// As [`query`](Self::query), but the site holds the query of an open payment until its state
    /// changes, for up to 30 seconds. It may also respond at once, so pause before the next.
    ///
    /// A held query does not count towards the merchant's rate limit. It does count towards the
    /// connection's limit, even after this future is dropped.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn long_poll(
        &self,
        request: &OrderRequest<'_>,
        poll: LongPoll,
        signer: &Signer,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.order(kind::QUERY, request, Some(poll), signer, deadline(poll)).await
    }

    /// As [`long_poll`](Self::long_poll), for a refund.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn long_poll_refund(
        &self,
        query: &QueryRefund<'_>,
        poll: LongPoll,
        signer: &Signer,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        self.query_follow_up(kind::QUERY_REFUND, query, Some(poll), signer, deadline(poll)).await
    }

    /// As [`long_poll`](Self::long_poll), for a share.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn long_poll_share(
        &self,
        query: &QueryRefund<'_>,
        poll: LongPoll,
        signer: &Signer,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        self.query_follow_up(kind::QUERY_SHARE, query, Some(poll), signer, deadline(poll)).await
    }
}

/// Returns over twice the hold time, because a request is resent after half of its deadline.
fn deadline(poll: LongPoll) -> Duration {
    let hold = Duration::from_millis(poll.hold_ms.min(LongPoll::HOLD_MAX_MS).into());
    hold * 2 + Duration::from_secs(5)
}
