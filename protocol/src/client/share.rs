//! Profit sharing.

use super::call::call;
use super::{
    Client, ClientError, Signer, WithParts, options, order_key, refund_reply, refund_with_parts,
};
use crate::message::{QueryRefund, RefundReply, Share, Watch, kind};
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
    ) -> Result<RefundReply, ClientError> {
        self.share_with_parts(share, signer, within).await.map(|it| it.reply)
    }

    /// As [`share`](Self::share), with the response's parts, which name the field at fault.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn share_with_parts(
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
        refund_with_parts(sent.await?)
    }

    /// Queries the share or finish that `out_refund_no` names. With `watch`, the site holds the
    /// query as in [`watch_refund`](Self::watch_refund).
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn query_share(
        &self,
        query: &QueryRefund<'_>,
        watch: Option<Watch>,
        signer: &Signer,
        within: Duration,
    ) -> Result<RefundReply, ClientError> {
        let signed =
            signer.sign(|auth, out| QueryRefund { auth, ..*query }.canonical_for_share(out));
        let query = QueryRefund { auth: signed.auth(), ..*query };
        let key = order_key(&query.mch_id, &query.order);
        let options = options(kind::QUERY_SHARE, Some(&query.mch_id), key, within)?;
        let options = if watch.is_some() { options.waiting(0) } else { options };
        let sent = call(self, options, |id, out| {
            signer.frame((kind::QUERY_SHARE, id), out, |out| {
                query.encode(out);
                if watch.is_some() {
                    Watch.encode(out);
                }
            });
        });
        refund_reply(sent.await?)
    }
}
