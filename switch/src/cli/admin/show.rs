//! Prints responses as JSON or as tables. Tables show amounts with their currency's decimals, and
//! times in the local time zone.

use super::Failure;
use super::print;
use crate::admin::api::Done;
pub(in crate::cli) use crate::admin::api::percent_encode;
use crate::admin::client::ClientError;
use crate::engine::text::Printable;
use comfy_table::{CellAlignment, Table, presets};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use protocol::money::Currency;
use serde::Serialize;
use std::io::Write;

/// A command's output, and whether it is JSON.
pub(in crate::cli) struct Screen<'a, W> {
    pub(in crate::cli) out: &'a mut W,
    pub(in crate::cli) json: bool,
}

impl<W: Write> Screen<'_, W> {
    pub(in crate::cli) fn show<T: Serialize>(
        &mut self,
        response: &T,
        table: impl FnOnce(&T) -> String,
    ) -> Result<(), Failure> {
        if !self.json {
            return print(self.out, format_args!("{}", table(response)));
        }
        let text = serde_json::to_string_pretty(response).map_err(ClientError::BadResponse)?;
        // JSON escapes only some of the terminal control characters.
        let lines: Vec<_> = text.lines().map(|line| Printable(line).to_string()).collect();
        print(self.out, format_args!("{}\n", lines.join("\n")))
    }

    pub(in crate::cli) fn done(&mut self, done: &Done) -> Result<(), Failure> {
        self.show(done, |done| format!("{}\n", done.done))
    }
}

/// Formats a table without borders or wrapping, so that IDs can be copied. Numbers are
/// right-aligned, and control characters in the rows are escaped.
pub(in crate::cli) fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let mut table = Table::new();
    let cells = rows.iter().map(|row| row.iter().map(|cell| Printable(cell)));
    table.load_style(presets::NOTHING).set_header(head).add_rows(cells);
    let is_number = |cell: &str| cell.bytes().all(|it| it.is_ascii_digit() || b"-.".contains(&it));
    for (at, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        if rows.iter().all(|row| is_number(&row[at])) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt() + "\n"
}

/// An amount in minor units with the decimals of its currency.
pub(in crate::cli) fn amount(minor: i64, code: &str) -> String {
    let currency = code.as_bytes().try_into().ok().and_then(Currency::new);
    currency.map_or_else(|| minor.to_string(), |currency| currency.decimal(minor).to_string())
}

/// Formats Unix milliseconds in this machine's time zone, with the offset from UTC.
pub(in crate::cli) fn time(unix_ms: u64) -> String {
    time_in(unix_ms, TimeZone::system())
}

pub(in crate::cli) fn time_in(unix_ms: u64, zone: TimeZone) -> String {
    let timestamp = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    match timestamp {
        Some(timestamp) => {
            timestamp.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S %:z").to_string()
        }
        None => format!("{unix_ms} ms"),
    }
}

/// The current time in Unix milliseconds.
pub(in crate::cli) fn now_ms() -> u64 {
    Timestamp::now().as_millisecond().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_align() {
        let rows =
            [vec!["1".to_owned(), "leader".to_owned()], vec!["12".to_owned(), "x".to_owned()]];
        assert_eq!(table(&["n", "role"], &rows), " n  role\n 1  leader\n12  x\n");
    }

    #[test]
    fn a_chinese_character_is_two_columns_wide() {
        let rows = [["南京路", "a"], ["quay", "b"]].map(|row| row.map(String::from).to_vec());
        assert_eq!(table(&["门店", "ID"], &rows), "门店    ID\n南京路  a\nquay    b\n");
    }

    #[test]
    fn no_cell_controls_the_terminal() {
        let rows = [vec!["a\nb\u{1b}\u{202e}".to_owned()]];
        assert_eq!(table(&["ID"], &rows), "ID\na\\u000ab\\u001b\\u202e\n");
    }

    #[test]
    fn amounts_and_times_are_human_readable() {
        assert_eq!(amount(123_456, "CNY"), "1234.56");
        assert_eq!([amount(70, "JPY"), amount(70, "KWD"), amount(70, "")], ["70", "0.070", "70"]);
        let beijing = TimeZone::fixed(jiff::tz::offset(8));
        assert_eq!(time_in(1_766_437_200_000, beijing), "2025-12-23 05:00:00 +08:00");
        assert_eq!(time_in(0, TimeZone::UTC), "1970-01-01 00:00:00 +00:00");
        assert_eq!(time_in(u64::MAX, TimeZone::UTC), format!("{} ms", u64::MAX));
    }

    #[test]
    fn query_values_are_encoded() {
        assert_eq!(percent_encode("A|1*x-_&="), "A%7C1%2Ax-_%26%3D");
    }

    proptest::proptest! {
        #[test]
        fn the_server_decodes_what_we_encode(text in ".*") {
            let decoded = switch_channel::percent::decode(percent_encode(&text));
            proptest::prop_assert_eq!(decoded, Some(text));
        }
    }
}
