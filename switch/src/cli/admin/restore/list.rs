//! A list of lost charges and refunds: reads it, has the site check all of it, and imports it.

use super::super::decide::sheet;
use super::super::show::amount;
use crate::admin::api::{Done, LostPeriod, LostRow, RestoreImportRequest, RowProblem};
use crate::admin::client::{Client, ClientError};
use crate::bills::compare::ListedRows;
use crate::cli::{Exit, Failure};
use crate::engine::{IMPORT_BATCH_MAX, LOST_MAX};
use std::collections::{BTreeMap, HashSet};
use std::error::Error;
use std::io::Read;

/// Enough for a full list with every column.
const FILE_MIB_MAX: u64 = 256;
/// The most problems that are reported.
const PROBLEMS_MAX: usize = 20;

/// The content of an import file.
#[derive(Default)]
pub(super) struct List {
    /// Rows with line numbers. Charges come first, because a card refund needs its charge.
    rows: Vec<(u64, LostRow)>,
    periods: Vec<LostPeriod>,
    /// What the periods' `reference` says, such as that a day had no bill.
    remarks: Vec<String>,
}

impl List {
    /// Totals that let the operator spot a wrong file or unit before the irreversible `finish`.
    pub(super) fn summary(&self) -> String {
        let part = |kind: &str| {
            let (mut count, mut sums) = (0, BTreeMap::<&str, i64>::new());
            for (_, row) in self.rows.iter().filter(|(_, row)| row.kind == kind) {
                let sum = sums.entry(&row.currency).or_default();
                (count, *sum) = (count + 1, sum.saturating_add(row.amount));
            }
            let sums =
                Vec::from_iter(sums.iter().map(|(of, sum)| format!("{} {of}", amount(*sum, of))));
            match count {
                0 => format!("{kind}s: 0"),
                _ => format!("{kind}s: {count} ({})", sums.join(", ")),
            }
        };
        format!("{}, {}{}", part("charge"), part("refund"), self.remarks.concat())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Ends the periods at this time. That of an account with a `/` stays, because it may replace
    /// the queries of a closed account. Its signer needs a period too.
    pub(super) fn end_at(&mut self, end_ms: u64) {
        let whole = self.periods.iter_mut().filter(|it| !it.account.contains('/'));
        whole.for_each(|it| it.to_ms = it.to_ms.min(end_ms));
    }

    /// Imports nothing unless every row is valid.
    pub(super) fn import(&self, client: &Client, channel: u16) -> Result<Done, Failure> {
        let problems = self.problems(client, channel)?;
        if !problems.is_empty() {
            return Err(Failure::new(Exit::Failed, report(problems)));
        }
        for rows in self.rows.chunks(IMPORT_BATCH_MAX) {
            client.post::<Done>("/v1/restore/import", &self.batch(channel, rows))?;
        }
        let periods = self.periods.clone();
        let last = RestoreImportRequest { channel, entries: Vec::new(), complete: true, periods };
        Ok(client.post("/v1/restore/import", &last)?)
    }

    /// One period of each provider lets the site reject a list for another channel.
    fn batch(&self, channel: u16, rows: &[(u64, LostRow)]) -> RestoreImportRequest {
        let mut providers = HashSet::new();
        let periods = self.periods.iter().filter(|it| providers.insert(&it.provider)).cloned();
        let entries = rows.iter().map(|(_, row)| row.clone()).collect();
        RestoreImportRequest { channel, entries, complete: false, periods: periods.collect() }
    }

    fn problems(&self, client: &Client, channel: u16) -> Result<Vec<(u64, String)>, ClientError> {
        let charges = self.rows.iter().filter(|(_, row)| row.kind == "charge" && row.amount > 0);
        let charged: HashSet<_> = charges.map(|(_, row)| (&row.mch, &row.out_trade_no)).collect();
        let mut all = Vec::new();
        for rows in self.rows.chunks(IMPORT_BATCH_MAX) {
            let problems: Vec<RowProblem> =
                client.post("/v1/restore/check", &self.batch(channel, rows))?;
            all.extend(problems.into_iter().filter_map(|problem| {
                let (line, row) = rows.get(problem.row)?;
                let has_charge = charged.contains(&(&row.mch, &row.out_trade_no));
                (!problem.needs_charge || !has_charge).then_some((*line, problem.message))
            }));
        }
        Ok(all)
    }
}

/// Formats the problems. It never suggests deleting a row, whose money could then move again.
fn report(mut problems: Vec<(u64, String)>) -> String {
    problems.sort_unstable();
    let lines =
        problems.iter().take(PROBLEMS_MAX).map(|(line, why)| format!("\n  line {line}: {why}"));
    format!("nothing was imported. Invalid lines: {}{}", problems.len(), lines.collect::<String>())
}

pub(super) fn read(file: impl Read) -> Result<List, Box<dyn Error>> {
    let (mut bytes, mut file) = (Vec::new(), file.take(FILE_MIB_MAX << 20));
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(format!("must be smaller than {FILE_MIB_MAX} MiB").into());
    }
    let mut reader = sheet::open(&bytes)?;
    let header: Vec<_> = reader.headers()?.iter().map(str::to_ascii_lowercase).collect();
    check_header(&header)?;
    let (mut list, mut problems) = (List::default(), Vec::new());
    let (mut charges, mut refunds) = (ListedRows::default(), HashSet::new());
    for record in reader.records() {
        let record = record?;
        let line = record.position().map_or(0, csv::Position::line);
        let cell =
            |name: &str| header.iter().position(|it| it == name).map_or("", |at| &record[at]);
        if cell("kind") == "period" && !cell("reference").is_empty() {
            let [account, from, remark] = ["account", "from", "reference"].map(cell);
            list.remarks.push(format!("\n  account {account}, from {from}: {remark}"));
        }
        let added = match cell("kind") {
            "period" => period(cell).map(|period| list.periods.push(period)),
            "charge" if !charges.insert(cell("id"), cell("account"), cell("reference")) => {
                Err("duplicate ID: give each row its own, or each charge of an order its account"
                    .into())
            }
            "refund" if !refunds.insert(cell("id").to_owned()) => {
                Err("duplicate ID: give each row its own".into())
            }
            "charge" | "refund" => row(cell).map(|row| list.rows.push((line, row))),
            _ if record.iter().all(str::is_empty) => Ok(()),
            _ => Err("kind: expected charge, refund or period".into()),
        };
        problems.extend(added.err().map(|why| (line, why)));
    }
    if !problems.is_empty() {
        return Err(report(problems).into());
    }
    if list.rows.len() > LOST_MAX {
        let page = "docs/reference/restore-window.md#longer-lists";
        return Err(format!("a channel is limited to {LOST_MAX} entries ({page})").into());
    }
    // Neighbouring IDs share a page of the site's list, which makes a batch cheap.
    list.rows.sort_unstable_by(|(_, a), (_, b)| (&a.kind, &a.id).cmp(&(&b.kind, &b.id)));
    Ok(list)
}

fn check_header(header: &[String]) -> Result<(), String> {
    let required = ["kind", "id", "amount", "currency"];
    let optional = ["reference", "account", "mch", "out_trade_no", "from", "to"];
    let count = |name: &str| header.iter().filter(|it| *it == name).count();
    if let Some(name) = required.into_iter().find(|it| count(it) == 0) {
        return Err(format!("the header has no column `{name}`"));
    }
    let is_valid = |name: &str| {
        name.is_empty()
            || count(name) == 1 && (required.contains(&name) || optional.contains(&name))
    };
    let wrong = header.iter().find(|it| !is_valid(it));
    wrong.map_or(Ok(()), |name| Err(format!("column `{name}` is unknown or repeated")))
}

fn row<'a>(cell: impl Fn(&str) -> &'a str) -> Result<LostRow, String> {
    Ok(LostRow {
        kind: cell("kind").into(),
        id: cell("id").into(),
        amount: cell("amount").parse().map_err(|_| "amount: use minor units, 1000 for 10.00")?,
        currency: cell("currency").into(),
        account: cell("account").into(),
        reference: cell("reference").into(),
        mch: cell("mch").into(),
        out_trade_no: cell("out_trade_no").into(),
    })
}

fn period<'a>(cell: impl Fn(&str) -> &'a str) -> Result<LostPeriod, String> {
    let time = |name: &str| {
        let time = cell(name).parse::<jiff::Timestamp>().ok();
        let ms = time.and_then(|it| u64::try_from(it.as_millisecond()).ok());
        ms.ok_or_else(|| format!("{name}: expected a time such as 2026-12-29T00:00:00+08:00"))
    };
    let (provider, account) = (cell("id").into(), cell("account").into());
    Ok(LostPeriod { provider, account, from_ms: time("from")?, to_ms: time("to")? })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_list_is_read_as_spreadsheets_save_it() {
        let text = "\u{feff}Kind;id;amount;currency;from;to\r\nrefund;1;1000;CNY;;\r\n;;;;;\r\n\
                    period;alipay;;;1970-01-01T08:00:01+08:00;1970-01-01T00:00:02Z\r\n";
        let wide: Vec<u8> =
            text.replace(';', "\t").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [text.as_bytes(), &wide[..]] {
            let super::List { rows, periods, .. } = super::read(saved).unwrap();
            assert_eq!((rows.len(), periods[0].from_ms, periods[0].to_ms), (1, 1_000, 2_000));
        }
        for (old, new, why) in
            [("1000", "10.00", "line 2: amount: use minor"), ("Z", "", "line 4: to:")]
        {
            let error = super::read(text.replace(old, new).as_bytes()).err().unwrap();
            assert!(error.to_string().contains(why), "{error}");
        }
        assert!(super::read(std::io::repeat(b'a')).is_err());
    }

    #[test]
    fn the_summary_has_sums_in_major_units() {
        let summary = |rows: &str| {
            super::read(format!("id,kind,amount,currency\n{rows}").as_bytes()).unwrap().summary()
        };
        assert_eq!(
            summary("1,charge,34,EUR\n2,charge,900,EUR\n3,charge,9,JPY\n4,refund,2500,EUR"),
            "charges: 3 (9.34 EUR, 9 JPY), refunds: 1 (25.00 EUR)"
        );
        assert_eq!(summary(""), "charges: 0, refunds: 0");
    }

    #[test]
    fn every_invalid_line_is_named() {
        let rows = String::from_iter((2..151).map(|line| format!("{line},charge,1,EUR\n")));
        let text = format!("id,kind,amount,currency\n{rows}151,Charge,1,EUR\n2,charge,1,EUR");
        let error = super::read(text.as_bytes()).err().unwrap().to_string();
        assert!(error.contains("line 151: kind") && error.contains("line 152: dupl"), "{error}");
    }

    #[test]
    fn only_a_complete_table_is_imported() {
        let count = |text: &str| super::read(text.as_bytes()).map(|list| list.rows.len()).ok();
        let header = "id,kind,amount,currency\n";
        assert_eq!([count(""), count("id,kind\n"), count(header)], [None, None, Some(0)]);
        assert_eq!(count(&format!("{header}007, charge,100,CNY\n007,refund,1,CNY")), Some(2));
        for rows in ["1,charge,1.00,CNY", "1,charge,100", "1,charge,1,CNY\n1,charge,2,CNY"] {
            assert_eq!(count(&format!("{header}{rows}")), None, "{rows}");
        }
    }
}
