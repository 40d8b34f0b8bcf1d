//! Asks UnionPay for a merchant's settlement file (76/01), which comes inside the signed answer.

use super::codes::{self, Meaning};
use super::{UnionPay, answer, fields, request};
use crate::bill::value::Calendar;
use crate::bill::{Delivery, Downloads, Enclosures, Holder, NoTicket};
use crate::{HostTime, HttpRequest, Unsent};
use books::Day;
use data_encoding::BASE64_MIME;
use flate2::read::ZlibDecoder;
use std::io::Read;

/// Largest zip file, bytes.
const FILE_MAX: u64 = 256 << 20;

impl Downloads for UnionPay {
    fn holders(&self) -> Vec<Holder> {
        let holder = |id: &String| Holder { name: id.clone(), signers: vec![id.clone()] };
        self.accounts.keys().map(holder).collect()
    }

    /// The request names no year. The reader checks the one in the file's name.
    fn ask(
        &self,
        signer: &str,
        _: &str,
        day: Day,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<HttpRequest, Unsent> {
        let [_, month, day] = Calendar::new(day).date;
        let (date, now) = (format!("{month:02}{day:02}"), fields::time(now.0));
        let asked = [("settleDate", &*date), ("fileType", "00"), ("txnTime", &now)];
        let signed = request::signed(self.account(signer)?, ["76", "01", request::GENERAL], &asked);
        Ok(request::post("/", &signed))
    }

    fn delivery(&self) -> Delivery<'_> {
        Delivery::Enclosed(self)
    }
}

impl Enclosures for UnionPay {
    fn url(&self) -> &str {
        &self.urls.bills
    }

    fn file(&self, signer: &str, answer: &[u8], now: HostTime) -> Result<Vec<u8>, NoTicket> {
        let account = self.account(signer).map_err(|why| NoTicket::Refused(why.to_string()))?;
        let (fields, verified) = answer::open(account, answer, now);
        let refused = |why: &str| NoTicket::Refused(format!("{why}{}", answer::words(&fields)));
        verified.map_err(|why| refused(&format!("cannot verify UnionPay's response: {why}")))?;
        match fields.text("respCode") {
            codes::NO_FILE => Err(NoTicket::Absent),
            code if codes::meaning(code) != Meaning::Done => {
                Err(refused("UnionPay rejected the request"))
            }
            _ => inflate(fields.text("fileContent"), FILE_MAX)
                .map_err(|why| refused(&format!("UnionPay's fileContent {why}"))),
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
