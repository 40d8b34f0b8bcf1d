//! Downloads a merchant's settlement file (76/01), which comes inside the signed response.

use super::codes::{self, Meaning};
use super::{UnionPay, fields, request, response};
use crate::bill::value::BillDay;
use crate::bill::{Delivery, Downloads, EnclosedDelivery, Holder, NoBill};
use crate::{HostTime, HttpRequest, Unsent};
use books::Day;
use data_encoding::BASE64_MIME;
use flate2::read::ZlibDecoder;
use std::io::Read;

/// The maximum size of the zip file, in bytes.
const FILE_MAX: u64 = 256 << 20;

impl Downloads for UnionPay {
    fn holders(&self) -> Vec<Holder> {
        let holder = |id: &String| Holder { name: id.clone(), signers: vec![id.clone()] };
        self.accounts.keys().map(holder).collect()
    }

    /// The request has no year, so the reader checks the year in the file's name.
    fn bill_request(
        &self,
        signer: &str,
        _: &str,
        day: Day,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let [_, month, day] = BillDay::new(day).date;
        let (date, now) = (format!("{month:02}{day:02}"), fields::time(now.0));
        let params = [("settleDate", &*date), ("fileType", "00"), ("txnTime", &now)];
        let signed =
            request::signed(self.account(signer)?, ["76", "01", request::GENERAL], &params);
        Ok(request::post("/", &signed))
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::Enclosed(self)
    }
}

impl EnclosedDelivery for UnionPay {
    fn url(&self) -> &str {
        &self.urls.bills
    }

    fn file(&self, signer: &str, response: &[u8], now: HostTime) -> Result<Vec<u8>, NoBill> {
        let account = self.account(signer).map_err(|why| NoBill::Rejected(why.to_string()))?;
        let (fields, verified) = response::parse(account, response, now);
        let rejected =
            |why: &str| NoBill::Rejected(format!("{why}{}", response::remark_of(&fields)));
        verified.map_err(|why| rejected(&format!("cannot verify UnionPay's response: {why}")))?;
        match fields.text("respCode") {
            codes::NO_FILE => Err(NoBill::Absent),
            code if codes::meaning(code) != Meaning::Done => {
                Err(rejected("UnionPay rejected the request"))
            }
            _ => inflate(fields.text("fileContent"), FILE_MAX)
                .map_err(|why| rejected(&format!("UnionPay's fileContent {why}"))),
        }
    }
}

pub(super) fn inflate(content: &str, bytes_max: u64) -> Result<Vec<u8>, String> {
    let packed = BASE64_MIME.decode(content.as_bytes()).map_err(|_| "is not Base64")?;
    let mut file = Vec::new();
    match ZlibDecoder::new(&*packed).take(bytes_max + 1).read_to_end(&mut file) {
        Ok(0) => Err("is empty".into()),
        Ok(len) if len as u64 > bytes_max => Err(format!("has more than {bytes_max} bytes")),
        Ok(_) => Ok(file),
        Err(error) => Err(format!("cannot be unpacked: {error}")),
    }
}
