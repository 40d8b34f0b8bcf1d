//! Asks WeChat Pay for a trade bill. A partner gets one bill for all its merchants.

use super::request::{Unsigned, signed};
use super::{WechatPay, answer, platform, refusal};
use crate::bill::{Delivery, Downloads, Holder, NoTicket, Ticket, Tickets};
use crate::{HostTime, HttpMessage, HttpRequest, Unsent};
use books::Day;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::Deserialize;

#[derive(Deserialize)]
struct Address {
    hash_type: String,
    hash_value: String,
    download_url: String,
}

impl Downloads for WechatPay {
    fn holders(&self) -> Vec<Holder> {
        let holder = |mchid: &String| Holder { name: mchid.clone(), signers: vec![mchid.clone()] };
        self.accounts.keys().map(holder).collect()
    }

    fn ask(
        &self,
        signer: &str,
        _: &str,
        day: Day,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let path = format!("/v3/bill/tradebill?bill_date={day}&bill_type=ALL&tar_type=GZIP");
        self.fetch(signer, &path, now, nonce)
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::Ticket(self)
    }
}

impl Tickets for WechatPay {
    fn ticket(
        &self,
        signer: &str,
        heard: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Ticket, NoTicket> {
        let refused = |why: &str| NoTicket::Refused(refusal(why, heard));
        let account = self
            .accounts
            .get(signer)
            .ok_or_else(|| refused("no keys are configured for this account"))?;
        platform::verify(&account.platform, heard, now)
            .map_err(|why| refused(&format!("cannot verify WeChat Pay's response: {why}")))?;
        match &*answer::remark(heard).code {
            "" => {}
            "NO_STATEMENT_EXIST" => return Err(NoTicket::Absent),
            "STATEMENT_CREATING" => return Err(NoTicket::Unfinished),
            _ => return Err(refused("WeChat Pay rejected the request")),
        }
        let ticket = |address: Address| {
            let sha1 = HEXLOWER_PERMISSIVE.decode(address.hash_value.as_bytes()).ok()?;
            let ticket = Ticket { url: address.download_url, sha1: Some(sha1), domains: &[] };
            (address.hash_type == "SHA1").then_some(ticket)
        };
        let read = serde_json::from_slice(heard.body).ok().and_then(ticket);
        read.ok_or_else(|| refused("WeChat Pay's response lacks a download URL with a SHA-1 hash"))
    }

    fn fetch(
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
