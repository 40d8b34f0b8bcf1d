//! Adds and removes the receivers of a merchant's shares. WeChat Pay keeps the list, and the log
//! records who requested each change.

use crate::api::{AddReceiverRequest, Done, RemoveReceiverRequest};
use crate::channel::wechatpay::receivers::{RELATIONS, ReceiverChange, ReceiverDetails};
use crate::channel::{AccountCall, wechatpay};
use crate::engine::kind_of_set;
use crate::engine::settings::{Change, Kind, Owner};
use crate::shared::approvals::{Approvals, Moment, in_effect, pending};
use crate::shared::request::{Json, Refusal, Routed, json, label, mch_id, wait};
use crate::shared::{Context, Operator, Site, settings};
use axum::extract::{Extension, State};
use protocol::id::{MchId, ShortText};
use protocol::message::Receiver;
use std::collections::BTreeSet;

/// By merchant and receiver.
pub(crate) type ReceiverApprovals = Approvals<(MchId, String), Request>;

#[derive(Clone, PartialEq)]
pub(crate) struct Request {
    mch_id: MchId,
    /// One for each set, because a share is paid by the account that took the payment.
    accounts: BTreeSet<String>,
    change: ReceiverChange,
}

pub(crate) async fn add(
    State(site): Site,
    Extension(operator): Operator,
    Json(body): Json<AddReceiverRequest>,
) -> Routed {
    let change = ReceiverChange { details: Some(details(&body)?), receiver: body.receiver };
    let request = Request::new(&site, &body.mch, change).await?;
    let mut operators = [operator, ShortText::EMPTY];
    if super::policy(&settings::read(&site, Owner::CLUSTER).await?).account_approval {
        let proposal = ((request.mch_id, request.change.receiver.clone()), request.clone());
        match site.receiver_approvals.submit(proposal, operator, &Moment::at(&site))? {
            Some(first) => operators = [first, operator],
            None => return Ok(pending(&request.describe())),
        }
    }
    Ok(in_effect(request.execute(&site, operators).await?))
}

/// A removal sends money nowhere and may be urgent, so it never waits for approval.
pub(crate) async fn remove(
    State(site): Site,
    Extension(operator): Operator,
    Json(RemoveReceiverRequest { mch, receiver }): Json<RemoveReceiverRequest>,
) -> Routed {
    let request = Request::new(&site, &mch, ReceiverChange { receiver, details: None }).await?;
    Ok(json(&Done { done: request.execute(&site, [operator, ShortText::EMPTY]).await? }))
}

fn details(body: &AddReceiverRequest) -> Result<ReceiverDetails, Refusal> {
    let name = label("name", body.name.as_deref().unwrap_or_default())?;
    if name.is_empty() && body.receiver.starts_with("MERCHANT_ID:") {
        return Err(Refusal::bad_request("name: a MERCHANT_ID needs its full legal name"));
    }
    if !RELATIONS.contains(&body.relation.as_str()) {
        return Err(Refusal::bad_request(format!("relation: one of {}", RELATIONS.join(", "))));
    }
    Ok(ReceiverDetails { relation: body.relation.clone(), name: name.to_owned() })
}

impl Request {
    async fn new(site: &Context, mch: &str, change: ReceiverChange) -> Result<Self, Refusal> {
        if Receiver::parse(change.receiver.as_bytes()).is_none() {
            return Err(Refusal::bad_request(
                "receiver: expected TYPE:ACCOUNT, such as MERCHANT_ID:1900000110",
            ));
        }
        let mch_id = mch_id(mch)?;
        settings::read_at_leader(site, Owner::Merchant(mch_id)).await?;
        let accounts = wait(site.control.merchant_in_use(mch_id)).await?.accounts;
        let accounts =
            accounts.into_iter().filter(|it| kind_of_set(&it.service) == wechatpay::SERVICE.kind);
        let accounts = BTreeSet::from_iter(accounts.map(|it| it.account));
        if accounts.is_empty() {
            return Err(Refusal::bad_request("mch: the merchant has no wechatpay account"));
        }
        Ok(Self { mch_id, accounts, change })
    }

    fn describe(&self) -> String {
        let ReceiverChange { receiver, details } = &self.change;
        let account = Vec::from_iter(self.accounts.iter().map(String::as_str)).join(" and ");
        match details {
            Some(it) => format!("add {receiver} ({}) to account {account}", it.relation),
            None => format!("remove {receiver} from account {account}"),
        }
    }

    /// The record comes first, so that a crash cannot leave a receiver that nobody requested.
    async fn execute(self, site: &Context, operators: [ShortText; 2]) -> Result<String, Refusal> {
        let (owner, text) = (Owner::Merchant(self.mch_id), self.describe());
        let record = Change::set(Kind::ReceiverRequest, "", &text, b"");
        settings::update(site, operators, owner, |_| Ok(vec![record.clone()])).await?;
        // All calls start at once, so that a frozen account cannot keep the change from the others.
        let calls = Vec::from_iter(self.accounts.iter().map(|account| {
            site.control.call_account(account, AccountCall::Receiver(self.change.clone()))
        }));
        let (mut failure, mut confirmed) = (None, String::new());
        for (account, call) in self.accounts.iter().zip(calls) {
            match wait(call).await {
                Ok(_) => confirmed += &format!("; it succeeded at account {account}"),
                Err(error) => failure = Some(error),
            }
        }
        let Some(mut error) = failure else { return Ok(format!("WeChat Pay confirmed: {text}")) };
        error.message += &confirmed;
        Err(error)
    }
}
