//! Authorisations and their captures.

use super::call::call;
use super::{Client, ClientError, Signer, WithParts, options, order_key, order_reply};
use crate::message::{Capture, OrderReply, Pay, kind};
use std::time::Duration;

impl Client {
    /// Reserves the amount until `time_expire_ms`. On success the reply is `WAIT_PAYER` with an
    /// [`authorised`](WithParts::authorised) amount. [`close`](Self::close) voids it.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn authorise(
        &self,
        pay: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.send_pay(kind::AUTHORISE, pay, signer, within).await
    }

    /// Takes all or part of an authorised amount, once. On success the payment is `PAID`.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn capture(
        &self,
        capture: &Capture<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let signed = signer.sign(|auth, out| Capture { auth, ..*capture }.canonical(out));
        let capture = Capture { auth: signed.auth(), ..*capture };
        let key = order_key(&capture.mch_id, &capture.order);
        let options = options(kind::CAPTURE, Some(&capture.mch_id), key, within)?;
        let sent = call(self, options.waiting(capture.wait_ms), |id, out| {
            signer.frame((kind::CAPTURE, id), out, |out| capture.encode(out));
        });
        order_reply(sent.await?)
    }
}
