//! Parses queries on the books from the parameters of a request.
//!
//! An unknown, empty or repeated parameter is rejected, because ignoring it would widen the result.

use crate::calendar::{DAY_MS, parse_time};
use crate::record::FromText;
use crate::{Filter, MajorUnits, Position, State, StateFilter, Zone, text_serde};
use protocol::id::ShortText;
use std::fmt;
use std::str::FromStr;

/// The default number of records per page.
pub const LIMIT_DEFAULT: usize = 50;
/// The maximum number of records per page.
pub const LIMIT_MAX: usize = 1_000;
/// The maximum number of days in a totals query.
pub const TOTALS_DAYS_MAX: u64 = 92;
const DAYS_DEFAULT: i32 = 7;
const PARAMETERS_MAX: usize = 64;

/// The context for interpreting "today", and dates without a UTC offset.
#[derive(Clone, Copy, Debug)]
pub struct Defaults {
    /// The time of the query, in Unix milliseconds.
    pub now_ms: u64,
    /// Minutes ahead of UTC.
    pub utc_offset_min: i16,
}

/// An invalid query parameter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {cause}", parameter.escape_debug())]
pub struct QueryError {
    /// The parameter's name.
    pub parameter: String,
    /// What is wrong with it.
    pub cause: String,
}

/// A query for one page of records, newest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListQuery {
    /// The records to list.
    pub filter: Filter,
    /// The maximum number of records on the page.
    pub limit: usize,
    /// The cursor: `next` from the previous page.
    pub after: Option<Position>,
}

impl ListQuery {
    /// Returns the query for the first page.
    pub fn of(filter: Filter) -> Self {
        Self { filter, limit: LIMIT_DEFAULT, after: None }
    }

    /// Parses URL-decoded parameters: those of a filter, `limit` and `after`.
    pub fn parse(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
        defaults: Defaults,
    ) -> Result<Self, QueryError> {
        let mut parameters = Parameters::new(pairs)?;
        let (filter, _) = parameters.filter(defaults)?;
        let limit = parameters.take("limit", |text| {
            let limit = text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
            limit.ok_or_else(|| format!("expected a number from 1 to {LIMIT_MAX}"))
        })?;
        let after = parameters.take("after", str::parse)?;
        parameters.finish()?;
        Ok(Self { filter, limit: limit.unwrap_or(LIMIT_DEFAULT), after })
    }
}

/// A query for totals by day and currency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TotalsQuery {
    /// The records to add up.
    pub filter: Filter,
    /// The time zone that defines the days.
    pub zone: Zone,
    /// An additional grouping.
    pub by: Option<GroupBy>,
}

impl TotalsQuery {
    /// Parses URL-decoded parameters: those of a filter, and `by`.
    pub fn parse(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
        defaults: Defaults,
    ) -> Result<Self, QueryError> {
        let mut parameters = Parameters::new(pairs)?;
        let (filter, zone) = parameters.filter(defaults)?;
        let by = parameters.take("by", str::parse)?;
        parameters.finish()?;
        if filter.wants_open() {
            return Err(invalid("state", "totals include only final states"));
        }
        let end = filter.to.unwrap_or(defaults.now_ms);
        // The range is measured in local time, because daylight saving can add an hour to it.
        let local = |ms: u64| ms.saturating_add_signed(i64::from(zone.offset_min(ms)) * 60_000);
        let length = filter.from.map_or(0, |from| local(end).saturating_sub(local(from)));
        if length > TOTALS_DAYS_MAX * DAY_MS as u64 {
            let cause = format!("totals cover {TOTALS_DAYS_MAX} days at most; split the range");
            return Err(invalid("from", cause));
        }
        Ok(Self { filter, zone, by })
    }
}

/// The field by which totals are grouped, besides day and currency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupBy {
    /// The merchant.
    Mch,
    /// The channel.
    Channel,
    /// The account at the provider.
    Account,
    /// How the payer paid.
    Method,
    /// Where the payer paid.
    Scene,
    /// The receiver of a share.
    Receiver,
    /// The wallet.
    Provider,
    /// The reason for the state.
    Reason,
    /// The local hour in which a record became final.
    Hour,
    /// The value of the tag with this name.
    Tag(String),
}

impl fmt::Display for GroupBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mch => f.write_str("mch"),
            Self::Channel => f.write_str("channel"),
            Self::Account => f.write_str("account"),
            Self::Method => f.write_str("method"),
            Self::Scene => f.write_str("scene"),
            Self::Receiver => f.write_str("receiver"),
            Self::Provider => f.write_str("provider"),
            Self::Reason => f.write_str("reason"),
            Self::Hour => f.write_str("hour"),
            Self::Tag(name) => write!(f, "tag.{name}"),
        }
    }
}

impl FromStr for GroupBy {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.strip_prefix("tag.")) {
            ("mch", _) => Ok(Self::Mch),
            ("channel", _) => Ok(Self::Channel),
            ("account", _) => Ok(Self::Account),
            ("method", _) => Ok(Self::Method),
            ("scene", _) => Ok(Self::Scene),
            ("receiver", _) => Ok(Self::Receiver),
            ("provider", _) => Ok(Self::Provider),
            ("reason", _) => Ok(Self::Reason),
            ("hour", _) => Ok(Self::Hour),
            (_, Some(name)) if !name.is_empty() => Ok(Self::Tag(name.into())),
            _ => Err("expected mch, channel, provider, account, method, scene, reason, hour, \
                     receiver or tag.NAME"),
        }
    }
}

text_serde!(GroupBy);

/// A query that exports records as a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportQuery {
    /// The records to export.
    pub filter: Filter,
    /// The zone of the times in CSV.
    pub zone: Zone,
    /// The kind of file.
    pub format: Format,
}

impl ExportQuery {
    /// Parses URL-decoded parameters: those of a filter, `format`, `excel` and `lang`.
    pub fn parse(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
        defaults: Defaults,
    ) -> Result<Self, QueryError> {
        let mut parameters = Parameters::new(pairs)?;
        let (filter, zone) = parameters.filter(defaults)?;
        let format = parameters.take("format", |text| match text {
            "csv" => Ok(Format::Csv),
            "parquet" => Ok(Format::Parquet),
            "jsonl" => Ok(Format::Jsonl),
            "sheet" => Ok(Format::English),
            _ => Err("expected csv, parquet, jsonl or sheet"),
        })?;
        let excel = parameters.take("excel", |text| match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err("expected true or false"),
        })?;
        let chinese = parameters.take("lang", |text| match text {
            "zh" => Ok(true),
            "en" => Ok(false),
            _ => Err("expected en or zh"),
        })?;
        parameters.finish()?;
        let format = match (format.unwrap_or(Format::Csv), excel, chinese == Some(true)) {
            (Format::English, _, true) => Format::Chinese,
            (format, None | Some(false), false) | (format @ Format::English, _, false) => format,
            (Format::Csv, Some(true), false) => Format::Excel,
            (Format::Csv, None | Some(true), true) => Format::Chinese,
            (Format::Csv, Some(false), true) => {
                return Err(invalid("excel", "an export in Chinese is always for spreadsheets"));
            }
            (_, _, true) => return Err(invalid("lang", "zh requires the format csv")),
            (_, Some(true), false) => return Err(invalid("excel", "requires the format csv")),
        };
        Ok(Self { filter, zone, format })
    }
}

/// The kind of file that an export makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// UTF-8 with a header, and every value as it is.
    Csv,
    /// CSV for spreadsheets, in which text stays text.
    Excel,
    /// CSV for a merchant's spreadsheet, with words instead of codes, and major units.
    English,
    /// The same in Chinese.
    Chinese,
    /// The columns of the books' own files.
    Parquet,
    /// One line of JSON for each record.
    Jsonl,
}

impl Format {
    /// Returns the media type.
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Csv | Self::Excel | Self::English | Self::Chinese => "text/csv; charset=utf-8",
            Self::Parquet => "application/vnd.apache.parquet",
            Self::Jsonl => "application/jsonl",
        }
    }

    /// Returns the file extension, without the dot.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Csv | Self::Excel | Self::English | Self::Chinese => "csv",
            Self::Parquet => "parquet",
            Self::Jsonl => "jsonl",
        }
    }
}

/// Trims a pasted ID: whitespace, and the quote that marks it as text in an export or a bill.
fn trim_pasted(text: &str) -> &str {
    text.trim().trim_start_matches(['\'', '`'])
}

/// The parameters that have not been parsed yet.
struct Parameters {
    remaining: Vec<(String, String)>,
    /// The names looked up so far, which the error for an unknown parameter lists.
    known: Vec<&'static str>,
}

impl Parameters {
    fn new(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self, QueryError> {
        let mut remaining: Vec<(String, String)> = Vec::new();
        for (name, value) in pairs {
            let name = name.as_ref();
            if remaining.iter().any(|(known, _)| known == name) {
                return Err(invalid(name, "appears more than once"));
            }
            if remaining.len() == PARAMETERS_MAX {
                return Err(invalid(name, format!("more than {PARAMETERS_MAX} parameters")));
            }
            remaining.push((name.into(), value.as_ref().into()));
        }
        Ok(Self { remaining, known: Vec::new() })
    }

    fn take<T, E: fmt::Display>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, QueryError> {
        self.known.push(name);
        let Some(index) = self.remaining.iter().position(|(known, _)| known == name) else {
            return Ok(None);
        };
        let (_, text) = self.remaining.remove(index);
        if text.is_empty() {
            return Err(invalid(name, "it is empty; give a value, or leave it out"));
        }
        read(&text)
            .map(Some)
            .map_err(|cause| invalid(name, format!("{:?}: {cause}", excerpt(&text))))
    }

    fn value<T: FromText>(&mut self, name: &'static str) -> Result<Option<T>, QueryError> {
        self.take(name, |text| {
            let text = trim_pasted(text);
            let value = T::from_text(text).filter(|_| !text.is_empty());
            value.ok_or_else(|| format!("expected {}", T::expected()))
        })
    }

    /// Parses the filter, and returns it with the time zone of its dates.
    fn filter(&mut self, defaults: Defaults) -> Result<(Filter, Zone), QueryError> {
        let zone =
            self.take("utc_offset", str::parse)?.unwrap_or(Zone::Fixed(defaults.utc_offset_min));
        let (from, to) = self.span(defaults.now_ms, &zone)?;
        let mut filter = Filter {
            mch: self.value("mch")?,
            from,
            to,
            kind: self.value("kind")?,
            state: self.take("state", states)?,
            currency: self.value("currency")?,
            amount_min: self.take("amount_min", minor_units)?,
            amount_max: self.take("amount_max", minor_units)?,
            moved_min: self.take("moved_min", minor_units)?,
            moved_max: self.take("moved_max", minor_units)?,
            amount_decimal: self.take("amount_decimal", MajorUnits::parse)?,
            moved_decimal: self.take("moved_decimal", MajorUnits::parse)?,
            channel: self
                .take("channel", |text| text.parse().map_err(|_| "expected a channel ID"))?,
            account: self.take("account", str::parse)?,
            method: self.value("method")?,
            scene: self.value("scene")?,
            out_trade_no: self.value("out_trade_no")?,
            out_refund_no: self.value("out_refund_no")?,
            transaction_id: self.value("transaction_id")?,
            reference: self.take("ref", |text| {
                let stored = ShortText::truncated(trim_pasted(text).as_bytes());
                stored.filter(|it| !it.is_empty()).ok_or("expected printable ASCII")
            })?,
            any_id: self.value("number")?,
            card_ref: self.value("card_ref")?,
            id_suffix: self.value("id_suffix")?,
            tags: self.tags()?,
        };
        if filter.amount_min.zip(filter.amount_max).is_some_and(|(min, max)| min > max) {
            return Err(invalid("amount_max", "must be at least amount_min"));
        }
        if filter.moved_min.zip(filter.moved_max).is_some_and(|(min, max)| min > max) {
            return Err(invalid("moved_max", "must be at least moved_min"));
        }
        if from.is_none() && !filter.has_id() && !filter.wants_open() {
            let last = to.map_or(defaults.now_ms, |to| to.saturating_sub(1));
            let first = zone.day_of(last).plus(1 - DAYS_DEFAULT);
            filter.from = Some(zone.start_ms(first));
        }
        Ok((filter, zone))
    }

    fn span(&mut self, now_ms: u64, zone: &Zone) -> Result<(Option<u64>, Option<u64>), QueryError> {
        let time = |text: &str| parse_time(text, now_ms, zone);
        let from = self.take("from", time)?.map(|time| time.start);
        let to = self.take("to", time)?.map(|time| time.end);
        match self.take("day", time)? {
            Some(_) if from.or(to).is_some() => {
                Err(invalid("day", "give either day, or from and to"))
            }
            Some(day) if day.is_empty() => Err(invalid("day", "expected a day or a month")),
            Some(day) => Ok((Some(day.start), Some(day.end))),
            None if from.zip(to).is_some_and(|(from, to)| from >= to) => {
                Err(invalid("to", "must be later than `from`"))
            }
            None => Ok((from, to)),
        }
    }

    fn tags(&mut self) -> Result<Vec<(String, String)>, QueryError> {
        self.known.push("tag.NAME");
        let tags = self.remaining.extract_if(.., |(name, _)| name.starts_with("tag."));
        tags.map(|(name, value)| match &name["tag.".len()..] {
            "" => Err(invalid(&name, "the tag's name is missing")),
            name => Ok((name.into(), value)),
        })
        .collect()
    }

    fn finish(self) -> Result<(), QueryError> {
        match self.remaining.first() {
            None => Ok(()),
            Some((name, _)) => Err(invalid(
                name,
                format!("unknown parameter; expected one of {}", self.known.join(", ")),
            )),
        }
    }
}

fn states(text: &str) -> Result<StateFilter, String> {
    match State::from_text(text) {
        Some(state) => Ok(StateFilter::Only(state)),
        None if text.eq_ignore_ascii_case("open") => Ok(StateFilter::Open),
        None => Err(format!("expected open, or {}", State::expected())),
    }
}

fn minor_units(text: &str) -> Result<i64, &'static str> {
    let amount = text.parse().ok().filter(|amount| *amount >= 0);
    amount.ok_or("expected a whole number of minor units: 1250 is 12.50 CNY")
}

fn invalid(parameter: &str, cause: impl Into<String>) -> QueryError {
    QueryError { parameter: excerpt(parameter).into(), cause: cause.into() }
}

/// Shortens a caller's text for use in an error message.
fn excerpt(text: &str) -> &str {
    &text[..text.floor_char_boundary(64)]
}
