//! A log writer on a simulated disk. `FAULT_TRIALS` sets the number of seeds for each kind of fault
//! (default 120). A failure prints the kind and the seed.

use storage::disk::SimDisk;
use storage::{
    BLOCK_BYTES, Damage, FrameKind, Log, LogError, Lsn, Position, Recovery, Settings, chain_next,
};

use crate::{Chains, Record, SHARDS, chains, settings};

pub const BLOCK: u64 = BLOCK_BYTES as u64;
pub const SEGMENT: u64 = 64 << 10;

/// Writes a log, and remembers every record that it appended and how many were acknowledged.
pub struct Node {
    pub disk: SimDisk,
    pub settings: Settings,
    pub chains: Chains,
    pub appended: Vec<Record>,
    pub acked: usize,
}

pub struct Random(SimDisk);

impl Random {
    pub fn below(&self, bound: u64) -> u64 {
        self.0.random_bits() % bound
    }
}

impl Node {
    pub fn new(seed: u64) -> Node {
        let disk = SimDisk::new(seed, SEGMENT);
        let settings = settings(SEGMENT, [8, 16, 32][(seed % 3) as usize] << 10);
        Node { disk, settings, chains: chains(&[]), appended: Vec::new(), acked: 0 }
    }

    pub fn random(&self) -> Random {
        Random(self.disk.clone())
    }

    pub fn open(&self) -> Result<(Log<SimDisk>, Vec<Record>, Recovery), LogError> {
        let mut records = Vec::new();
        let (log, recovery) = Log::with_disk(self.disk.clone(), self.settings, &mut |frame| {
            records.push(Record::from_frame(frame));
            Ok(())
        })?;
        Ok((log, records, recovery))
    }

    /// Opens the log, checks that all acknowledged records were recovered, and continues.
    pub fn recover(&mut self) -> Log<SimDisk> {
        let (log, records, recovery) =
            self.open().expect("a log is never rejected after a pure crash");
        assert!(records.len() >= self.acked, "{} of {} acked", records.len(), self.acked);
        assert!(records.len() <= self.appended.len());
        assert_eq!(records, self.appended[..records.len()]);
        assert_eq!(recovery.last, Lsn(records.len() as u64));
        self.appended = records;
        self.acked = self.appended.len();
        self.chains = chains(&self.appended);
        log
    }

    pub fn next_record(&mut self) -> Record {
        let random = self.random();
        let shard = random.below(SHARDS as u64) as usize;
        let bytes = match random.below(8) {
            0 => 0,
            1 => self.settings.batch_max_bytes as u64 / 2,
            _ => random.below(1_500),
        };
        let payload: Vec<u8> = (0..bytes).map(|_| random.below(255) as u8 + 1).collect();
        if random.below(6) == 0 {
            return Record::other(FrameKind::HardState, shard, payload);
        }
        let chain = &mut self.chains[shard];
        if random.below(10) == 0 {
            // Consensus replaces an unconfirmed suffix.
            let kept = chain.len().saturating_sub(random.below(3) as usize).max(1);
            chain.truncate(kept);
        }
        let value = chain_next(&chain[chain.len() - 1], &payload);
        chain.push(value);
        Record::block(shard, chain.len() as u64 - 1, value, payload)
    }

    /// Fills the open batch with a few records and starts its write.
    pub fn submit(&mut self, log: &mut Log<SimDisk>) -> Result<bool, LogError> {
        for _ in 0..=self.random().below(5) {
            let record = self.next_record();
            match log.append(&record.frame()) {
                Ok(lsn) => {
                    self.appended.push(record);
                    assert_eq!(lsn, Lsn(self.appended.len() as u64));
                }
                Err(LogError::BatchFull) => {
                    self.chains = chains(&self.appended);
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        log.submit()
    }

    pub fn poll(&mut self, log: &mut Log<SimDisk>) -> Result<(), LogError> {
        while log.in_flight() {
            if let Some(Lsn(lsn)) = log.poll()? {
                assert!(lsn as usize >= self.acked && lsn as usize <= self.appended.len());
                self.acked = lsn as usize;
            }
        }
        Ok(())
    }

    pub fn write(&mut self, log: &mut Log<SimDisk>, batches: u64) -> Result<(), LogError> {
        for _ in 0..batches {
            assert!(self.submit(log)?);
            self.poll(log)?;
        }
        Ok(())
    }

    /// Writes several segments. All batches are acknowledged, but no seal follows the last.
    pub fn populated(seed: u64) -> (Node, Log<SimDisk>) {
        let mut node = Node::new(seed);
        let mut log = node.recover();
        let batches = 12 + node.random().below(30);
        node.write(&mut log, batches).unwrap();
        (node, log)
    }

    pub fn batches(&self) -> Vec<DiskBatch> {
        find_batches(&self.disk)
    }

    pub fn rejected(&self) -> Damage {
        match self.open() {
            Err(LogError::Damage(damage)) => *damage,
            Err(error) => panic!("rejected for the wrong reason: {error}"),
            Ok((_, records, recovery)) => panic!(
                "silent: {} of {} acknowledged, cut {:?}",
                records.len(),
                self.acked,
                recovery.torn_tail
            ),
        }
    }
}

/// A batch on disk, found by its magic without the library's help.
#[derive(Debug, Clone, Copy)]
pub struct DiskBatch {
    pub batch: u64,
    pub segment: u64,
    pub offset: u64,
    pub bytes: u64,
}

impl DiskBatch {
    pub fn holds(&self, damage: &Damage) -> bool {
        damage.batch == self.batch
            && damage.file.ends_with(format!("{:016x}.wal", self.segment))
            && (self.offset..self.offset + self.bytes).contains(&damage.offset)
    }

    pub fn at(&self) -> Position {
        Position { segment: self.segment, offset: self.offset }
    }

    pub fn covers(&self, at: Position) -> bool {
        let bytes = self.offset..self.offset + self.bytes;
        at.segment == self.segment && bytes.contains(&at.offset)
    }
}

pub fn find_batches(disk: &SimDisk) -> Vec<DiskBatch> {
    let mut batches = Vec::new();
    for segment in 1.. {
        let Some(bytes) = disk.contents(segment) else { break };
        for (nth, block) in bytes.chunks(BLOCK_BYTES).enumerate() {
            if block.starts_with(b"PSWB") {
                let u64_at = |at: usize| u64::from_le_bytes(block[at..at + 8].try_into().unwrap());
                let body = u64::from(u32::from_le_bytes(block[64..68].try_into().unwrap()));
                batches.push(DiskBatch {
                    batch: u64_at(24),
                    segment,
                    offset: nth as u64 * BLOCK,
                    bytes: (128 + body).next_multiple_of(BLOCK),
                });
            }
        }
    }
    batches
}

pub fn for_each_seed(kind: &str, trial: impl Fn(u64)) {
    struct SeedReporter<'a>(&'a str, u64);
    impl Drop for SeedReporter<'_> {
        fn drop(&mut self) {
            if std::thread::panicking() {
                eprintln!("failed: kind {} seed {}", self.0, self.1);
            }
        }
    }
    let trials = std::env::var("FAULT_TRIALS").ok().and_then(|text| text.parse().ok());
    for seed in 0..trials.unwrap_or(120) {
        let _reporter = SeedReporter(kind, seed);
        trial(seed);
    }
}
