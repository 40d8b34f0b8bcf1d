//! Adds and removes the receivers of a merchant's shares. The wallet keeps the list, and the log
//! records who requested each change.

use crate::api::{AddReceiverRequest, Done, RemoveReceiverRequest};
use crate::channel::wechatpay::receivers::{RELATIONS, ReceiverChange, ReceiverDetails};
use crate::channel::{AccountCall, alipay};
use crate::engine::kind_of_set;
use crate::engine::settings::{Change, Kind, Owner, Settings};
use crate::shared::approvals::{Approvals, Validity, in_effect, pending};
use crate::shared::request::{ApiError, ApiResult, Json, json, label, mch_id, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::{MchId, ShortText};
use protocol::message::Receiver;
use std::collections::BTreeSet;

/// The requests that wait for a second operator, by merchant and receiver.
pub(crate) type ReceiverApprovals = Approvals<(MchId, String), ReceiverRequest>;

#[derive(Clone, PartialEq)]
pub(crate) struct ReceiverRequest {
    mch_id: MchId,
    provider: &'static str,
    /// One account per set, because a share is paid by the account that took the payment.
    accounts: BTreeSet<String>,
    change: ReceiverChange,
}

pub(crate) async fn add(
    State(site): Site,
    Extension(operator): Operator,
    Json(body): Json<AddReceiverRequest>,
) -> ApiResult {
    let change = ReceiverChange { details: Some(details(&body)?), receiver: body.receiver };
    let request = ReceiverRequest::new(&site, &body.mch, change).await?;
    let mut operators = [operator, ShortText::EMPTY];
    if super::policy(&settings::read(&site, Owner::CLUSTER).await?).account_approval {
        let proposal = ((request.mch_id, request.change.receiver.clone()), request.clone());
        match site.receiver_approvals.submit(proposal, operator, &Validity::current(&site))? {
            Some(first) => operators = [first, operator],
            None => return Ok(pending(&request.describe())),
        }
    }
    let mut done = request.execute(&site, operators).await?;
    // Enable sharing only now: Alipay's confirmation proves that the seller has the contract.
    done += request.set_alipay_sharing(&site, operators, true).await?;
    Ok(in_effect(done))
}

/// A removal sends money nowhere and may be urgent, so it never waits for approval.
pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(RemoveReceiverRequest { mch, receiver, last }): Json<RemoveReceiverRequest>,
) -> ApiResult {
    let request =
        ReceiverRequest::new(&site, &mch, ReceiverChange { receiver, details: None }).await?;
    let operators = [operator, ShortText::EMPTY];
    // Disable sharing first, so that this also works for an account that Alipay rejects.
    let stopped = match last {
        true if !request.is_alipay() => return Err(ApiError::bad_request("last: only for Alipay")),
        true => request.set_alipay_sharing(&site, operators, false).await?,
        false => "",
    };
    let done = request.execute(&site, operators).await.map_err(|mut error| {
        error.message += stopped;
        error
    })?;
    Ok(json(&Done { done: done + stopped }))
}

fn details(body: &AddReceiverRequest) -> Result<ReceiverDetails, ApiError> {
    let name = label("name", body.name.as_deref().unwrap_or_default())?;
    if name.is_empty() && body.receiver.starts_with("MERCHANT_ID:") {
        return Err(ApiError::bad_request("name: a MERCHANT_ID needs its full legal name"));
    }
    let is_omitted = body.relation.is_empty() && body.receiver.starts_with("ALIPAY_USER_ID:");
    if !is_omitted && !RELATIONS.contains(&body.relation.as_str()) {
        return Err(ApiError::bad_request(format!("relation: one of {}", RELATIONS.join(", "))));
    }
    Ok(ReceiverDetails { relation: body.relation.clone(), name: name.to_owned() })
}

impl ReceiverRequest {
    async fn new(site: &Context, mch: &str, change: ReceiverChange) -> Result<Self, ApiError> {
        let Some(provider) = Receiver::parse(change.receiver.as_bytes()).map(Receiver::provider)
        else {
            return Err(ApiError::bad_request(
                "receiver: expected MERCHANT_ID:, PERSONAL_OPENID: or PERSONAL_SUB_OPENID: followed \
                 by an account, or ALIPAY_USER_ID: followed by 16 digits that start with 2088",
            ));
        };
        let mch_id = mch_id(mch)?;
        settings::read_at_leader(site, Owner::Merchant(mch_id)).await?;
        let accounts = wait(site.control.merchant_in_use(mch_id)).await?.accounts;
        let accounts = accounts.into_iter().filter(|it| kind_of_set(&it.provider) == provider);
        let accounts = BTreeSet::from_iter(accounts.map(|it| it.account));
        if accounts.is_empty() {
            return Err(ApiError::bad_request(format!(
                "mch: the merchant has no {provider} account"
            )));
        }
        Ok(Self { mch_id, provider, accounts, change })
    }

    fn is_alipay(&self) -> bool {
        self.provider == alipay::PROVIDER.kind
    }

    /// Turns profit sharing at Alipay on or off. Returns a remark if that changes anything.
    async fn set_alipay_sharing(
        &self,
        site: &Context,
        operators: [ShortText; 2],
        is_on: bool,
    ) -> Result<&'static str, ApiError> {
        let owner = Owner::Merchant(self.mch_id);
        if !self.is_alipay() || settings::read(site, owner).await?.shares_at_alipay() == is_on {
            return Ok("");
        }
        settings::update(site, operators, owner, |_| Ok(vec![Change::alipay_sharing(is_on)]))
            .await?;
        Ok(match is_on {
            true => "; the merchant's payments with profit_sharing can now go to Alipay",
            false => "; the merchant's payments with profit_sharing no longer go to Alipay",
        })
    }

    fn call(&self, site: &Context, stored: &Settings, account: &str) -> AccountCall {
        if !self.is_alipay() {
            return AccountCall::Receiver(self.change.clone());
        }
        // The adapter rejects a seller's account without a token.
        let token = stored
            .get(Kind::AlipayToken, account)
            .and_then(|it| site.kek.unwrap_setting(&self.mch_id, &it).ok())
            .map(|it| String::from_utf8_lossy(it.expose()).into_owned());
        AccountCall::AlipayReceiver(self.change.clone(), token.unwrap_or_default())
    }

    fn describe(&self) -> String {
        let ReceiverChange { receiver, details } = &self.change;
        let account = Vec::from_iter(self.accounts.iter().map(String::as_str)).join(" and ");
        match details {
            Some(it) if it.relation.is_empty() => format!("add {receiver} to account {account}"),
            Some(it) => format!("add {receiver} ({}) to account {account}", it.relation),
            None => format!("remove {receiver} from account {account}"),
        }
    }

    /// The record comes first, so that a crash cannot leave a receiver that nobody requested.
    async fn execute(&self, site: &Context, operators: [ShortText; 2]) -> Result<String, ApiError> {
        let (owner, text) = (Owner::Merchant(self.mch_id), self.describe());
        let (name, wallet) =
            if self.is_alipay() { (self.provider, "Alipay") } else { ("", "WeChat Pay") };
        let record = Change::set(Kind::ReceiverRequest, name, &text, b"");
        settings::update(site, operators, owner, |_| Ok(vec![record.clone()])).await?;
        let stored = settings::read(site, owner).await?;
        // All calls start at once, so that a frozen account cannot keep the change from the others.
        let calls =
            Vec::from_iter(self.accounts.iter().map(|account| {
                site.control.call_account(account, self.call(site, &stored, account))
            }));
        let (mut failure, mut confirmed) = (None, String::new());
        for (account, call) in self.accounts.iter().zip(calls) {
            match wait(call).await {
                Ok(_) => confirmed += &format!("; it succeeded at account {account}"),
                Err(error) => failure = Some(error),
            }
        }
        let Some(mut error) = failure else { return Ok(format!("{wallet} confirmed: {text}")) };
        error.message += &confirmed;
        Err(error)
    }
}
