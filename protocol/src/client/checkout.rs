//! Requests that only the hosted checkout sends.

use super::call::call;
use super::{Client, ClientError, Signer, WithParts, options, order_reply, stream_key};
use crate::frame;
use crate::id::MchId;
use crate::message::{DomainToken, OAuthCode, OrderReply, Pay, kind};
use std::time::Duration;

impl Client {
    /// Records a payment link under `out_trade_no`. The signer needs the merchant's
    /// [role](Signer::for_checkout), and the reply has its [`LinkTerms`](crate::message::LinkTerms).
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn create_link(
        &self,
        terms: &Pay<'_>,
        signer: &Signer,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        self.send_pay(kind::LINK, terms, signer, within).await
    }

    /// Has a site exchange an OAuth code, if possible the site that leads this merchant. The reply
    /// has the [`Openid`](crate::message::Openid), or the [`Detail`](crate::message::Detail) of a
    /// failure. With neither, the code names no payer.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn exchange_code(
        &self,
        mch_id: &MchId,
        code: &OAuthCode<'_>,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let key = stream_key(mch_id, code.code.as_bytes());
        // A code works once, so a copy for another site must wait as long as it can.
        let options = options(kind::OAUTH, Some(mch_id), key, within)?.waiting(u32::MAX);
        let sent = call(self, options, |id, out| {
            let start = frame::begin(out, kind::OAUTH, id);
            code.encode(out);
            frame::end(out, start);
        });
        order_reply(sent.await?)
    }

    /// Asks whether an account has this domain verification file. If so, the reply's code is `OK`.
    ///
    /// # Errors
    /// [`ClientError`]; a rejection by the switch is an `Ok` with its code.
    pub async fn find_domain_token(
        &self,
        token: &DomainToken,
        within: Duration,
    ) -> Result<WithParts<OrderReply>, ClientError> {
        let sent = call(self, options(kind::DOMAIN_TOKEN, None, 0, within)?, |id, out| {
            let start = frame::begin(out, kind::DOMAIN_TOKEN, id);
            token.encode(out);
            frame::end(out, start);
        });
        order_reply(sent.await?)
    }
}
