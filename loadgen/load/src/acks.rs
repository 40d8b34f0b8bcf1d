//! The acknowledgement log: every response that a gateway received. It is the audit's first source
//! of evidence, so each response is recorded before anything can discard it.
//!
//! The file is a header with the plan's parameters, then fixed-size checksummed records. The reader
//! skips a torn last record (the generator was killed); earlier damage is an error.

use crate::plan::Params;
use loadgen_common::Failure;
use loadgen_common::growing::GrowingFile;
use protocol::code::Code;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"PSWACK01";
/// Maximum header length: enough for the parameters of a million merchants.
const HEADER_MAX: u32 = 64 << 20;
const RECORD_LEN: usize = 48;
/// Buffered bytes that are written at once.
const BUFFER_MAX: usize = 1 << 20;

/// A record of one response, timeout or event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The request's index in its plan. A later query has the index of its payment.
    pub n: u64,
    /// The transaction ID, or 0 if the response had none.
    pub transaction: u64,
    /// The amount in the response, in minor units.
    pub amount: i64,
    /// The total refunded amount in the response, in minor units.
    pub refunded: i64,
    /// Microseconds since the run began.
    pub at_us: u64,
    /// Result code, as on the wire.
    pub code: u16,
    /// State, as on the wire: of the payment, or of the refund for a refund request.
    pub state: u8,
    /// [`flag`] bits.
    pub flags: u8,
}

/// Bits of [`Ack::flags`].
pub mod flag {
    /// The response is marked as a replay of a stored response.
    pub(crate) const REPLAYED: u8 = 1;
    /// The response to a query made after the run, not to request `n` itself.
    pub const REQUERY: u8 = 2;
    /// No response arrived by the deadline, so the outcome is unknown.
    pub const UNKNOWN: u8 = 4;
    /// The record is an event. `n` is the index of the payment or refund request, `refunded` holds
    /// the event's ID, and `code` its sequence number.
    pub const EVENT: u8 = 8;
    /// The event is about a refund. If `n` is a payment, payswitch started that refund itself.
    pub const REFUND: u8 = 16;
    /// The event's merchant, currency or refund ID differs from the plan's.
    pub const MISMATCH: u8 = 32;
}

impl Ack {
    /// Whether the request got a response with the code OK.
    pub fn is_ok(&self) -> bool {
        self.code == Code::Ok.wire() && self.flags & flag::UNKNOWN == 0
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        for field in
            [self.n, self.transaction, self.amount as u64, self.refunded as u64, self.at_us]
        {
            out.extend_from_slice(&field.to_le_bytes());
        }
        out.extend_from_slice(&self.code.to_le_bytes());
        out.extend_from_slice(&[self.state, self.flags]);
        let crc = crc32c::crc32c(&out[start..]);
        out.extend_from_slice(&crc.to_le_bytes());
    }

    fn decode(record: &[u8; RECORD_LEN]) -> Option<Self> {
        let (body, crc) = record.split_at(RECORD_LEN - 4);
        if crc32c::crc32c(body).to_le_bytes() != crc {
            return None;
        }
        let field = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&body[at * 8..at * 8 + 8]);
            u64::from_le_bytes(bytes)
        };
        Some(Self {
            n: field(0),
            transaction: field(1),
            amount: field(2) as i64,
            refunded: field(3) as i64,
            at_us: field(4),
            code: u16::from_le_bytes([body[40], body[41]]),
            state: body[42],
            flags: body[43],
        })
    }
}

/// Appends records to an acknowledgement log.
pub struct AckWriter(GrowingFile);

impl AckWriter {
    /// Creates the log of a run in `dir`.
    pub fn create(dir: &Path, params: &Params) -> Result<Self, Failure> {
        let path = free_path(dir, params.run_id);
        let failed = |error: std::io::Error| {
            Failure::environment(format_args!("cannot write {}: {error}", path.display()))
        };
        std::fs::create_dir_all(dir).map_err(failed)?;
        let mut file = File::options().write(true).create_new(true).open(&path).map_err(failed)?;
        let head = serde_json::to_vec(params).map_err(|error| failed(error.into()))?;
        let mut buffer = MAGIC.to_vec();
        buffer.extend_from_slice(&(head.len() as u32).to_le_bytes());
        buffer.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
        buffer.extend_from_slice(&head);
        file.write_all(&buffer).map_err(failed)?;
        GrowingFile::new(file, &path, BUFFER_MAX).map(Self).map_err(failed)
    }

    /// Buffers a record until the next [`AckWriter::flush`].
    pub fn push(&mut self, ack: &Ack) {
        ack.encode(self.0.buffer());
    }

    /// Writes the buffered records.
    pub fn flush(&mut self) -> Result<(), Failure> {
        self.0.flush()
    }
}

/// Returns an unused path. A run ID may be reused, so its logs get a numeric suffix.
fn free_path(dir: &Path, run_id: u64) -> PathBuf {
    let name = |suffix: u32| dir.join(format!("run-{run_id:011x}-{suffix:03}.acks"));
    (0..1_000).map(name).find(|path| !path.exists()).unwrap_or_else(|| name(1_000))
}

/// A log that is read back, record by record: it may be larger than memory.
pub struct AckLog {
    /// The plan's parameters.
    pub params: Params,
    path: PathBuf,
    /// The file offset of the first record.
    start: u64,
    count: u64,
    /// Bytes of a torn record at the end.
    pub torn: u64,
}

impl AckLog {
    /// Opens a log and reads its header.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let failed = |reason: &dyn std::fmt::Display| failed(path, reason);
        let mut file = File::open(path).map_err(|error| failed(&error))?;
        let mut head = [0; 16];
        file.read_exact(&mut head).map_err(|error| failed(&error))?;
        let len = u32::from_le_bytes([head[8], head[9], head[10], head[11]]);
        if head[..8] != MAGIC || len > HEADER_MAX {
            return Err(failed(&"not an acknowledgement log"));
        }
        let mut json = vec![0; len as usize];
        file.read_exact(&mut json).map_err(|error| failed(&error))?;
        if crc32c::crc32c(&json).to_le_bytes() != head[12..] {
            return Err(failed(&"the file header is corrupt"));
        }
        let params = serde_json::from_slice(&json).map_err(|error| failed(&error))?;
        let start = head.len() as u64 + u64::from(len);
        let length = file.metadata().map_err(|error| failed(&error))?.len();
        let bytes = length.saturating_sub(start);
        let (count, torn) = (bytes / RECORD_LEN as u64, bytes % RECORD_LEN as u64);
        Ok(Self { params, path: path.to_owned(), start, count, torn })
    }

    /// Passes each record to `visit`, in file order. Fails at a damaged record, with its index.
    pub fn each(&self, mut visit: impl FnMut(Ack)) -> Result<(), Failure> {
        let failed = |reason: &dyn std::fmt::Display| failed(&self.path, reason);
        let mut file = File::open(&self.path).map_err(|error| failed(&error))?;
        file.seek(SeekFrom::Start(self.start)).map_err(|error| failed(&error))?;
        let mut reader = BufReader::with_capacity(BUFFER_MAX, file);
        let mut record = [0; RECORD_LEN];
        for at in 0..self.count {
            reader.read_exact(&mut record).map_err(|error| failed(&error))?;
            let ack = Ack::decode(&record);
            visit(ack.ok_or_else(|| failed(&format_args!("record {at} is damaged")))?);
        }
        Ok(())
    }
}

fn failed(path: &Path, reason: &dyn std::fmt::Display) -> Failure {
    Failure::environment(format_args!("{}: {reason}", path.display()))
}

/// The acknowledgement logs of a directory, in order of their names.
pub fn logs_of(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = std::fs::read_dir(dir)
        .map_err(|error| Failure::usage(format_args!("cannot read {}: {error}", dir.display())))?;
    let mut paths: Vec<PathBuf> = entries
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "acks"))
        .collect();
    paths.sort();
    Ok(paths)
}

/// A summary of a multiset of payments, for comparing two sources cheaply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Tally {
    /// The number of payments.
    pub payments: u64,
    /// The total amount in minor units.
    pub amount: i64,
    /// The sum of each order's digest times its amount. It is independent of insertion order.
    #[serde(skip)]
    fingerprint: u128,
}

impl Tally {
    /// Counts a payment.
    pub fn add(&mut self, digest: [u8; 16], amount: i64) {
        self.payments += 1;
        self.amount = self.amount.wrapping_add(amount);
        let term = u128::from_le_bytes(digest).wrapping_mul(amount as u128);
        self.fingerprint = self.fingerprint.wrapping_add(term);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::params;

    fn ack(n: u64) -> Ack {
        let flags = flag::REPLAYED;
        Ack { n, transaction: 7, amount: -5, refunded: 1, at_us: 9, code: 301, state: 3, flags }
    }

    fn written() -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let mut writer = AckWriter::create(dir.path(), &params()).ok().unwrap();
        (0..10).for_each(|n| writer.push(&ack(n)));
        writer.flush().unwrap();
        let path = logs_of(dir.path()).unwrap().remove(0);
        (dir, path)
    }

    fn records(log: &AckLog) -> Result<Vec<Ack>, Failure> {
        let mut records = Vec::new();
        log.each(|ack| records.push(ack)).map(|()| records)
    }

    #[test]
    fn records_and_parameters_are_read_back() {
        let (_dir, path) = written();
        let log = AckLog::open(&path).ok().unwrap();
        assert_eq!(log.params, params());
        assert!(records(&log).unwrap().into_iter().eq((0..10).map(ack)));
    }

    #[test]
    fn a_torn_end_is_left_out_and_damage_is_an_error() {
        let (_dir, path) = written();
        let mut bytes = std::fs::read(&path).unwrap();
        bytes.truncate(bytes.len() - 5);
        std::fs::write(&path, &bytes).unwrap();
        let log = AckLog::open(&path).ok().unwrap();
        assert_eq!((records(&log).unwrap().len(), log.torn), (9, RECORD_LEN as u64 - 5));
        let middle = bytes.len() - 3 * RECORD_LEN;
        bytes[middle] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        let damaged = records(&AckLog::open(&path).ok().unwrap()).unwrap_err();
        assert!(damaged.message.contains("record 6 is damaged"), "{}", damaged.message);
    }

    #[test]
    fn a_second_log_of_the_same_run_has_its_own_file() {
        let (dir, _path) = written();
        AckWriter::create(dir.path(), &params()).ok().unwrap();
        assert_eq!(logs_of(dir.path()).unwrap().len(), 2);
    }
}
