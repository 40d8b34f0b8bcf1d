//! `bills/sums/SERVICE-ACCOUNT/`: each bill's sums by merchant, from which statements are made.
//!
//! `DAY.jsonl` has a [`Header`], and a line `["MCH",{...}]` for each merchant. `holder.json` tells
//! which merchants a missing day concerns. Unlike results, these files are kept for ever.

use super::results::Results;
use super::sellers::Grant;
use super::{days, files};
use crate::admin::api::{ExactSums, GapCause, HolderDay, HolderPart, HolderSums};
use crate::admin::finance::statement::{StatementQuery, SumsQuery, covers};
use books::Day;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

const SUMS: &str = "sums";
const HOLDER: &str = "holder.json";

/// What is known of a bill's holder, over all days.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Holder {
    pub(super) signers: BTreeSet<String>,
    /// The merchants that have ever used it.
    pub(super) merchants: BTreeSet<String>,
    pub(super) grants: BTreeSet<Grant>,
    /// The days on which a seller has traded. `None`: every day needs a bill.
    pub(super) active: Option<BTreeSet<Day>>,
}

/// The state of a day. It is stored with the sums, because results are pruned, moved and deleted.
#[derive(Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) compared_ms: u64,
    pub(super) gap: Option<GapCause>,
    #[serde(default)]
    pub(super) differences: u64,
    /// The channels without accounts that the bill covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) channels: Vec<u16>,
}

impl From<Header> for HolderDay {
    fn from(Header { compared_ms, gap, differences, channels }: Header) -> Self {
        Self { compared_ms, sums: None, gap, differences, channels, site: None }
    }
}

/// The sums of one holder.
pub(super) struct Folder(pub(super) PathBuf);

impl Folder {
    pub(super) fn new(bills: &Path, file_name: &str) -> Self {
        Self(bills.join(SUMS).join(file_name))
    }

    pub(super) fn holder(&self) -> io::Result<Holder> {
        match found(fs::read(self.0.join(HOLDER)))? {
            Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
            None => Ok(Holder::default()),
        }
    }

    pub(super) fn update_holder(
        &self,
        drafts: &Path,
        change: impl FnOnce(&mut Holder),
    ) -> io::Result<()> {
        let old = self.holder()?;
        let mut new = old.clone();
        change(&mut new);
        if new == old {
            return Ok(());
        }
        files::replace(drafts, &self.0.join(HOLDER), &serde_json::to_vec(&new)?)
    }

    pub(super) fn write_day(
        &self,
        drafts: &Path,
        day: Day,
        header: &Header,
        rows: &BTreeMap<String, ExactSums>,
    ) -> io::Result<()> {
        let mut text = serde_json::to_vec(header)?;
        text.push(b'\n');
        for row in rows {
            serde_json::to_writer(&mut text, &row)?;
            text.push(b'\n');
        }
        files::replace(drafts, &self.day_path(day), &text)
    }

    /// Accepts a day's findings. A missing bill stays missing.
    pub(super) fn accept_day(&self, drafts: &Path, day: Day) -> io::Result<()> {
        let Some(text) = found(fs::read_to_string(self.day_path(day)))? else { return Ok(()) };
        let (header, rows) = text.split_once('\n').unwrap_or_default();
        let mut header: Header = serde_json::from_str(header)?;
        header.gap.take_if(|gap| *gap != GapCause::Missing);
        let text = format!("{}\n{rows}", serde_json::to_string(&header)?);
        files::replace(drafts, &self.day_path(day), text.as_bytes())
    }

    fn first_day(&self) -> io::Result<Option<Day>> {
        let files = fs::read_dir(&self.0)?.collect::<io::Result<Vec<_>>>()?;
        Ok(files.iter().filter_map(|it| it.path().file_stem()?.to_str()?.parse::<Day>().ok()).min())
    }

    fn day_path(&self, day: Day) -> PathBuf {
        self.0.join(format!("{day}.jsonl"))
    }

    /// `None`: the day has not been compared.
    fn read_day(&self, day: Day, mch: &str) -> io::Result<Option<HolderDay>> {
        let Some(file) = found(File::open(self.day_path(day)))? else { return Ok(None) };
        let mut lines = BufReader::new(file).lines();
        let header = lines.next().transpose()?.unwrap_or_default();
        let header: Header = serde_json::from_str(&header)?;
        let (start, mut sums) = (format!("[\"{mch}\","), None);
        for line in lines {
            let line = line?;
            if line.starts_with(&start) {
                sums = Some(serde_json::from_str::<(String, ExactSums)>(&line)?.1);
                break;
            }
        }
        Ok(Some(HolderDay { sums, ..header.into() }))
    }

    /// As [`Self::read_day`], but adds every merchant's sums to `all`.
    fn add_day(
        &self,
        day: Day,
        all: &mut BTreeMap<String, ExactSums>,
    ) -> io::Result<Option<HolderDay>> {
        let Some(text) = found(fs::read_to_string(self.day_path(day)))? else { return Ok(None) };
        let mut lines = text.lines();
        let mut header: Header = serde_json::from_str(lines.next().unwrap_or_default())?;
        for line in lines {
            let (mch, sums): (String, ExactSums) = serde_json::from_str(line)?;
            // Version 0.3.0 stored no discounts, so its net of fees would be too high.
            header.gap = header.gap.or(sums.discounts.is_none().then_some(GapCause::Unfinished));
            all.entry(mch).and_modify(|known| known.include(&sums)).or_insert(sums);
        }
        Ok(Some(header.into()))
    }
}

/// This site's part of a statement.
///
/// # Errors
/// A file is unreadable. The text names its folder.
pub fn part(bills: &Path, query: &StatementQuery) -> Result<Vec<HolderPart>, String> {
    each_holder(bills, |name| holder_part(bills, name, query))
}

/// This site's part of the statement of all merchants.
///
/// # Errors
/// As [`part`].
pub fn of_all(bills: &Path, query: &SumsQuery) -> Result<Vec<HolderSums>, String> {
    each_holder(bills, |name| match &query.holder {
        Some(only) if only != name => Ok(None),
        _ => holder_sums(bills, name, &query.days),
    })
}

fn holder_sums(bills: &Path, name: &str, days: &BTreeSet<Day>) -> io::Result<Option<HolderSums>> {
    let Some((service, account)) = name.split_once('-') else { return Ok(None) };
    let (folder, mut merchants) = (Folder::new(bills, name), BTreeMap::new());
    let Holder { signers, active, .. } = folder.holder()?;
    let (service, account) = (service.to_owned(), account.to_owned());
    let mut holder = HolderPart { service, account, signers, days: BTreeMap::new() };
    for day in days {
        let is_needed = active.as_ref().is_none_or(|days| days.contains(day));
        let state =
            folder.add_day(*day, &mut merchants)?.or(is_needed.then_some(HolderDay::MISSING));
        holder.days.extend(state.map(|it| (day.to_string(), it)));
    }
    let first = match active {
        _ if !Results::path(bills, name).try_exists()? => None,
        Some(days) => days.first().copied(),
        None => folder.first_day()?,
    };
    Ok(Some(HolderSums { holder, expected_from: first.map(|day| day.to_string()), merchants }))
}

fn each_holder<T>(
    bills: &Path,
    read: impl Fn(&str) -> io::Result<Option<T>>,
) -> Result<Vec<T>, String> {
    let (folder, mut parts) = (bills.join(SUMS), Vec::new());
    let failed = |error: io::Error| format!("{}: {error}", folder.display());
    for entry in found(fs::read_dir(&folder)).map_err(failed)?.into_iter().flatten() {
        let name = entry.map_err(failed)?.file_name().to_string_lossy().into_owned();
        parts.extend(read(&name).map_err(|error| format!("{name}: {error}"))?);
    }
    Ok(parts)
}

/// `None`: the holder does not concern the merchant.
fn holder_part(bills: &Path, name: &str, query: &StatementQuery) -> io::Result<Option<HolderPart>> {
    let Some((service, account)) = name.split_once('-') else { return Ok(None) };
    let folder = Folder::new(bills, name);
    let Holder { signers, merchants, active, .. } = folder.holder()?;
    let (service, account) = (service.to_owned(), account.to_owned());
    let mut part = HolderPart { service, account, signers, days: BTreeMap::new() };
    let is_used = query.accounts.iter().any(|it| covers(&part, it));
    if !is_used && !merchants.contains(&query.mch) {
        return Ok(None);
    }
    // Operators delete the results of an account that is closed.
    let expects_bills = is_used || Results::path(bills, name).try_exists()?;
    for day in days(query.from, query.to) {
        let is_needed = expects_bills && active.as_ref().is_none_or(|days| days.contains(&day));
        let known = folder.read_day(day, &query.mch)?;
        part.days.extend(
            known.or(is_needed.then_some(HolderDay::MISSING)).map(|it| (day.to_string(), it)),
        );
    }
    Ok(Some(part))
}

fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
