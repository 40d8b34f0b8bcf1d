//! Reads tables of decisions as spreadsheets save them: commas, semicolons or tabs, quotes, any
//! line ends, UTF-8 or UTF-16. The whole table is validated before anything is sent.

use crate::admin::api::DecideRequest;
use crate::channel::text_file::decode_checked;
use crate::engine::text::Note;
use protocol::id::{MchId, OutRefundNo, OutTradeNo};
use protocol::money::Amount;
use std::collections::HashSet;
use std::io::Cursor;

const COLUMNS: [&str; 6] = ["merchant", "out_trade_no", "decision", "refund", "amount", "note"];
/// The most problems that are reported.
const PROBLEMS_MAX: usize = 20;

/// Parses the decisions of a table. `note` is the default for lines without a note.
///
/// # Errors
/// Everything that is wrong, by line.
pub(super) fn read(bytes: &[u8], note: Option<&str>) -> Result<Vec<DecideRequest>, String> {
    let mut reader = open(bytes)?;
    let columns = columns(reader.headers().map_err(|error| error.to_string())?)?;
    let (mut requests, mut problems, mut seen) = (Vec::new(), Vec::new(), HashSet::new());
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        // Spreadsheet programs also save a table's empty rows.
        if record.iter().all(str::is_empty) {
            continue;
        }
        let line = record.position().map_or(0, csv::Position::line);
        let cell = |name: &str| {
            let at = columns.iter().position(|column| *column == name)?;
            record.get(at).filter(|cell| !cell.is_empty())
        };
        let mut cells = columns.iter().zip(&record);
        if let Some((_, stray)) = cells.find(|(name, cell)| name.is_empty() && !cell.is_empty()) {
            problems.push(format!("line {line}: {stray:?} is in a column without a name"));
            continue;
        }
        match decision(cell, note) {
            Ok(request) => {
                let (mch, order_id) = (request.mch.clone(), request.out_trade_no.clone());
                if seen.insert((mch, order_id, request.out_refund_no.clone())) {
                    requests.push(request);
                } else {
                    problems.push(format!(
                        "line {line}: duplicate decision for the same payment or refund"
                    ));
                }
            }
            Err(what) => problems.push(format!("line {line}: {what}")),
        }
    }
    match (problems.len(), requests.is_empty()) {
        (0, false) => Ok(requests),
        (0, true) => Err("the file contains no decisions".into()),
        (all, _) => {
            problems.truncate(PROBLEMS_MAX);
            Err(format!(
                "{all} lines are invalid, so nothing was sent:\n  {}",
                problems.join("\n  ")
            ))
        }
    }
}

/// Detects the encoding and the delimiter of a table.
pub(in crate::cli::admin) fn open(bytes: &[u8]) -> Result<csv::Reader<Cursor<String>>, String> {
    // With CRLF line ends, the CSV reader's line numbers are one too low.
    let text = decode(bytes)?.replace("\r\n", "\n");
    let head = text.lines().next().unwrap_or_default();
    let count = |delimiter: &u8| head.bytes().filter(|byte| byte == delimiter).count();
    let delimiter = b",;\t".iter().copied().max_by_key(count).unwrap_or(b',');
    Ok(csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .trim(csv::Trim::All)
        .from_reader(Cursor::new(text)))
}

fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, is_damaged) = decode_checked(bytes.to_vec());
    if is_damaged {
        return Err("is not valid UTF-16 text".into());
    }
    let text = String::from_utf8(text).ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| "is not UTF-8: save it as \"CSV UTF-8\"".into())
}

fn columns(head: &csv::StringRecord) -> Result<Vec<&'static str>, String> {
    // A separator at the end of each line makes a column without a name.
    let names = || COLUMNS.into_iter().chain([""]);
    let known = |name: &str| names().find(|known| name.eq_ignore_ascii_case(known));
    let columns: Result<Vec<_>, _> = head.iter().map(|name| known(name).ok_or(name)).collect();
    let allowed = COLUMNS.join(", ");
    let columns = columns.map_err(|name| format!("unknown column {name:?}; allowed: {allowed}"))?;
    for (at, name) in COLUMNS.iter().enumerate() {
        match columns.iter().filter(|column| *column == name).count() {
            0 if at < 3 => return Err(format!("there is no column {name} in the first line")),
            0 | 1 => {}
            _ => return Err(format!("there are two columns {name}")),
        }
    }
    Ok(columns)
}

fn decision<'a>(
    cell: impl Fn(&str) -> Option<&'a str>,
    note: Option<&str>,
) -> Result<DecideRequest, String> {
    let id = |name: &str, is_valid: fn(&[u8]) -> bool| {
        let text = cell(name).unwrap_or_default();
        let valid = is_valid(text.as_bytes()).then(|| text.to_owned());
        valid
            .ok_or_else(|| format!("{name} {text:?} is not a valid ID; is the cell saved as text?"))
    };
    let choice = cell("decision").unwrap_or_default().to_ascii_lowercase();
    let (success, should_refund) = match choice.trim_start_matches('-') {
        "moved" => (true, false),
        "give-back" => (true, true),
        "not-moved" => (false, false),
        _ => return Err(format!("decision {choice:?}; allowed: moved, give-back, not-moved")),
    };
    let amount = cell("amount").map(|text| {
        let minor = text.parse().ok().and_then(Amount::new).map(Amount::minor);
        minor.ok_or_else(|| format!("amount {text:?}; allowed: minor units, 1234 for 12.34"))
    });
    let note = cell("note").or(note).unwrap_or_default();
    if note.is_empty() {
        return Err(
            "no note: enter a ticket number in the column note, or pass --note for all lines"
                .into(),
        );
    }
    if Note::parse(note).is_none() {
        return Err(format!("note {note:?}; allowed: {}", Note::ALLOWED));
    }
    if !success && amount.is_some() {
        return Err("a not-moved decision must not have an amount".into());
    }
    let refund = cell("refund").map(|_| id("refund", |text| OutRefundNo::parse(text).is_ok()));
    Ok(DecideRequest {
        mch: id("merchant", |text| MchId::parse(text).is_ok())?,
        out_trade_no: id("out_trade_no", |text| OutTradeNo::parse(text).is_ok())?,
        out_refund_no: refund.transpose()?,
        success,
        amount: amount.transpose()?,
        give_back: should_refund,
        note: note.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "merchant,out_trade_no,decision,amount,note\n\
        M1,20251223,moved,1234,\"OPS-7, page 2\"\nM2,A|1,not-moved,,\n";

    fn requests() -> Vec<DecideRequest> {
        read(PLAIN.as_bytes(), Some("OPS-8")).expect("sound")
    }

    #[test]
    fn a_table_is_read_however_it_was_saved() {
        let all = requests();
        assert_eq!((all[0].note.as_str(), all[0].amount), ("OPS-7, page 2", Some(1234)));
        assert_eq!((all[1].note.as_str(), all[1].success), ("OPS-8", false));
        let german = PLAIN.replace(',', ";").replace("OPS-7;", "OPS-7,").replace('\n', "\r\n");
        let tabs = format!("{}\t\t\t\t\r\n", PLAIN.replace(',', "\t").replace("OPS-7\t", "OPS-7,"));
        let wide = |mark: u16, to: fn(u16) -> [u8; 2]| {
            std::iter::once(mark).chain(tabs.encode_utf16()).flat_map(to).collect::<Vec<u8>>()
        };
        for saved in [
            format!("\u{feff}{PLAIN}").into_bytes(),
            german.clone().into_bytes(),
            format!("\u{feff}{german}").into_bytes(),
            wide(0xfeff, u16::to_le_bytes),
            wide(0xfeff, u16::to_be_bytes),
        ] {
            assert_eq!(read(&saved, Some("OPS-8")), Ok(requests()), "{saved:?}");
        }
    }

    #[test]
    fn damaged_text_rejects_the_table() {
        let wide = |text: &str| Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
        let marked = format!("\u{feff}{PLAIN}");
        for (start, end, expected) in [
            (wide(&marked), &b"M"[..], "not valid UTF-16"),
            (wide(&marked), &b"\x00\xd8"[..], "not valid UTF-16"),
            (wide(PLAIN), &b""[..], "CSV UTF-8"),
            (marked.clone().into_bytes(), &b"\xff"[..], "CSV UTF-8"),
        ] {
            let rejected = read(&[&start[..], end].concat(), Some("n")).expect_err(expected);
            assert!(rejected.contains(expected), "{rejected}");
        }
    }

    #[test]
    fn a_column_without_a_name_is_ignored_if_it_is_empty() {
        let table = PLAIN.replace('\n', ",,\n");
        assert_eq!(read(table.as_bytes(), Some("OPS-8")), Ok(requests()));
        let rejected = read(b"merchant,out_trade_no,decision,\nM1,1,moved,60\n", Some("n"));
        assert!(
            rejected.expect_err("60 of what?").contains("line 2: \"60\" is in a column without")
        );
    }

    #[test]
    fn one_invalid_row_rejects_the_table() {
        let cases = [
            ("M1,1,yes,,n", "line 2: decision \"yes\""),
            ("M1,2.02512E+17,moved,,n", "saved as text"),
            ("M1,1,moved,12.34,n", "1234 for 12.34"),
            ("M1,1,not-moved,5,n", "must not have an amount"),
            ("M1,1,moved,,", "no note: "),
            ("M1,1,moved,,n\nM1,1,not-moved,,n", "line 3: duplicate decision"),
            ("M1,1,moved", "fields"),
            (",,,,", "no decision"),
        ];
        for (lines, expected) in cases {
            let table = format!("merchant,out_trade_no,decision,amount,note\n{lines}\n");
            for table in [table.replace('\n', "\r\n"), table] {
                let rejected = read(table.as_bytes(), None).expect_err(lines);
                assert!(rejected.contains(expected), "{lines}: {rejected}");
            }
        }
        let head = |head: &str| read(head.as_bytes(), None).expect_err(head);
        assert!(head("merchant,out_trade_no,ammount\n").contains("\"ammount\""));
        assert!(head("merchant,out_trade_no\n").contains("no column decision"));
        assert!(head("merchant,merchant,out_trade_no,decision\n").contains("two columns"));
        assert!(read(b"merchant\xff", None).expect_err("Latin").contains("CSV UTF-8"));
    }
}
