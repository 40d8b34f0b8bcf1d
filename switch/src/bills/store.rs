//! Stores one account's bills as received: `bills/PROVIDER-ACCOUNT/DAY.gz`, `.zip` or `.txt`.
//!
//! A bill is stored only after it was parsed completely. A replaced bill gets the time appended to
//! its name; only [retention](super::retention) deletes bills. A CSV bill is stored without the
//! columns that are not read.

use super::compare::OtherBills;
use super::run::ReconcileError;
use super::{Account, due_ms, files};
use crate::channel::bill::{Entry, Expected, InvalidBill, NoBill, Totals, csv};
use crate::queues::card::contains_card_number;
use aws_lc_rs::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY};
use books::Day;
use flate2::read::MultiGzDecoder;
use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Seek, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// File extensions, by the file's magic bytes.
const EXTENSIONS: [(&[u8], &str); 3] = [(b"\x1f\x8b", "gz"), (b"PK", "zip"), (b"", "txt")];

pub(super) struct StoredBills<'a> {
    pub(super) account: &'a Account,
    pub(super) folder: &'a Path,
    pub(super) now_ms: u64,
}

/// A bill that has been read.
pub(super) struct Bill {
    pub(super) totals: Totals,
    /// The bill's file, or `None` if it was downloaded before its day ended and is not stored.
    pub(super) path: Option<PathBuf>,
}

type OnEntry<'a> = &'a mut dyn FnMut(&Entry<'_>);

impl StoredBills<'_> {
    pub(super) fn stored_path(&self, day: Day) -> Option<PathBuf> {
        stored_path(self.folder, day)
    }

    fn path(&self, day: Day, extension: &str) -> PathBuf {
        self.folder.join(format!("{day}.{extension}"))
    }

    pub(super) fn read_stored(
        &self,
        path: PathBuf,
        day: Day,
        each: OnEntry<'_>,
    ) -> Result<Bill, ReconcileError> {
        let mut file = File::open(&path).map_err(|error| ReconcileError::of_file(&path, &error))?;
        let totals = self.parse(&mut file, &path.display(), day, true, each)?;
        Ok(Bill { totals, path: Some(path) })
    }

    /// Reads a file that the user specified, which may be a pipe, and stores a copy.
    pub(super) fn read_named(
        &self,
        path: &Path,
        day: Day,
        each: OnEntry<'_>,
    ) -> Result<Bill, ReconcileError> {
        let unreadable = |error| ReconcileError::Rejected(format!("{}: {error}", path.display()));
        let mut file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.is_dir() {
            return Err(unreadable(io::Error::other("is a directory: specify the bill's file")));
        }
        let limit = crate::link::https::bill::BYTES_MAX;
        let mut copy_to = |out: &mut File| match io::copy(&mut (&mut file).take(limit + 1), out) {
            Ok(size) if size <= limit => Ok(()),
            Ok(_) => Err(unreadable(io::Error::other(format!("larger than {limit} bytes")))),
            Err(error) => Err(self.io_error(&error)),
        };
        let mut draft = self.draft()?;
        if self.account.scope.csv.is_some() {
            // The original is unlinked, so that it cannot outlive the process.
            let mut original = draft.into_file();
            copy_to(&mut original)?;
            draft = self.known_columns(original, path)?;
        } else {
            copy_to(draft.as_file_mut())?;
        }
        let totals = self.parse(draft.as_file_mut(), &path.display(), day, false, each)?;
        self.save(draft, day)?;
        Ok(Bill { totals, path: Some(path.to_owned()) })
    }

    fn known_columns(&self, mut file: File, name: &Path) -> Result<NamedTempFile, ReconcileError> {
        let (draft, currency) = (self.draft()?, self.account.scope.currency());
        let mut out = BufWriter::new(draft.as_file());
        let copied = without_card_numbers(&mut |_| {}, |_| {
            csv::copy_known_columns(&mut file, currency, &mut out)
        });
        out.flush().map_err(|error| self.io_error(&error))?;
        drop(out);
        copied.map_err(|rejection| {
            ReconcileError::Rejected(format!("{}: {rejection}", name.display()))
        })?;
        Ok(draft)
    }

    /// Removes any unread columns from all stored versions of a day's bill.
    pub(super) fn strip_stored(&self, day: Day) -> io::Result<()> {
        for name in files::names(self.folder)? {
            let Some(extension) = name.strip_prefix(&format!("{day}.")) else { continue };
            let until = extension.trim_start_matches(char::is_alphabetic);
            let (old, new) = (self.path(day, extension), self.path(day, &format!("txt{until}")));
            let draft = match self.known_columns(File::open(&old)?, &old) {
                // A damaged file must not block its replacement.
                Err(ReconcileError::Rejected(_)) => continue,
                draft => draft.map_err(io::Error::other)?,
            };
            if unpacked_sha1(&File::open(&old)?)? != unpacked_sha1(draft.as_file())? {
                files::publish(draft, &new)?;
                if old != new {
                    fs::remove_file(old)?;
                }
            }
        }
        Ok(())
    }

    /// Downloads, parses and stores a bill. Returns `None` if it is due but the provider has none.
    pub(super) fn download(
        &self,
        day: Day,
        each: OnEntry<'_>,
    ) -> Result<Option<Bill>, ReconcileError> {
        let (mut draft, title) = (self.draft()?, self.account.scope.layout.title);
        let is_due = self.now_ms >= due_ms(day);
        let early = format!("{title} provides the bill from 10:00 Beijing time on {}", day.plus(1));
        let sha1 = match self.account.download(day, draft.as_file_mut()) {
            Ok(sha1) => sha1,
            Err(NoBill::Absent) if is_due => return Ok(None),
            Err(NoBill::Unfinished) if is_due => {
                return Err(ReconcileError::NotReady(format!(
                    "{title} is still generating the bill"
                )));
            }
            Err(NoBill::Absent | NoBill::Unfinished) => {
                return Err(ReconcileError::NotReady(early));
            }
            Err(NoBill::Rejected(why)) => {
                let why = if is_due { why } else { format!("{early}: {why}") };
                return Err(ReconcileError::NotReady(why));
            }
        };
        let name = format!("the file from {title}");
        let totals = self.parse(draft.as_file_mut(), &name, day, true, each)?;
        if let Some(sha1) = sha1
            && unpacked_sha1(draft.as_file()).map_err(|error| self.io_error(&error))? != sha1
        {
            return Err(ReconcileError::Rejected(format!(
                "{name} does not match the SHA-1 that the provider announced"
            )));
        }
        Ok(Some(Bill { totals, path: self.save(draft, day)? }))
    }

    fn parse(
        &self,
        file: &mut File,
        name: &dyn std::fmt::Display,
        day: Day,
        is_delivered: bool,
        each: OnEntry<'_>,
    ) -> Result<Totals, ReconcileError> {
        let scope = &self.account.scope;
        let expected = Expected { account: &scope.name, day, is_delivered };
        let read = match scope.csv.as_ref().is_some_and(|it| it.is_cards) {
            true => without_card_numbers(each, |each| scope.layout.read(file, &expected, each)),
            false => scope.layout.read(file, &expected, each),
        };
        read.map_err(|rejection| ReconcileError::Rejected(format!("{name}: {rejection}")))
    }

    fn draft(&self) -> Result<NamedTempFile, ReconcileError> {
        files::draft(self.folder).map_err(|error| self.io_error(&error))
    }

    fn io_error(&self, error: &io::Error) -> ReconcileError {
        ReconcileError::of_file(self.folder, error)
    }

    /// Stores a bill and returns its path, unless the day is not over and the bill is incomplete.
    fn save(&self, draft: NamedTempFile, day: Day) -> Result<Option<PathBuf>, ReconcileError> {
        if self.now_ms < self.account.scope.end_ms(day) {
            return Ok(None);
        }
        let keep = || {
            if let Some(old) = self.stored_path(day) {
                if unpacked_sha1(&File::open(&old)?).ok() == Some(unpacked_sha1(draft.as_file())?) {
                    return Ok(old);
                }
                fs::rename(&old, old.with_added_extension(format!("until-{}", self.now_ms)))?;
            }
            let path = self.path(day, extension_of(draft.as_file()));
            files::publish(draft, &path).map(|()| path)
        };
        keep().map(Some).map_err(|error| self.io_error(&error))
    }
}

impl OtherBills for StoredBills<'_> {
    fn read(&mut self, day: Day, is_needed: bool, each: OnEntry<'_>) -> bool {
        // Errors are ignored here, because that day's own run reports them.
        match self.stored_path(day) {
            Some(path) => self.read_stored(path, day, each).is_ok(),
            None if is_needed && self.now_ms >= due_ms(day) => match self.download(day, each) {
                Ok(bill) => bill.is_some() || day <= super::last_overdue(self.now_ms),
                Err(_) => false,
            },
            None => false,
        }
    }
}

/// Rejects a bill with a card number, which findings and errors would quote. A converter may have
/// picked the wrong column of an acquirer's file.
fn without_card_numbers<T>(
    each: OnEntry<'_>,
    read: impl FnOnce(OnEntry<'_>) -> Result<T, InvalidBill>,
) -> Result<T, InvalidBill> {
    let (mut line, has_card) = (None, |text: &[u8]| contains_card_number(text, b""));
    let result = read(&mut |entry| match has_card(entry.reference) || has_card(entry.charge_no) {
        true => line = line.or(Some(entry.line)),
        false => each(entry),
    });
    let quoted = result.as_ref().err().filter(|it| has_card(it.cause.as_bytes()));
    let line = line.or(quoted.and_then(|it| it.line));
    let cause = "it seems to have a card number: remove it, or put 0 before a real reference";
    if line.is_some() { Err(InvalidBill { part: None, line, cause: cause.into() }) } else { result }
}

pub(super) fn stored_path(folder: &Path, day: Day) -> Option<PathBuf> {
    EXTENSIONS
        .iter()
        .map(|(_, extension)| folder.join(format!("{day}.{extension}")))
        .find(|it| it.exists())
}

fn extension_of(file: &File) -> &'static str {
    let mut magic = [0; 2];
    let count = file.read_at(&mut magic, 0).unwrap_or(0);
    EXTENSIONS
        .iter()
        .find(|(begins, _)| magic[..count].starts_with(begins))
        .map_or("txt", |form| form.1)
}

/// The SHA-1 of a file's unpacked content. Parsing has already checked its unpacked size.
pub(crate) fn unpacked_sha1(mut file: &File) -> io::Result<Vec<u8>> {
    file.rewind()?;
    let mut text: Box<dyn Read> = match extension_of(file) {
        "gz" => Box::new(MultiGzDecoder::new(file)),
        _ => Box::new(file),
    };
    let (mut hash, mut buffer) = (Context::new(&SHA1_FOR_LEGACY_USE_ONLY), vec![0; 64 << 10]);
    loop {
        match text.read(&mut buffer)? {
            0 => return Ok(hash.finish().as_ref().to_vec()),
            count => hash.update(&buffer[..count]),
        }
    }
}
