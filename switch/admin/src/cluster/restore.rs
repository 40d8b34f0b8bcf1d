//! The commands that end a restore (docs/reference/restore-window.md).

use crate::api::{LostRow, RestoreFinishRequest, RestoreImportRequest, RestoreResumeRequest};
use crate::engine::input::AdminCommand;
use crate::engine::{IMPORT_BATCH_MAX, ListPeriod, LostEntry};
use crate::shared::command::Command;
use crate::shared::request::{Refusal, currency, mch_id, out_trade_no, text};
use protocol::channel::order_digest;
use protocol::id::ShortText;
use switch_base::queues::card::contains_card_number;

impl Command for RestoreResumeRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        Ok(AdminCommand::ReleaseChannels { keep_held: true })
    }
}

impl Command for RestoreFinishRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        Ok(AdminCommand::FinishRestore { channel: self.channel })
    }
}

impl Command for RestoreImportRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        if self.entries.len().max(self.periods.len()) > IMPORT_BATCH_MAX {
            return Err(Refusal::bad_request(format!(
                "entries, periods: at most {IMPORT_BATCH_MAX}"
            )));
        }
        let entries = self.entries.iter().map(entry).collect::<Result<_, _>>()?;
        let periods = self
            .periods
            .into_iter()
            .map(|it| ListPeriod { provider: it.provider, from_ms: it.from_ms, to_ms: it.to_ms })
            .collect();
        Ok(AdminCommand::ImportLost {
            channel: self.channel,
            entries,
            periods,
            is_complete: self.complete,
        })
    }
}

fn entry(row: &LostRow) -> Result<LostEntry, Refusal> {
    let is_refund = match &*row.kind {
        "charge" => false,
        "refund" => true,
        _ => return Err(Refusal::bad_request("kind: expected charge or refund")),
    };
    // An acquirer's list has card numbers in its other columns.
    let is_ours = crate::engine::parse_digest(row.id.as_bytes()).is_some();
    if !is_ours
        && [&row.id, &row.reference].iter().any(|it| contains_card_number(it.as_bytes(), b""))
    {
        return Err(Refusal::bad_request("id or reference: it looks like a card number"));
    }
    let order = match (&*row.mch, &*row.out_trade_no) {
        ("", "") => None,
        (mch, order) => Some(order_digest(&mch_id(mch)?, &out_trade_no(order)?)),
    };
    let reference = ShortText::truncated(row.reference.as_bytes());
    Ok(LostEntry {
        order,
        is_refund,
        id: text("id", &row.id)?,
        amount: row.amount,
        currency: currency(&row.currency)?,
        account: row.account.as_str().into(),
        reference: reference
            .ok_or_else(|| Refusal::bad_request("reference: expected printable ASCII"))?,
        is_imported: true,
    })
}
