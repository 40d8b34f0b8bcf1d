//! The native simulator's ledger: an append-only file of fixed-size checksummed records. Each
//! change to the book is written here before its reply is sent.
//!
//! The file survives `kill -9`, because the page cache keeps what was written. Opening truncates a
//! torn last record, and earlier damage is an error. The audit reads the file.

use super::book::Entry;
use crate::providers::wallets;
use crate::web;
use crate::web::book::Share;
use loadgen_common::Failure;
use loadgen_common::growing::GrowingFile;
use loadgen_common::outbound_id::OutboundId;
use protocol::channel::{ChannelStatus, kind};
use std::fs::File;
use std::io::{BufReader, Read, Write};
use std::path::Path;

const MAGIC: [u8; 16] = *b"payswitch-book-1";
const RECORD_LEN: usize = 48;
const FILE_NAME: &str = "ledger.bin";

/// An open ledger.
pub struct Ledger(GrowingFile);

impl Ledger {
    /// Opens or creates the ledger in `dir`, and passes every entry to `apply`.
    pub fn open(dir: &Path, apply: impl FnMut(&Entry)) -> Result<Self, Failure> {
        let path = dir.join(FILE_NAME);
        let failed = |error: std::io::Error| {
            Failure::environment(format_args!("ledger {}: {error}", path.display()))
        };
        std::fs::create_dir_all(dir).map_err(failed)?;
        let mut file = File::options()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .open(&path)
            .map_err(failed)?;
        let length = file.metadata().map_err(failed)?.len();
        let valid_len = if length < MAGIC.len() as u64 {
            // New, or killed while it was created: nothing was ever in it.
            file.set_len(0).map_err(failed)?;
            file.write_all(&MAGIC).map_err(failed)?;
            MAGIC.len() as u64
        } else {
            read_from(&file, &path, apply)?
        };
        file.set_len(valid_len).map_err(failed)?;
        GrowingFile::new(file, &path, 64 << 10).map(Self).map_err(failed)
    }

    /// Buffers an entry until the next [`Ledger::flush`].
    pub fn push(&mut self, entry: &Entry) {
        encode(entry, self.0.buffer());
    }

    /// Writes the buffered entries. Their replies may be sent only after this.
    pub fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush()
    }
}

/// Reads the ledgers of the native channel and the wallets in `dir`; `false` when there is none.
pub fn read(dir: &Path, mut apply: impl FnMut(&Entry)) -> Result<bool, Failure> {
    let mut found = read_native(dir, &mut apply)?;
    for kind in wallets() {
        found |= web::ledger::read(dir, kind.name, &mut apply)?;
    }
    Ok(found)
}

/// Calls `apply` with each charge or refund ID sent to a wallet, and its account.
pub fn requested_ids(
    dir: &Path,
    with_misses: bool,
    mut apply: impl FnMut(OutboundId, &str),
) -> Result<(), Failure> {
    wallets()
        .try_for_each(|kind| web::ledger::requested_ids(dir, kind.name, with_misses, &mut apply))
}

/// Calls `apply` with each share or finish at a wallet, and its charge.
pub fn shares(dir: &Path, mut apply: impl FnMut(OutboundId, &Share)) -> Result<(), Failure> {
    let mut each = |entry: web::entry::Entry<serde::de::IgnoredAny>| {
        if let Some(share) = Share::of(&entry) {
            apply(entry.for_audit().charge, &share);
        }
    };
    wallets().try_for_each(|kind| web::ledger::lines(dir, kind.name, &mut each).map(drop))
}

/// As [`read`], without the wallets.
pub fn read_native(dir: &Path, apply: impl FnMut(&Entry)) -> Result<bool, Failure> {
    let path = dir.join(FILE_NAME);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        Err(error) => {
            return Err(Failure::environment(format_args!("{}: {error}", path.display())));
        }
    };
    read_from(&file, &path, apply)?;
    Ok(true)
}

/// Passes all complete records to `apply`, and returns the offset at which they end.
fn read_from(file: &File, path: &Path, mut apply: impl FnMut(&Entry)) -> Result<u64, Failure> {
    let failed = |reason: &dyn std::fmt::Display| {
        Failure::environment(format_args!("ledger {}: {reason}", path.display()))
    };
    let length = file.metadata().map_err(|error| failed(&error))?.len();
    let mut reader = BufReader::with_capacity(1 << 20, file);
    let mut magic = [0; MAGIC.len()];
    reader.read_exact(&mut magic).map_err(|error| failed(&error))?;
    if magic != MAGIC {
        return Err(failed(&"not a ledger of this version"));
    }
    let records = (length - MAGIC.len() as u64) / RECORD_LEN as u64;
    let mut record = [0; RECORD_LEN];
    for index in 0..records {
        reader.read_exact(&mut record).map_err(|error| failed(&error))?;
        match decode(&record) {
            Some(entry) => apply(&entry),
            // A batch that was being written when the machine went down.
            None if index + 1 == records => return Ok(offset(index)),
            None => return Err(failed(&format_args!("record {index} is damaged"))),
        }
    }
    Ok(offset(records))
}

fn offset(records: u64) -> u64 {
    MAGIC.len() as u64 + records * RECORD_LEN as u64
}

fn encode(entry: &Entry, out: &mut Vec<u8>) {
    let [refund_kind, refund_ordinal, rest @ ..] = encode_refund(entry.refund);
    let mut record = [0; RECORD_LEN];
    record[..16].copy_from_slice(&entry.charge.digest);
    record[16..21].copy_from_slice(&[
        entry.charge.ordinal,
        refund_kind,
        refund_ordinal,
        entry.operation,
        entry.status as u8,
    ]);
    record[22..24].copy_from_slice(&entry.detail.to_le_bytes());
    // `steps` is split over the record's two spare bytes.
    [record[21], record[43]] = entry.steps.to_le_bytes();
    record[24..32].copy_from_slice(&entry.amount.to_le_bytes());
    record[32..38].copy_from_slice(&entry.at_ms.to_le_bytes()[..6]);
    record[38..40].copy_from_slice(&rest);
    record[40..43].copy_from_slice(&entry.currency);
    let crc = crc32c::crc32c(&record[..RECORD_LEN - 4]);
    record[RECORD_LEN - 4..].copy_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&record);
}

/// A refund's kind and ordinal, or its hash, whose first byte is below every letter.
fn encode_refund(refund: Option<OutboundId>) -> [u8; 4] {
    match refund {
        None => [0; 4],
        Some(OutboundId { kind, ordinal, hash: 0, .. }) => [kind, ordinal, 0, 0],
        Some(OutboundId { hash, .. }) => hash.to_be_bytes(),
    }
}

fn decode_refund(digest: [u8; 16], bytes: [u8; 4]) -> Option<OutboundId> {
    match bytes {
        [0, ..] => None,
        [kind @ b'A'..=b'Z', ordinal, ..] => Some(OutboundId::new(digest, kind, ordinal)),
        _ => Some(OutboundId::hashed(digest, u32::from_be_bytes(bytes))),
    }
}

fn decode(record: &[u8; RECORD_LEN]) -> Option<Entry> {
    let (body, crc) = record.split_at(RECORD_LEN - 4);
    if crc32c::crc32c(body).to_le_bytes() != crc {
        return None;
    }
    let u64_at = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&body[at..at + 8]);
        u64::from_le_bytes(bytes)
    };
    let mut digest = [0; 16];
    digest.copy_from_slice(&body[..16]);
    let operation = body[19];
    let known = matches!(
        operation,
        kind::CHARGE | kind::REVERSE | kind::REFUND | kind::AUTHORISE | kind::CAPTURE
    );
    known.then_some(Entry {
        operation,
        charge: OutboundId::new(digest, b'P', body[16]),
        refund: decode_refund(digest, [body[17], body[18], body[38], body[39]]),
        status: ChannelStatus::from_wire(body[20])?,
        detail: u16::from_le_bytes([body[22], body[23]]),
        steps: u16::from_le_bytes([body[21], body[43]]),
        amount: u64_at(24) as i64,
        at_ms: u64_at(32) & ((1 << 48) - 1),
        currency: [body[40], body[41], body[42]],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(n: u8) -> Entry {
        let digest = [n; 16];
        let hash = u32::from(n).wrapping_mul(0x9e37_79b9) >> 7;
        let refund = if n % 4 == 1 {
            OutboundId::hashed(digest, hash)
        } else {
            OutboundId::new(digest, b'R', 3)
        };
        Entry {
            operation: if n.is_multiple_of(2) { kind::CHARGE } else { kind::REFUND },
            charge: OutboundId::new(digest, b'P', 1),
            refund: (n % 2 == 1).then_some(refund),
            status: ChannelStatus::Success,
            detail: 4,
            steps: 0x1234,
            amount: 12_345,
            currency: *b"CNY",
            at_ms: 1_767_225_600_000,
        }
    }

    fn open(dir: &Path) -> (Ledger, Vec<Entry>) {
        let mut entries = Vec::new();
        let ledger = Ledger::open(dir, |entry| entries.push(*entry)).ok().unwrap();
        (ledger, entries)
    }

    fn write_entries(dir: &Path, count: u8) {
        let (mut ledger, _) = open(dir);
        (0..count).for_each(|n| ledger.push(&entry(n)));
        ledger.flush().unwrap();
    }

    #[test]
    fn entries_survive_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        write_entries(dir.path(), 10);
        let (mut ledger, entries) = open(dir.path());
        assert!(entries.iter().copied().eq((0..10).map(entry)));
        ledger.push(&entry(10));
        ledger.flush().unwrap();
        assert_eq!(open(dir.path()).1.len(), 11);
        let mut count = 0;
        assert!(read(dir.path(), |_| count += 1).unwrap());
        assert_eq!(count, 11);
        assert!(!read(&dir.path().join("none"), |_| {}).unwrap());
    }

    #[test]
    fn a_torn_tail_is_truncated_and_writing_continues() {
        let dir = tempfile::tempdir().unwrap();
        write_entries(dir.path(), 4);
        let path = dir.path().join(FILE_NAME);
        let bytes = std::fs::read(&path).unwrap();
        for cut in 1..RECORD_LEN {
            std::fs::write(&path, &bytes[..bytes.len() - cut]).unwrap();
            let (mut ledger, entries) = open(dir.path());
            assert_eq!(entries.len(), 3);
            ledger.push(&entry(7));
            ledger.flush().unwrap();
            assert_eq!(open(dir.path()).1.last(), Some(&entry(7)));
        }
    }

    #[test]
    fn a_broken_last_record_is_cut_and_damage_before_it_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        write_entries(dir.path(), 4);
        let path = dir.path().join(FILE_NAME);
        let mut bytes = std::fs::read(&path).unwrap();
        let last = bytes.len() - 10;
        bytes[last] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert_eq!(open(dir.path()).1.len(), 3);
        write_entries(dir.path(), 1);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[MAGIC.len() + RECORD_LEN + 5] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert!(Ledger::open(dir.path(), |_| {}).is_err());
    }
}
