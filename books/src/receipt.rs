//! Receipts: one line, signed, for anybody to verify without the switch.

use crate::format::Index;
use crate::search::{Rows, Run, Search};
use crate::{Error, Filter, JwsError, KeySet, Kind, Line, ReceiptKey, View};
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use serde::{Deserialize, Serialize};

/// What a receipt states.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The deployment that recorded the line.
    pub cluster: String,
    /// The payment or refund.
    #[serde(flatten)]
    pub line: Line,
}

/// Names the line of a receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The merchant.
    pub mch_id: MchId,
    /// The merchant's number of the payment.
    pub out_trade_no: OutTradeNo,
    /// The merchant's number of the refund. `None`: the payment itself.
    pub out_refund_no: Option<OutRefundNo>,
    /// When it became final. `None`: all days are searched.
    pub at: Option<u64>,
}

impl View {
    /// The receipt as a compact JWS. `None`: the line is not booked. A line from a file is signed
    /// only if one of `keys` has sealed exactly that file.
    pub fn receipt(
        &self,
        wanted: &Wanted,
        cluster: &str,
        key: &ReceiptKey,
        keys: &KeySet,
    ) -> Result<Option<String>, Error> {
        let mut search = Search::new(&Filter {
            mch: Some(wanted.mch_id),
            out_trade_no: Some(wanted.out_trade_no),
            out_refund_no: wanted.out_refund_no,
            kind: wanted.out_refund_no.is_none().then_some(Kind::Payment),
            from: wanted.at,
            to: wanted.at.map(|at| at.saturating_add(1)),
            ..Filter::default()
        });
        for day in self.days_of(&search)?.into_iter().rev() {
            for run in self.runs(day, &search)? {
                if let Some(line) = self.proven_line(&run, &mut search, keys)? {
                    return Ok(Some(key.sign(TYP, &Receipt { cluster: cluster.into(), line })));
                }
            }
        }
        Ok(None)
    }

    fn proven_line(
        &self,
        run: &Run,
        search: &mut Search,
        keys: &KeySet,
    ) -> Result<Option<Line>, Error> {
        let line = search.lines(run)?.pop();
        let (Some(_), Run::File { file, group, .. }) = (&line, run) else { return Ok(line) };
        // Read again from the bytes that were hashed: the disk may have had others a moment ago.
        let data = self.books.sealed_data(file.name, keys)?;
        let index = Index::read(&data, file.name)?;
        let mut proven = None;
        if *group < index.groups.len() {
            let rows = Rows::File(index.group(*group, &data));
            proven = rows.lines(&search.select(&rows)?)?.pop();
        }
        proven.map(Some).ok_or(Error::Changed { file: data.path })
    }
}

impl KeySet {
    /// What a receipt states, if one of the keys has signed it.
    pub fn verify_receipt(&self, jws: &str) -> Result<Receipt, JwsError> {
        self.verify(TYP, jws)
    }
}

const TYP: &str = "payswitch-receipt+jwt";
