//! `payswitch admin restore`: the steps from a restored site to normal service.

use super::decide::sheet;
use super::show::Screen;
use super::{Exit, Failure};
use crate::admin::api::{
    Done, LostPeriod, LostRow, RestoreFinishRequest, RestoreImportRequest, RestoreResumeRequest,
    RestoreStatus,
};
use crate::admin::client::Client;
use crate::cli::tell;
use crate::engine::IMPORT_BATCH_MAX;
use clap::Subcommand;
use std::collections::HashSet;
use std::error::Error;
use std::fs::File;
use std::io::{Read, Write};
use std::path::PathBuf;

/// Enough for a full list with every column.
const FILE_MIB_MAX: u64 = 32;

/// The content of an import file.
#[derive(Default)]
struct List {
    rows: Vec<LostRow>,
    periods: Vec<LostPeriod>,
}

#[derive(Subcommand, Debug)]
pub(super) enum RestoreCommand {
    /// Resume payments and refunds. First redo any revocations made since the backup.
    Resume,
    /// Add a provider's charges and refunds since the backup to the list of lost ones.
    Import {
        /// Channel ID.
        channel: u16,
        /// CSV from `reconcile --lost`, or in its format (docs/reference/restore-window.md).
        file: PathBuf,
    },
    /// Declare a channel's list complete. This releases the channel, and stops querying the
    /// provider for unknown orders.
    Finish {
        /// Channel ID.
        channel: u16,
    },
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: RestoreCommand,
) -> Result<(), Failure> {
    screen.done(&match command {
        RestoreCommand::Resume => client.post("/v1/restore/resume", &RestoreResumeRequest {})?,
        RestoreCommand::Import { channel, file } => {
            let invalid = |why| Failure::new(Exit::Usage, format!("{}: {why}", file.display()));
            let list = File::open(&file).map_err(Box::from).and_then(read).map_err(invalid)?;
            tell(format_args!("{}: {}", file.display(), summary(&list.rows)));
            import(client, channel, &list)?
        }
        RestoreCommand::Finish { channel } => {
            client.post("/v1/restore/finish", &RestoreFinishRequest { channel })?
        }
    })
}

/// Lets the operator notice a wrong file before `finish`, which cannot be undone.
fn summary(rows: &[LostRow]) -> String {
    if rows.is_empty() {
        return "no rows. Before `restore finish`, check at the provider that none are missing"
            .into();
    }
    let count = |kind: &str| rows.iter().filter(|row| row.kind == kind).count();
    format!("charges: {}, refunds: {}", count("charge"), count("refund"))
}

fn import(client: &Client, channel: u16, list: &List) -> Result<Done, Failure> {
    let post = |batch: &[LostRow], complete| -> Result<Done, Failure> {
        let request = RestoreImportRequest {
            channel,
            entries: batch.to_vec(),
            complete,
            periods: list.periods.clone(),
        };
        Ok(client.post("/v1/restore/import", &request)?)
    };
    for batch in list.rows.chunks(IMPORT_BATCH_MAX) {
        post(batch, false)?;
    }
    post(&[], true)
}

fn read(file: impl Read) -> Result<List, Box<dyn Error>> {
    let (mut bytes, mut file) = (Vec::new(), file.take(FILE_MIB_MAX << 20));
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(format!("must be smaller than {FILE_MIB_MAX} MiB").into());
    }
    let mut reader = sheet::open(&bytes)?;
    let header: Vec<_> = reader.headers()?.iter().map(str::to_ascii_lowercase).collect();
    check_header(&header)?;
    let (mut list, mut seen) = (List::default(), HashSet::new());
    for record in reader.records() {
        let record = record?;
        let line = record.position().map_or(0, csv::Position::line);
        let at_line = |why: String| format!("line {line}: {why}");
        let cell =
            |name: &str| header.iter().position(|it| it == name).map_or("", |at| &record[at]);
        if cell("kind") == "period" {
            list.periods.push(period(cell).map_err(at_line)?);
        } else if !record.iter().all(str::is_empty) {
            let row = row(cell).map_err(at_line)?;
            if !seen.insert((row.kind.clone(), row.id.clone())) {
                return Err(at_line("duplicate ID".into()).into());
            }
            list.rows.push(row);
        }
    }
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
    Ok(LostPeriod { provider: cell("id").into(), from_ms: time("from")?, to_ms: time("to")? })
}

/// What operators still have to do, for `admin status`.
pub(super) fn next_steps(restore: &RestoreStatus) -> Vec<String> {
    let resume = "payments and refunds are paused. Redo any revocations made since the backup, \
                  then run: payswitch admin restore resume";
    let windows = restore.windows.iter().map(|it| {
        let (step, file) = if it.imported { ("finish", "") } else { ("import", " FILE") };
        format!(
            "channel {0} is in its restore window; run: payswitch admin restore {step} {0}{file}",
            it.channel
        )
    });
    restore.held.then(|| resume.to_owned()).into_iter().chain(windows).collect()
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
            let super::List { rows, periods } = super::read(saved).unwrap();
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
    fn the_summary_counts_rows_and_points_out_an_empty_list() {
        let text = "id,kind,amount,currency\n1,charge,9,CNY\n2,charge,9,CNY\n3,refund,1,CNY";
        let rows = super::read(text.as_bytes()).unwrap().rows;
        assert_eq!(super::summary(&rows), "charges: 2, refunds: 1");
        assert!(super::summary(&[]).starts_with("no rows"));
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
