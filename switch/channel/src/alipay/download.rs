//! Downloads Alipay's trade bills. A seller gets one bill for all its applications.

use super::envelope::Envelope;
use super::sellers::TOKEN;
use super::{Alipay, codes, request, response};
use crate::bill::{Delivery, Downloads, Holder, NoBill, Ticket, TicketDelivery};
use crate::{HostTime, HttpMessage, HttpRequest, Unsent, Unverified};
use books::Day;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;

const METHOD: &str = "alipay.data.dataservice.bill.downloadurl.query";
/// The domains of bills, which differ from the API's hosts in production and in the sandbox.
const DOMAINS: &[&str] = &[".alipay.com", ".alipaydev.com"];

#[derive(Deserialize, Default)]
#[serde(default)]
struct BillUrl {
    code: String,
    sub_code: String,
    bill_download_url: String,
    /// `EMPTY_DATA_WITH_BILL_FILE` if the day had no transactions.
    bill_file_code: String,
}

impl Downloads for Alipay {
    fn holders(&self) -> Vec<Holder> {
        let mut sellers = BTreeMap::<_, Vec<_>>::new();
        for (app_id, account) in &self.accounts {
            let seller = account
                .seller_id
                .as_ref()
                .filter(|_| !account.is_service_provider)
                .unwrap_or(app_id);
            sellers.entry(seller.clone()).or_default().push(app_id.clone());
        }
        sellers.into_iter().map(|(name, signers)| Holder { name, signers }).collect()
    }

    fn bill_request(
        &self,
        signer: &str,
        grant: &str,
        day: Day,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let content = json!({ "bill_type": "trade", "bill_date": day.to_string() });
        let account = self.acting_account(signer, grant)?;
        request::signed(account, METHOD, &content, &[(TOKEN, grant)], now).map(request::post)
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::Ticket(self)
    }
}

impl TicketDelivery for Alipay {
    fn ticket(&self, signer: &str, reply: &HttpMessage<'_>, _: HostTime) -> Result<Ticket, NoBill> {
        let rejected = |why: &str| {
            NoBill::Rejected(format!("{why} (HTTP {}{})", reply.status, response::remark(reply)))
        };
        let account = self
            .account(signer)
            .map_err(|_| rejected("no keys are configured for this account"))?;
        let envelope = Envelope::parse(reply.body).filter(|envelope| envelope.is_for(METHOD));
        let address = envelope.ok_or(Unverified::Unreadable).and_then(|it| {
            account.verify(it.content, it.sign.as_deref(), it.serial.as_deref())?;
            let content = crate::bill::decode(it.content);
            serde_json::from_str::<BillUrl>(&content).map_err(|_| Unverified::Unreadable)
        });
        let address =
            address.map_err(|why| rejected(&format!("cannot verify Alipay's response: {why}")))?;
        let sub_code = address.sub_code.to_ascii_uppercase();
        match (&*address.code, sub_code.trim_start_matches("ISP.")) {
            (codes::DONE, _) if !address.bill_download_url.is_empty() => {
                Ok(Ticket { url: address.bill_download_url, sha1: None, domains: DOMAINS })
            }
            (codes::DONE, _) if !address.bill_file_code.is_empty() => Err(NoBill::Absent),
            (_, "BILL_NOT_EXIST" | "NO_BILL_DATA") => Err(NoBill::Absent),
            _ => Err(rejected("Alipay rejected the request")),
        }
    }

    /// The URL itself authorises the download, so the request needs no signature.
    fn file_request(
        &self,
        _: &str,
        path: &str,
        _: HostTime,
        _: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let agent = concat!("payswitch/", env!("CARGO_PKG_VERSION")).to_owned();
        let headers = vec![("user-agent", agent)];
        Ok(HttpRequest { method: "GET", path: path.to_owned(), headers, body: String::new() })
    }
}
