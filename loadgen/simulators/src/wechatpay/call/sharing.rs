//! Parses the calls of profit sharing. Their fields are those of the official Go SDK.

use super::{Call, Parser, Party, Rejected, decoded, invalid, is_id};
use crate::wechatpay::sharing::receivers::Change;
use serde::Deserialize;

/// A call about one share, or about a finish, which unfreezes the rest of a payment.
#[derive(Clone, Debug, PartialEq)]
pub(in super::super) struct Sharing {
    pub(in super::super) transaction_id: String,
    pub(in super::super) out_order_no: String,
    pub(in super::super) step: Step,
}

#[derive(Clone, Debug, PartialEq)]
pub(in super::super) enum Step {
    /// The receiver as `TYPE:ACCOUNT`, and the amount.
    Share(String, i64),
    Finish,
    Query,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ShareBody {
    appid: String,
    sub_appid: Option<String>,
    sub_mchid: Option<String>,
    transaction_id: String,
    out_order_no: String,
    receivers: Vec<Receiver>,
    unfreeze_unsplit: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Receiver {
    #[serde(rename = "type")]
    kind: String,
    account: String,
    amount: i64,
    description: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FinishBody {
    sub_mchid: Option<String>,
    transaction_id: String,
    out_order_no: String,
    description: String,
}

impl Parser<'_> {
    pub(super) fn share(&self) -> Result<(Call, Party), Rejected> {
        let body: ShareBody = self.body()?;
        let ([to], false) = (&body.receivers[..], body.unfreeze_unsplit) else {
            return Err(invalid("only one receiver, without unfreeze_unsplit, is simulated"));
        };
        check_description(&to.description)?;
        if to.amount < 1 || body.appid.is_empty() {
            return Err(invalid("an appid, and an amount of at least 1 fen"));
        }
        if to.kind == "PERSONAL_SUB_OPENID" && body.sub_appid.is_none() {
            return Err(invalid("PERSONAL_SUB_OPENID needs sub_appid"));
        }
        let step = Step::Share(format!("{}:{}", to.kind, to.account), to.amount);
        let party = Party {
            appid: body.appid,
            sub_appid: body.sub_appid,
            ..self.signer_for(body.sub_mchid)
        };
        Ok((call(body.transaction_id, body.out_order_no, step)?, party))
    }

    pub(super) fn receiver(&self, adds: bool) -> Result<(Call, Party), Rejected> {
        let mut change: Change = self.body()?;
        change.validate(adds)?;
        change.serial = self.raw.serial.into();
        let Change { appid, sub_appid, sub_mchid, .. } = change.clone();
        let party = Party { appid, sub_appid, ..self.signer_for(sub_mchid) };
        Ok((Call::Receiver(Box::new(change)), party))
    }

    pub(super) fn finish(&self) -> Result<(Call, Party), Rejected> {
        let body: FinishBody = self.body()?;
        check_description(&body.description)?;
        Ok((
            call(body.transaction_id, body.out_order_no, Step::Finish)?,
            self.signer_for(body.sub_mchid),
        ))
    }

    pub(super) fn query_share(&self, id: &str) -> Result<(Call, Party), Rejected> {
        let transaction_id = self.parameter("transaction_id")?.unwrap_or_default();
        let party = self.signer_for(self.parameter("sub_mchid")?);
        Ok((call(transaction_id, decoded(id)?, Step::Query)?, party))
    }
}

fn call(transaction_id: String, out_order_no: String, step: Step) -> Result<Call, Rejected> {
    if !is_id(&transaction_id, 1..=32, "") || !is_id(&out_order_no, 1..=64, "_-|*@") {
        return Err(invalid("transaction_id or out_order_no"));
    }
    Ok(Call::Sharing(Box::new(Sharing { transaction_id, out_order_no, step })))
}

fn check_description(text: &str) -> Result<(), Rejected> {
    let fits = (1..=80).contains(&text.len()) && text.chars().all(|it| it.len_utf8() < 4);
    if fits { Ok(()) } else { Err(invalid("description: 1 to 80 bytes, without emoji")) }
}
