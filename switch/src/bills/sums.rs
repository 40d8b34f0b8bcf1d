//! `bills/sums/PROVIDER-ACCOUNT/`: each bill's sums by merchant, from which statements are made.
//!
//! `DAY.jsonl` has a [`Header`], and a line `["MCH",{...}]` for each merchant. `holder.json`
//! describes the *holder* (the account that gets the bill), and tells which merchants a missing day
//! concerns. Unlike results, these files are kept for ever.

use super::files::if_exists;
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

pub(super) const SUMS: &str = "sums";
pub(super) const HOLDER: &str = "holder.json";
/// The log of acceptances, one per line, in the account's own folder.
pub(super) const ACCEPTANCES: &str = "accepted.jsonl";

/// What is known of a bill's holder, over all days.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Holder {
    pub(super) signers: BTreeSet<String>,
    /// The merchants that have ever used the account.
    pub(super) merchants: BTreeSet<String>,
    pub(super) grants: BTreeSet<Grant>,
    /// The days on which a seller has traded, or `None` if every day needs a bill.
    pub(super) active: Option<BTreeSet<Day>>,
    /// When it last became or ceased to be a seller, Unix milliseconds.
    #[serde(default)]
    pub(super) role_changed_ms: u64,
    /// The days that somebody has accepted.
    #[serde(default)]
    pub(super) accepted: BTreeSet<Day>,
}

impl Holder {
    /// Adds another site's knowledge. All sites reach the same result, in any order.
    fn merge(&mut self, other: Self) {
        let role = |it: &Self| (it.role_changed_ms, it.active.is_some());
        let (changed_ms, is_seller) = role(self).max(role(&other));
        let active = self.active.take().into_iter().chain(other.active).flatten();
        (self.role_changed_ms, self.active) = (changed_ms, is_seller.then(|| active.collect()));
        self.signers.extend(other.signers);
        self.merchants.extend(other.merchants);
        self.grants.extend(other.grants);
        self.accepted.extend(other.accepted);
    }
}

/// The state of a day. It is stored with the sums, because results are pruned, moved and deleted.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) compared_ms: u64,
    pub(super) gap: Option<GapCause>,
    #[serde(default)]
    pub(super) differences: u64,
    /// The channels without accounts that the bill covers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) channels: Vec<u16>,
    /// Whether the rows have the books' sums.
    #[serde(default)]
    pub(super) has_books: bool,
    /// Whether the day came from another site or a backup, and so does not match local results.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) copied: bool,
}

impl Header {
    /// Splits a day's file into its header and its rows.
    fn split(text: &str) -> io::Result<(Self, &str)> {
        let (header, rows) = text.split_once('\n').unwrap_or_default();
        Ok((serde_json::from_str(header)?, rows))
    }

    fn join(&self, rows: &str) -> io::Result<String> {
        Ok(format!("{}\n{rows}", serde_json::to_string(self)?))
    }
}

impl From<Header> for HolderDay {
    fn from(Header { compared_ms, gap, differences, channels, has_books, copied }: Header) -> Self {
        Self { compared_ms, gap, differences, channels, has_books, copied, ..Self::MISSING }
    }
}

/// The folder with one holder's sums.
pub(super) struct SumsFolder(pub(super) PathBuf);

impl SumsFolder {
    pub(super) fn new(bills: &Path, file_name: &str) -> Self {
        Self(bills.join(SUMS).join(file_name))
    }

    pub(super) fn holder(&self) -> io::Result<Holder> {
        match if_exists(fs::read(self.0.join(HOLDER)))? {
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
    ///
    /// Sums copied from another site or a backup come from a run whose findings nobody has seen
    /// here. They are accepted only once the day `is_too_old` to be reconciled again, because its
    /// month's statement would otherwise stay incomplete for ever.
    pub(super) fn accept_day(&self, drafts: &Path, day: Day, is_too_old: bool) -> io::Result<()> {
        let Some(text) = if_exists(fs::read_to_string(self.day_path(day)))? else { return Ok(()) };
        let (mut header, rows) = Header::split(&text)?;
        header.gap.take_if(|gap| *gap != GapCause::Missing && (!header.copied || is_too_old));
        files::replace(drafts, &self.day_path(day), header.join(rows)?.as_bytes())
    }

    /// The new content of a file, if another site's version of it adds anything.
    pub(super) fn merged(&self, file: &str, theirs: &str) -> io::Result<Option<String>> {
        if file == HOLDER {
            let old = self.holder()?;
            let mut new = old.clone();
            new.merge(serde_json::from_str(theirs)?);
            return Ok((new != old).then(|| serde_json::to_string(&new)).transpose()?);
        }
        let (header, rows) = Header::split(theirs)?;
        let header = Header { copied: true, ..header };
        if let Some(own) = if_exists(fs::read_to_string(self.0.join(file)))?
            && HolderDay::from(Header::split(&own)?.0).recency()
                >= HolderDay::from(header.clone()).recency()
        {
            return Ok(None);
        }
        header.join(rows).map(Some)
    }

    /// Whether a day's sums come from a bill with entries.
    pub(super) fn has_entries(&self, day: Day) -> io::Result<bool> {
        let mut all = BTreeMap::new();
        self.add_day(day, &mut all)?;
        Ok(all.values().any(|sums| sums.payments + sums.refunds > 0))
    }

    /// Whether statements have all that they need of a day.
    pub(super) fn is_closed(&self, day: Day) -> io::Result<bool> {
        Ok(self.read_day(day, "")?.is_some_and(|it| it.gap.is_none()))
    }

    fn first_day(&self) -> io::Result<Option<Day>> {
        let files = fs::read_dir(&self.0)?.collect::<io::Result<Vec<_>>>()?;
        Ok(files.iter().filter_map(|it| it.path().file_stem()?.to_str()?.parse::<Day>().ok()).min())
    }

    fn day_path(&self, day: Day) -> PathBuf {
        self.0.join(format!("{day}.jsonl"))
    }

    /// Reads a day's state and one merchant's sums, or `None` if the day has not been compared.
    fn read_day(&self, day: Day, mch: &str) -> io::Result<Option<HolderDay>> {
        let Some(file) = if_exists(File::open(self.day_path(day)))? else { return Ok(None) };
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

    /// Whether the day's sums lack discounts, so that a month's file needs its bill again.
    pub(super) fn lacks_discounts(&self, day: Day) -> io::Result<bool> {
        let mut all = BTreeMap::new();
        self.add_day(day, &mut all)?;
        Ok(all.values().any(|sums| sums.discounts.is_none()))
    }

    /// As [`Self::read_day`], but adds every merchant's sums to `all`.
    fn add_day(
        &self,
        day: Day,
        all: &mut BTreeMap<String, ExactSums>,
    ) -> io::Result<Option<HolderDay>> {
        let Some(text) = if_exists(fs::read_to_string(self.day_path(day)))? else {
            return Ok(None);
        };
        let mut lines = text.lines();
        let mut header: Header = serde_json::from_str(lines.next().unwrap_or_default())?;
        for line in lines {
            let (mch, sums): (String, ExactSums) = serde_json::from_str(line)?;
            // Without discounts, the net of fees would be too high.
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
    let read = |name: &str| holder_sums(bills, name, &query.days);
    match query.holder.as_deref() {
        None => each_holder(bills, read),
        Some(name) if is_holder(name) && SumsFolder::new(bills, name).0.is_dir() => {
            read(name).map(Vec::from_iter).map_err(|error| format!("{name}: {error}"))
        }
        Some(_) => Ok(Vec::new()),
    }
}

/// Whether this is a valid `SERVICE-ACCOUNT`, which is safe in a path.
pub(super) fn is_holder(name: &str) -> bool {
    let is_plain = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric());
    name.split_once('-').is_some_and(|(provider, account)| is_plain(provider) && is_plain(account))
}

/// The days in an account's [`ACCEPTANCES`]. Old sums may not show their acceptance.
pub(super) fn logged_acceptances(bills: &Path, name: &str) -> io::Result<Vec<Day>> {
    #[derive(Deserialize)]
    struct Entry {
        day: Day,
    }
    let text =
        if_exists(fs::read_to_string(bills.join(name).join(ACCEPTANCES)))?.unwrap_or_default();
    text.lines().map(|line| Ok(serde_json::from_str::<Entry>(line)?.day)).collect()
}

/// Marks the missing bills that somebody has accepted.
fn mark_accepted(
    bills: &Path,
    name: &str,
    mut accepted: BTreeSet<Day>,
    part: &mut HolderPart,
) -> io::Result<()> {
    if part.days.values().all(HolderDay::has_bill) {
        return Ok(());
    }
    accepted.extend(logged_acceptances(bills, name)?);
    for day in accepted {
        let Some(state) = part.days.get_mut(&day.to_string()) else { continue };
        state.accepted = !state.has_bill();
        if state.compared_ms == 0 {
            let results = if_exists(Results::read(&Results::path(bills, name)))?;
            state.channels = results.unwrap_or_default().channels;
        }
    }
    Ok(())
}

fn holder_sums(bills: &Path, name: &str, days: &BTreeSet<Day>) -> io::Result<Option<HolderSums>> {
    let Some((provider, account)) = name.split_once('-') else { return Ok(None) };
    let (folder, mut merchants) = (SumsFolder::new(bills, name), BTreeMap::new());
    let Holder { signers, active, accepted, .. } = folder.holder()?;
    let (provider, account) = (provider.to_owned(), account.to_owned());
    let mut holder = HolderPart { provider, account, signers, days: BTreeMap::new() };
    for day in days {
        let is_needed = active.as_ref().is_none_or(|days| days.contains(day));
        let state =
            folder.add_day(*day, &mut merchants)?.or(is_needed.then_some(HolderDay::MISSING));
        holder.days.extend(state.map(|it| (day.to_string(), it)));
    }
    mark_accepted(bills, name, accepted, &mut holder)?;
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
    for name in files::names(&folder).map_err(failed)? {
        parts.extend(read(&name).map_err(|error| format!("{name}: {error}"))?);
    }
    Ok(parts)
}

/// Returns a holder's part of a statement, or `None` if it does not concern the merchant.
fn holder_part(bills: &Path, name: &str, query: &StatementQuery) -> io::Result<Option<HolderPart>> {
    let Some((provider, account)) = name.split_once('-') else { return Ok(None) };
    let folder = SumsFolder::new(bills, name);
    let Holder { signers, merchants, active, accepted, .. } = folder.holder()?;
    let (provider, account) = (provider.to_owned(), account.to_owned());
    let mut part = HolderPart { provider, account, signers, days: BTreeMap::new() };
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
    mark_accepted(bills, name, accepted, &mut part)?;
    Ok(Some(part))
}
