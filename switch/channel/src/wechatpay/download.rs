//! Downloads a trade bill from WeChat Pay. A partner gets one bill for all its merchants.

use super::request::{Unsigned, signed};
use super::{WechatPay, platform, rejection, response};
use crate::bill::{Delivery, Downloads, Holder, NoBill, Ticket, TicketDelivery};
use crate::{HostTime, HttpMessage, HttpRequest, Unsent};
use books::Day;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::Deserialize;

#[derive(Deserialize)]
struct BillLocation {
    hash_type: String,
    hash_value: String,
    download_url: String,
}

impl Downloads for WechatPay {
    fn holders(&self) -> Vec<Holder> {
        let holder = |mchid: &String| Holder { name: mchid.clone(), signers: vec![mchid.clone()] };
        self.accounts.keys().map(holder).collect()
    }

    fn bill_request(
        &self,
        signer: &str,
        _: &str,
        day: Day,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let path = format!("/v3/bill/tradebill?bill_date={day}&bill_type=ALL&tar_type=GZIP");
        self.file_request(signer, &path, now, nonce)
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::Ticket(self)
    }
}

impl TicketDelivery for WechatPay {
    fn ticket(
        &self,
        signer: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Ticket, NoBill> {
        let rejected = |why: &str| NoBill::Rejected(rejection(why, response));
        let account = self
            .accounts
            .get(signer)
            .ok_or_else(|| rejected("no keys are configured for this account"))?;
        platform::verify(&account.platform, response, now)
            .map_err(|why| rejected(&format!("cannot verify WeChat Pay's response: {why}")))?;
        match &*response::remark(response).code {
            "" => {}
            "NO_STATEMENT_EXIST" => return Err(NoBill::Absent),
            "STATEMENT_CREATING" => return Err(NoBill::Unfinished),
            _ => return Err(rejected("WeChat Pay rejected the request")),
        }
        let ticket = |location: BillLocation| {
            let sha1 = HEXLOWER_PERMISSIVE.decode(location.hash_value.as_bytes()).ok()?;
            let ticket = Ticket { url: location.download_url, sha1: Some(sha1), domains: &[] };
            (location.hash_type == "SHA1").then_some(ticket)
        };
        let read = serde_json::from_slice(response.body).ok().and_then(ticket);
        read.ok_or_else(|| rejected("WeChat Pay's response lacks a download URL with a SHA-1 hash"))
    }

    fn file_request(
        &self,
        signer: &str,
        path: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let account = self.accounts.get(signer).ok_or(Unsent::NoKeys)?;
        Ok(signed(account, Unsigned::get(path.to_owned()), now, nonce))
    }
}
