//! Receipts: signed records that anybody can verify without access to the switch.

use crate::format::Index;
use crate::search::{Rows, Run, Search};
use crate::{
    BookRecord, Books, Day, Error, Filter, JwsError, KeySet, Kind, ReceiptKey, Scan, View,
};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use serde::{Deserialize, Serialize};

/// The signed content of a receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The deployment that made the record.
    pub cluster: String,
    /// The payment or refund.
    #[serde(flatten)]
    pub record: BookRecord,
    /// The amount of the payment that was refunded or reversed. It is `None` for a refund, in a
    /// receipt from an earlier release, or if the books lack later days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refunded: Option<i64>,
    /// The time at which `refunded` was correct, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
}

/// Identifies the record for which a receipt is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReceiptQuery {
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// The refund ID, or `None` for the payment itself.
    pub out_refund_no: Option<OutRefundNo>,
    /// The time at which the record became final, or `None` to search all days.
    pub at: Option<u64>,
}

impl View {
    /// Returns the receipt as a compact JWS, or `None` if the books lack the record. A record from
    /// a file is signed only if the file matches a seal (signature) made by one of `keys`.
    pub fn receipt(
        &self,
        query: &ReceiptQuery,
        cluster: &str,
        key: &ReceiptKey,
        keys: &KeySet,
    ) -> Result<Option<String>, Error> {
        let Some(mut draft) = self.draft_receipt(query, cluster, keys)? else { return Ok(None) };
        loop {
            if let Some(receipt) = draft.step()? {
                return Ok(Some(receipt.sign(key)));
            }
        }
    }

    /// The first step of [`Self::receipt`], which finds the record.
    pub fn draft_receipt(
        &self,
        query: &ReceiptQuery,
        cluster: &str,
        keys: &KeySet,
    ) -> Result<Option<ReceiptDraft>, Error> {
        let mut search = Search::new(&Filter {
            mch: Some(query.mch_id),
            out_trade_no: Some(query.out_trade_no),
            out_refund_no: query.out_refund_no,
            kind: Some(query.out_refund_no.map_or(Kind::Payment, |_| Kind::Refund)),
            from: query.at,
            to: query.at.map(|at| at.saturating_add(1)),
            ..Filter::default()
        });
        for day in self.days_of(&search)?.into_iter().rev() {
            for run in self.runs(day, &search)? {
                if let Some(record) = verified_records(&self.books, &run, &mut search, keys)?.pop()
                {
                    return self.draft(record, cluster, keys).map(Some);
                }
            }
        }
        Ok(None)
    }

    fn draft(
        &self,
        mut record: BookRecord,
        cluster: &str,
        keys: &KeySet,
    ) -> Result<ReceiptDraft, Error> {
        self.live.providers.name(std::slice::from_mut(&mut record));
        // A refund's leader may have had a slower clock, so the day before is searched if it is kept.
        let from =
            self.books.kept_from()?.unwrap_or(Day(0)).clamp(record.day().plus(-1), record.day());
        let filter = Filter {
            mch: Some(record.mch_id),
            transaction_id: Some(record.transaction_id),
            from: Some(from.start_ms()),
            ..Filter::default()
        };
        let is_payment = record.kind == Kind::Payment;
        let refunds = (record.net > 0).then(|| self.scan(&filter));
        let as_of = self.live.as_of.max(Some(record.at)).filter(|_| is_payment);
        let receipt =
            Receipt { cluster: cluster.into(), record, refunded: is_payment.then_some(0), as_of };
        Ok(ReceiptDraft { receipt, refunds, keys: keys.clone() })
    }
}

/// A receipt whose payment's refunds are being added up.
pub struct ReceiptDraft {
    receipt: Receipt,
    refunds: Option<Scan>,
    keys: KeySet,
}

impl ReceiptDraft {
    /// Searches one more row group, or returns the receipt if none is left.
    pub fn step(&mut self) -> Result<Option<Receipt>, Error> {
        let Self { receipt, refunds, keys } = self;
        let step = refunds.as_mut().and_then(|scan| {
            let books = scan.view.books.clone();
            scan.step(|search, run| {
                match search.records(run)?.iter().any(|record| record.net < 0) {
                    true => verified_records(&books, run, search, keys),
                    false => Ok(Vec::new()),
                }
            })
        });
        match step {
            None => return Ok(Some(receipt.clone())),
            Some(Ok(records)) => {
                for refund in records.iter().filter(|record| record.net < 0) {
                    receipt.refunded = receipt.refunded.map(|sum| sum - refund.net);
                    receipt.as_of = receipt.as_of.max(Some(refund.at));
                }
            }
            Some(Err(error)) => {
                (receipt.refunded, receipt.as_of) = (None, None);
                // A restored day or a copy still proves the payment itself.
                if !matches!(error, Error::NotKept(_) | Error::Unsealed { .. }) {
                    return Err(error);
                }
            }
        }
        Ok(None)
    }
}

impl Receipt {
    /// The compact JWS.
    pub fn sign(&self, key: &ReceiptKey) -> String {
        key.sign(TYP, self)
    }
}

fn verified_records(
    books: &Books,
    run: &Run,
    search: &mut Search,
    keys: &KeySet,
) -> Result<Vec<BookRecord>, Error> {
    let records = search.records(run)?;
    let (false, Run::File { file, group, .. }) = (records.is_empty(), run) else {
        return Ok(records);
    };
    // Read again from the bytes that were hashed, since the first read may have seen other data.
    let data = books.sealed_data(file.name, keys)?;
    let index = Index::read(&data, file.name)?;
    let mut verified = Vec::new();
    if *group < index.groups.len() {
        let rows = Rows::File(index.group(*group, &data));
        verified = rows.records(&search.select(&rows)?)?;
    }
    if verified.is_empty() { Err(Error::Changed { file: data.path }) } else { Ok(verified) }
}

impl KeySet {
    /// Verifies a receipt against the keys, and returns its content.
    pub fn verify_receipt(&self, jws: &str) -> Result<Receipt, JwsError> {
        self.verify(TYP, jws)
    }
}

const TYP: &str = "payswitch-receipt+jwt";
