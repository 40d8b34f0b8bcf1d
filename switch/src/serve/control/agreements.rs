//! Executes requests about agreements at their wallets. An agreement with a payment differs from
//! one without only in how the engine finds its attempts.

use super::account_calls::TIMEOUT;
use super::{NodeControl, spawn_reply};
use crate::admin::control::{ControlError, PendingReply};
use crate::admin::merchants::agreements::{Action, AgreementRequest, AgreementResult, Source};
use crate::channel::agreement::{Agreement, Failure, Inquiry};
use crate::channel::signing::Signing;
use crate::channel::{AccountCall, alipay, wechatpay};
use crate::engine::{AgreementAttempt, Engine, HistoryKey, RejectKind};
use crate::inspect::engines::Engines;
use crate::link::https::{HttpLink, grants};
use crate::secret::Kek;
use protocol::channel::order_digest;
use protocol::code::Scene;
use std::sync::Arc;
use tokio::time::timeout;

const RENEWAL: &str = "this payment is a renewal, which signs nothing; use the agreement's signing \
                       ID, or the order ID of the payment that signed it";

impl NodeControl {
    pub(super) fn query_agreement(
        &self,
        request: AgreementRequest,
    ) -> PendingReply<AgreementResult> {
        let (engines, shard) = (self.engines(), self.shard(&request.mch_id));
        let links = self.http_links.get().cloned().unwrap_or_default();
        let inquirer = Arc::new(Inquirer { links, kek: Arc::clone(&self.keys), request });
        spawn_reply(async move {
            let found = find_attempts(engines, shard, &inquirer.request).await?;
            Ok(match found {
                Ok(attempts) => inquirer.query_all(attempts).await,
                Err(failure) => Err(failure),
            })
        })
    }
}

async fn find_attempts(
    engines: Engines,
    shard: u16,
    request: &AgreementRequest,
) -> Result<Result<Vec<AgreementAttempt>, Failure>, ControlError> {
    let AgreementRequest { mch_id, id, kind, .. } = *request;
    let scene = request.scene.clone();
    if let Source::Standalone { account } = &request.source {
        let account = account.clone();
        let derive = move |it: &Engine| {
            it.standalone_agreement((kind, &scene), &mch_id, &id, account.as_deref())
        };
        let attempt = engines.read(shard, derive).await?.map_err(ControlError::Rejected)?;
        return Ok(Ok(vec![attempt]));
    }
    let key = HistoryKey::Digest(order_digest(&mch_id, &id));
    let read = move |it: &Engine| {
        let is_renewal = it.order_view(&mch_id, &id).is_some_and(|it| it.scene == Scene::Recurring);
        (it.agreement_attempts((kind, &scene), &mch_id, &id), is_renewal)
    };
    let (found, is_renewal) = engines.read_payment(shard, key, read).await?;
    let mut attempts = match found.ok_or(ControlError::Rejected(RejectKind::NoPayment.into()))? {
        Ok(attempts) if attempts.is_empty() && is_renewal => {
            return Ok(Err(Failure::Rejected(RENEWAL.to_owned())));
        }
        Ok(attempts) => attempts,
        Err(scenes) => {
            let why = format!("sign_scene: expected the payment's tag, {}", scenes.join(" or "));
            return Ok(Err(Failure::Invalid(why)));
        }
    };
    if !matches!(request.action, Action::Cancel) && attempts.iter().any(|it| it.is_paid) {
        attempts.retain(|it| it.is_paid);
    }
    if matches!(request.action, Action::Remind(_)) {
        // A payment may have both wallets' tags, and only WeChat Pay has notices.
        attempts.retain(|it| it.kind == kind);
    }
    Ok(Ok(attempts))
}

struct Inquirer {
    links: Vec<HttpLink>,
    kek: Arc<Kek>,
    request: AgreementRequest,
}

impl Inquirer {
    /// Fails unless every attempt has a result. Each has its own task, so that neither another's
    /// failure nor the caller's timeout interrupts a cancellation.
    async fn query_all(self: Arc<Self>, attempts: Vec<AgreementAttempt>) -> AgreementResult {
        let start = |attempt| tokio::spawn(timeout(TIMEOUT, Arc::clone(&self).query(attempt)));
        let tasks = Vec::from_iter(attempts.into_iter().map(start));
        let mut all = Vec::new();
        for task in tasks {
            let Ok(Ok(result)) = task.await else {
                return Err(Failure::Unavailable("the wallet did not respond in time".to_owned()));
            };
            all.push(result?);
        }
        let why = "only a WALLET payment at the wallet of this sign_scene can sign an agreement";
        Agreement::of_attempts(all).ok_or_else(|| Failure::Rejected(why.to_owned()))
    }

    async fn query(self: Arc<Self>, attempt: AgreementAttempt) -> AgreementResult {
        let mut inquiry = self.inquiry(&attempt)?;
        let mut agreement = loop {
            let content = self.send(&attempt, AccountCall::Agreement(inquiry.clone())).await?;
            if let Some(agreement) = inquiry.advance(&content)? {
                break agreement;
            }
        };
        if !self.is_standalone() {
            return Ok(agreement);
        }
        // A charge would go to another account, which does not know the number.
        if !attempt.is_current {
            agreement.hide_number();
        }
        if let Action::Offer(terms) = &self.request.action
            && agreement.may_be_signed()
        {
            let (terms, token) = (terms.clone(), self.token(&attempt)?);
            let signing = Signing { kind: attempt.kind, terms, code: attempt.charge_no, token };
            let content = self.send(&attempt, AccountCall::Offer(signing)).await?;
            agreement.offer = Some(Signing::read(&content)?);
        }
        agreement.account = Some(attempt.account.to_string());
        agreement.code = Some(attempt.charge_no.as_str().to_owned());
        Ok(agreement)
    }

    fn is_standalone(&self) -> bool {
        matches!(self.request.source, Source::Standalone { .. })
    }

    fn inquiry(&self, attempt: &AgreementAttempt) -> Result<Inquiry, Failure> {
        let AgreementAttempt { charge_no, ref scene, is_paid, .. } = *attempt;
        let cancels = matches!(self.request.action, Action::Cancel);
        let reminder = match self.request.action {
            Action::Remind(amount) => Some(amount),
            _ => None,
        };
        if reminder.is_some() && !attempt.is_current {
            let why = "the merchant's recurring charges no longer go to this agreement's account";
            return Err(Failure::Rejected(why.to_owned()));
        }
        if attempt.kind == wechatpay::PROVIDER.kind {
            let mut inquiry = wechatpay::agreement::Inquiry::new(charge_no, scene, cancels);
            inquiry.is_paid = is_paid;
            inquiry.is_standalone = self.is_standalone();
            inquiry.reminder = reminder;
            return Ok(Inquiry::WechatPay(inquiry));
        }
        let mut inquiry = alipay::agreement::Inquiry::new(charge_no, scene, cancels);
        inquiry.is_paid = is_paid;
        inquiry.is_standalone = self.is_standalone();
        inquiry.token = self.token(attempt)?;
        Ok(Inquiry::Alipay(inquiry))
    }

    /// Decrypts the seller's token at Alipay. Returns "" if the account has none.
    fn token(&self, attempt: &AgreementAttempt) -> Result<String, Failure> {
        let Some(wrapped) = &attempt.grant else { return Ok(String::new()) };
        grants::with_token(
            &self.kek,
            &self.request.mch_id,
            &attempt.account,
            wrapped,
            str::to_owned,
        )
        .ok_or_else(|| Failure::Unavailable(grants::WRONG_KEK.to_owned()))
    }

    async fn send(&self, attempt: &AgreementAttempt, call: AccountCall) -> Result<String, Failure> {
        let account = &*attempt.account;
        for link in &self.links {
            if let Some(result) = link.call_account(account, call.clone()).await {
                return result.map_err(Failure::Unavailable);
            }
        }
        Err(Failure::Rejected(match call {
            AccountCall::Agreement(Inquiry::Alipay(_)) => {
                format!("no Alipay channel has the keys or token of {account}")
            }
            AccountCall::Agreement(Inquiry::WechatPay(_)) => {
                format!("no `sign` or `agreement` channel has the API v2 key of {account}")
            }
            _ => format!("no `agreement` channel has the keys of {account}"),
        }))
    }
}
