//! Profit sharing.

use super::call::call;
use super::{Client, ClientError, Signer, WithParts, options, order_key, refund_reply};
use crate::message::{QueryRefund, RefundReply, Share, kind};
use std::time::Duration;

impl Client {
    /// Shares a payment that has [`Share::TAG`], or finishes sharing it.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn share(
        &self,
        share: &Share<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        let signed = signer.sign(|auth, out| Share { auth, ..*share }.canonical(out));
        let share = Share { auth: signed.auth(), ..*share };
        let mut body = Vec::new();
        share.encode(&mut body);
        Share::decode_with_parts(&body).map_err(ClientError::Invalid)?;
        let key = order_key(&share.mch_id, &share.order);
        let options = options(kind::SHARE, Some(&share.mch_id), key, within)?;
        let sent = call(self, options.waiting(share.wait_ms), |id, out| {
            signer.frame((kind::SHARE, id), out, |out| share.encode(out));
        });
        refund_reply(sent.await?)
    }

    /// Queries the share or finish that `out_refund_no` names.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn query_share(
        &self,
        query: &QueryRefund<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<RefundReply>, ClientError> {
        self.query_follow_up(kind::QUERY_SHARE, query, None, signer, within).await
    }
}
