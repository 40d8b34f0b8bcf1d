//! The bills of one account, kept as they came: `bills/SERVICE-ACCOUNT/DAY.gz`, `.zip` or `.txt`.
//!
//! Only a bill that was read to its end is kept. One that another replaces gets the time of that
//! behind its name. Only [retention](super::retention) deletes any. Of a CSV bill, only the columns
//! that are read are kept.

use super::compare::OtherBills;
use super::run::Trouble;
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

/// Endings of names, by the bytes that a file begins with.
const FORMS: [(&[u8], &str); 3] = [(b"\x1f\x8b", "gz"), (b"PK", "zip"), (b"", "txt")];

pub(super) struct Shelf<'a> {
    pub(super) account: &'a Account,
    pub(super) folder: &'a Path,
    pub(super) now_ms: u64,
}

/// A bill that has been read.
pub(super) struct Bill {
    pub(super) totals: Totals,
    /// `None`: it was downloaded before its day was over, and is not kept.
    pub(super) path: Option<PathBuf>,
}

type Each<'a> = &'a mut dyn FnMut(&Entry<'_>);

impl Shelf<'_> {
    pub(super) fn kept(&self, day: Day) -> Option<PathBuf> {
        kept(self.folder, day)
    }

    fn path(&self, day: Day, ending: &str) -> PathBuf {
        self.folder.join(format!("{day}.{ending}"))
    }

    pub(super) fn read_kept(
        &self,
        path: PathBuf,
        day: Day,
        each: Each<'_>,
    ) -> Result<Bill, Trouble> {
        let mut file = File::open(&path).map_err(|error| Trouble::of_file(&path, &error))?;
        let totals = self.parse(&mut file, &path.display(), (day, true), each)?;
        Ok(Bill { totals, path: Some(path) })
    }

    /// Reads a file that a person has named, which may be a pipe, and keeps a copy.
    pub(super) fn read_named(
        &self,
        path: &Path,
        day: Day,
        each: Each<'_>,
    ) -> Result<Bill, Trouble> {
        let unreadable = |error| Trouble::Refused(format!("{}: {error}", path.display()));
        let mut file = File::open(path).map_err(unreadable)?;
        if file.metadata().map_err(unreadable)?.is_dir() {
            return Err(unreadable(io::Error::other("is a directory: specify the bill's file")));
        }
        let most = crate::link::https::bill::BYTES_MAX;
        let mut copy_to = |out: &mut File| match io::copy(&mut (&mut file).take(most + 1), out) {
            Ok(size) if size <= most => Ok(()),
            Ok(_) => Err(unreadable(io::Error::other(format!("larger than {most} bytes")))),
            Err(error) => Err(self.failed(&error)),
        };
        let mut draft = self.draft()?;
        if self.account.scope.csv.is_some() {
            // Without a name, it cannot outlive the process.
            let mut original = draft.into_file();
            copy_to(&mut original)?;
            draft = self.known_columns(original, path)?;
        } else {
            copy_to(draft.as_file_mut())?;
        }
        let totals = self.parse(draft.as_file_mut(), &path.display(), (day, false), each)?;
        self.keep(draft, day)?;
        Ok(Bill { totals, path: Some(path.to_owned()) })
    }

    fn known_columns(&self, mut file: File, name: &Path) -> Result<NamedTempFile, Trouble> {
        let (draft, currency) = (self.draft()?, self.account.scope.currency());
        let mut out = BufWriter::new(draft.as_file());
        let copied = without_card_numbers(&mut |_| {}, |_| {
            csv::copy_known_columns(&mut file, currency, &mut out)
        });
        out.flush().map_err(|error| self.failed(&error))?;
        drop(out);
        copied.map_err(|refusal| Trouble::Refused(format!("{}: {refusal}", name.display())))?;
        Ok(draft)
    }

    /// Version 0.6.0 stored unread columns too. Removes them from a day's files, also superseded ones.
    pub(super) fn strip_stored(&self, day: Day) -> io::Result<()> {
        for name in files::names(self.folder)? {
            let Some(ending) = name.strip_prefix(&format!("{day}.")) else { continue };
            let until = ending.trim_start_matches(char::is_alphabetic);
            let (old, new) = (self.path(day, ending), self.path(day, &format!("txt{until}")));
            let draft = match self.known_columns(File::open(&old)?, &old) {
                // A damaged file must not block its replacement.
                Err(Trouble::Refused(_)) => continue,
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

    /// Downloads a bill, reads it and keeps it. `None`: the service has none, although it is due.
    pub(super) fn download(&self, day: Day, each: Each<'_>) -> Result<Option<Bill>, Trouble> {
        let (mut draft, title) = (self.draft()?, self.account.scope.layout.title);
        let is_due = self.now_ms >= due_ms(day);
        let early = format!("{title} provides the bill from 10:00 Beijing time on {}", day.plus(1));
        let sha1 = match self.account.download(day, draft.as_file_mut()) {
            Ok(sha1) => sha1,
            Err(NoBill::Absent) if is_due => return Ok(None),
            Err(NoBill::Unfinished) if is_due => {
                return Err(Trouble::NotReady(format!("{title} is still generating the bill")));
            }
            Err(NoBill::Absent | NoBill::Unfinished) => return Err(Trouble::NotReady(early)),
            Err(NoBill::Rejected(why)) => {
                let why = if is_due { why } else { format!("{early}: {why}") };
                return Err(Trouble::NotReady(why));
            }
        };
        let name = format!("the file from {title}");
        let totals = self.parse(draft.as_file_mut(), &name, (day, true), each)?;
        if let Some(sha1) = sha1
            && unpacked_sha1(draft.as_file()).map_err(|error| self.failed(&error))? != sha1
        {
            return Err(Trouble::Refused(format!(
                "{name} does not match the SHA-1 that the provider announced"
            )));
        }
        Ok(Some(Bill { totals, path: self.keep(draft, day)? }))
    }

    fn parse(
        &self,
        file: &mut File,
        name: &dyn std::fmt::Display,
        (day, is_delivered): (Day, bool),
        each: Each<'_>,
    ) -> Result<Totals, Trouble> {
        let scope = &self.account.scope;
        let expected = Expected { account: &scope.name, day, is_delivered };
        let read = match scope.csv.as_ref().is_some_and(|it| it.is_cards) {
            true => without_card_numbers(each, |each| scope.layout.read(file, &expected, each)),
            false => scope.layout.read(file, &expected, each),
        };
        read.map_err(|refusal| Trouble::Refused(format!("{name}: {refusal}")))
    }

    fn draft(&self) -> Result<NamedTempFile, Trouble> {
        files::draft(self.folder).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> Trouble {
        Trouble::of_file(self.folder, error)
    }

    /// Returns where the bill lies now. That of a day that is not over is not the whole bill.
    fn keep(&self, draft: NamedTempFile, day: Day) -> Result<Option<PathBuf>, Trouble> {
        if self.now_ms < self.account.scope.end_ms(day) {
            return Ok(None);
        }
        let keep = || {
            if let Some(old) = self.kept(day) {
                if unpacked_sha1(&File::open(&old)?).ok() == Some(unpacked_sha1(draft.as_file())?) {
                    return Ok(old);
                }
                fs::rename(&old, old.with_added_extension(format!("until-{}", self.now_ms)))?;
            }
            let path = self.path(day, ending(draft.as_file()));
            files::publish(draft, &path).map(|()| path)
        };
        keep().map(Some).map_err(|error| self.failed(&error))
    }
}

impl OtherBills for Shelf<'_> {
    fn read(&mut self, day: Day, is_needed: bool, each: Each<'_>) -> bool {
        // That day's own run says what is wrong with its bill.
        match self.kept(day) {
            Some(path) => self.read_kept(path, day, each).is_ok(),
            None if is_needed && self.now_ms >= due_ms(day) => match self.download(day, each) {
                Ok(bill) => bill.is_some() || day <= super::last_overdue(self.now_ms),
                Err(_) => false,
            },
            None => false,
        }
    }
}

/// A converter may pick the wrong column of an acquirer's file. Findings and errors would quote it.
fn without_card_numbers<T>(
    each: Each<'_>,
    read: impl FnOnce(Each<'_>) -> Result<T, InvalidBill>,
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

pub(super) fn kept(folder: &Path, day: Day) -> Option<PathBuf> {
    FORMS.iter().map(|(_, ending)| folder.join(format!("{day}.{ending}"))).find(|it| it.exists())
}

fn ending(file: &File) -> &'static str {
    let mut magic = [0; 2];
    let count = file.read_at(&mut magic, 0).unwrap_or(0);
    FORMS.iter().find(|(begins, _)| magic[..count].starts_with(begins)).map_or("txt", |form| form.1)
}

/// The SHA-1 of a file that a reader has taken, and has so found to unpack within bounds.
pub(crate) fn unpacked_sha1(mut file: &File) -> io::Result<Vec<u8>> {
    file.rewind()?;
    let mut text: Box<dyn Read> = match ending(file) {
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
