//! `payswitch recover`: lets a site continue although a part of its cluster's log is lost.
//!
//! `--force-quorum` runs on a surviving site after a majority of the sites was lost for good. It
//! shows what this site has and what may be missing, requires a typed confirmation, and writes into
//! the log that this site is the only member. `--restored` runs on a single site whose data was
//! restored from a copy. Both advance new IDs past the lost ones, and put the cluster on hold.
//! Neither can run beside the site's process, which locks the log.

mod ids;
mod survivor;

use super::{Exit, Failure, as_owner, finish, print};
use crate::config::Config;
use crate::engine::record::Records;
use crate::inspect::offline::{self, ReadLogError};
use crate::replica::{Append, Base, Recovering, ReplicaConfig, Timing, preference, sites};
use crate::worker;
pub(super) use ids::NewIds;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, IsTerminal, Read, Write};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use storage::{
    Checkpoints, DiskError, FRAME_HEADER_BYTES, Frame, FrameKind, LockedLog, Log, LogError, Notify,
    Replay, ReplayError, ShardEnd,
};

/// The longest confirmation that is read, in bytes.
const PHRASE_MAX: u64 = 256;
/// The pause between two polls of a write, microseconds.
const WAIT_US: u64 = 10_000;
const HOLD: &str = "A recovery puts the cluster on hold: no request moves money until\n\
    `payswitch admin restore resume` (docs/operate/backup.md#resume).";

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        let exit = match error {
            LogError::Config(_)
            | LogError::Damage(_)
            | LogError::Replay { .. }
            | LogError::Rejected(_) => Exit::Usage,
            _ => Exit::Environment,
        };
        Self::new(exit, error)
    }
}

/// Stands in for a missing `--hold`: asks on a terminal, and rejects a script, which may expect a
/// site that serves at once.
pub(super) fn confirm_hold() -> Result<(), Failure> {
    drop(writeln!(std::io::stderr(), "{HOLD}"));
    if std::io::stdin().is_terminal() && std::io::stderr().is_terminal() {
        drop(write!(std::io::stderr(), "Continue with --hold? [y/N] "));
        let reply = read_reply(&mut std::io::stdin().lock())?;
        if matches!(reply.to_lowercase().as_str(), "y" | "yes") {
            return Ok(());
        }
    }
    let text = "nothing was changed. Do not start the site: first run this command with --hold";
    Err(Failure::new(Exit::Usage, text))
}

/// Runs `--force-quorum`; the confirmation comes from `input`.
pub(super) fn run(
    out: &mut (impl Write + Send),
    input: &mut (impl BufRead + Send),
    config: &Path,
) -> Result<(), Failure> {
    let config = Config::load(config)?;
    as_owner(&config.data_dir, || force_quorum(out, input, &config))
}

fn force_quorum(
    out: &mut impl Write,
    input: &mut impl BufRead,
    config: &Config,
) -> Result<(), Failure> {
    let (log, read, replayed) = open(out, config)?;
    let history = survivor::open_history(config, &replayed)?;
    print_shards(out, config, &read.shards)?;
    print(out, format_args!("{}\n\n", log_end(&read.newest_us)))?;
    let has_others = |it: &&Recovering| !it.members().is_only_member(config.site.into());
    let forced = read.shards.iter().filter(has_others).count();
    // Each shard has its own leader, so one may lag behind the others.
    let end_us = read.newest_us.values().copied().min().unwrap_or_default();
    let ids = NewIds::new(now_us(), end_us / 1000, config, replayed.engines())?;
    let ids = ids.except(&read.occupied);
    let frames = force(read.shards, &ids)?;
    print(out, format_args!("{}", ids.warning()))?;
    confirm(out, input, config, "the members were not changed")?;
    survivor::trim_history(history, config, &replayed)?;
    log.finish(&frames)?;
    let cleared = crate::serve::forced_out::clear(&config.data_dir);
    cleared.map_err(|error| Failure::new(Exit::Environment, error))?;
    print(
        out,
        format_args!(
            "{forced} of {} shards forced; any others needed no change\n{}",
            config.shards,
            next_steps(config)
        ),
    )
}

/// Runs `--restored`.
pub(super) fn restored(out: &mut (impl Write + Send), config: &Path) -> Result<(), Failure> {
    let config = Config::load(config)?;
    as_owner(&config.data_dir, || continue_restored(out, &config))
}

fn continue_restored(out: &mut impl Write, config: &Config) -> Result<(), Failure> {
    let (log, read, replayed) = open(out, config)?;
    let end_us = read.newest_us.values().copied().max().unwrap_or_default();
    let ids = NewIds::new(now_us(), end_us / 1000, config, replayed.engines())?;
    let ids = ids.except(&read.occupied);
    let frames = ids.frames(read.shards)?;
    let history = survivor::open_history(config, &replayed)?;
    survivor::trim_history(history, config, &replayed)?;
    log.finish(&frames)?;
    let end = jiff::Timestamp::from_second((end_us / 1_000_000) as i64).unwrap_or_default();
    print(
        out,
        format_args!(
            "the log ends at {end}: later payments, refunds and changes are lost\n\
             new payments and events will not reuse the IDs of lost ones\n\
             {}next: payswitch serve --config {}\n",
            ids.warning(),
            config.path.display()
        ),
    )
}

/// Opens the log for writing, with its shards as consensus and as the engines see them.
fn open(
    out: &mut impl Write,
    config: &Config,
) -> Result<(Writer<Log>, LogReplay, worker::Recovering), Failure> {
    // Lock first: the replay decides where to truncate the history, and a running site adds rows.
    let locked = Writer::lock(config)?;
    // Recovery writes to the log, so it must reject everything that a start rejects.
    let replayed = offline::replay(config);
    if let Err(ReadLogError::Mismatch(reason)) = replayed {
        return Err(Failure::new(Exit::Usage, reason));
    }
    let (log, read) = locked.read(out, config)?;
    // Opening the log has cut off what a crash left of its last write.
    let replayed = replayed.or_else(|_| offline::replay(config));
    Ok((log, read, replayed.map_err(|error| Failure::new(Exit::Usage, error))?))
}

/// The locked log, closed or open.
struct Writer<L> {
    log: L,
    notify: Notify,
}

impl Writer<LockedLog> {
    fn lock(config: &Config) -> Result<Self, Failure> {
        let log_config = config.worker_log();
        // Opening an empty directory would create a log.
        if matches!(crate::serve::empty_volume::has_log(config), Ok(false)) {
            let text = format!("no log in {}: nothing to recover", log_config.dir.display());
            return Err(Failure::new(Exit::Usage, text));
        }
        let notify = Notify::new().map_err(|error| Failure::new(Exit::Environment, error))?;
        Ok(Self { log: LockedLog::lock(&log_config, notify.clone())?, notify })
    }

    fn read(
        self,
        out: &mut impl Write,
        config: &Config,
    ) -> Result<(Writer<Log>, LogReplay), Failure> {
        let shards = initial_shards(out, config, self.log.checkpoints())?;
        let mut read = LogReplay { shards, newest_us: BTreeMap::new(), occupied: BTreeSet::new() };
        let (log, _) = self.log.open_checked(&mut read)?;
        Ok((Writer { log, notify: self.notify }, read))
    }
}

impl Writer<Log> {
    /// Makes every shard's frames durable, and closes the log.
    fn finish(mut self, frames: &[Vec<Append>]) -> Result<(), Failure> {
        for (id, frames) in (0..).zip(frames) {
            for frame in frames {
                append_frame(&mut self.log, &self.notify, id, frame)?;
            }
        }
        flush(&mut self.log, &self.notify)?;
        self.log.close()?;
        Ok(())
    }
}

fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Builds each shard's frames. If one cannot be forced, the command ends before any is changed.
fn force(shards: Vec<Recovering>, ids: &NewIds) -> Result<Vec<Vec<Append>>, Failure> {
    let at_us = now_us();
    let frames = (0..).zip(shards).map(|(id, shard)| shard.force_alone(at_us, ids.blocks(id)));
    frames.collect::<Result<_, _>>().map_err(|error| Failure::new(Exit::Usage, error))
}

fn replica(config: &Config, shard: u16) -> ReplicaConfig {
    let (voters, witnesses) = (config.first_voters(), config.witnesses());
    ReplicaConfig {
        shard,
        site: u64::from(config.site),
        preference: preference(shard, &voters, &witnesses),
        voters,
        witnesses,
        seed: config.cluster,
        tail_bytes_max: 0,
        timing: Timing::default(),
    }
}

/// The shards as a start would begin them, from their newest sound checkpoints. The engine state in
/// the checkpoints is not needed here.
fn initial_shards(
    out: &mut impl Write,
    config: &Config,
    mut checkpoints: Option<Checkpoints>,
) -> Result<Vec<Recovering>, Failure> {
    let mut shards = Vec::new();
    for shard in 0..config.shards {
        let newest = match &mut checkpoints {
            Some(checkpoints) => newest_base(out, config, checkpoints, shard)?,
            None => None,
        };
        let replica = replica(config, shard);
        shards.push(match newest {
            Some(base) => Recovering::from_base(replica, base),
            None => Recovering::new(replica),
        });
    }
    Ok(shards)
}

/// The base of a shard's newest sound checkpoint.
fn newest_base(
    out: &mut impl Write,
    config: &Config,
    checkpoints: &mut Checkpoints,
    shard: u16,
) -> Result<Option<Base>, Failure> {
    let unreadable = |error: DiskError| Failure::new(Exit::Environment, error);
    for index in checkpoints.list(shard).map_err(unreadable)? {
        let why = match checkpoints.read(shard, index, &mut |_| {}) {
            Ok((of, note)) => match Base::of(of, note, &config.first_voters()) {
                Some(base) => return Ok(Some(base)),
                None => "its metadata cannot be read".to_owned(),
            },
            Err(error) => error.to_string(),
        };
        print(out, format_args!("checkpoint of shard {shard} at {index} is not used: {why}\n"))?;
    }
    Ok(None)
}

/// The shards while the log is read.
struct LogReplay {
    shards: Vec<Recovering>,
    /// The timestamp of each shard's newest block, Unix microseconds.
    newest_us: BTreeMap<u16, u64>,
    /// The order IDs that have a marker or an adopted payment, even in an uncommitted block.
    occupied: BTreeSet<[u8; 16]>,
}

impl Replay for LogReplay {
    fn frame(&mut self, frame: Frame<'_>) -> Result<(), ReplayError> {
        // An earlier run of this command says nothing about when the log was cut.
        if let (FrameKind::Block, Ok(mut records)) = (frame.kind, Records::new(frame.payload))
            && let Some(Ok(first)) = records.next()
            && !ids::is_of_recovery(&first.record)
        {
            let newest_us = self.newest_us.entry(frame.shard).or_default();
            *newest_us = first.at_us.max(*newest_us);
        }
        if let (FrameKind::Block, Ok(records)) = (frame.kind, Records::new(frame.payload)) {
            let records = records.map_while(Result::ok);
            self.occupied.extend(records.filter_map(|it| ids::occupied_id(&it.record)));
        }
        apply_frame(&mut self.shards, &frame).map_err(ReplayError::new)
    }

    fn end(&mut self, ends: &[ShardEnd]) -> Result<(), ReplayError> {
        for (id, shard) in (0..).zip(&mut self.shards) {
            let end = ends.iter().find(|end| end.shard == id);
            let checked = shard.check(end.map(|end| end.index));
            checked.map_err(|error| ReplayError::new(error.to_string()))?;
        }
        Ok(())
    }
}

fn apply_frame(shards: &mut [Recovering], frame: &Frame<'_>) -> Result<(), String> {
    let shard = shards
        .get_mut(usize::from(frame.shard))
        .ok_or("the shard is not configured at this site")?;
    let taken = match frame.kind {
        FrameKind::Block => {
            shard.replay_block(frame.index, frame.term, frame.chain, frame.payload).map(drop)
        }
        FrameKind::HardState => shard.replay_hard_state(frame.payload),
        FrameKind::Base => shard.replay_base(frame.index, frame.term, frame.chain),
        other => return Err(format!("unexpected frame kind {other:?}")),
    };
    taken.map_err(|error| error.to_string())?;
    while shard.next_committed().is_some() {}
    Ok(())
}

/// Prints the blocks that this site has, and warns of those that may be missing.
fn print_shards(
    out: &mut impl Write,
    config: &Config,
    shards: &[Recovering],
) -> Result<(), Failure> {
    let site = config.site;
    print(out, format_args!("site {site} of cluster {:016x}\n", config.cluster))?;
    let mut beyond_all = 0;
    for (id, shard) in shards.iter().enumerate() {
        let ((last, term), committed) = (shard.last(), shard.committed());
        let beyond = last.saturating_sub(committed);
        beyond_all += beyond;
        let members = shard.members();
        let voters: Vec<_> =
            sites(members.voters | members.outgoing).map(|site| site.to_string()).collect();
        print(
            out,
            format_args!(
                "shard {id}: last block {last} of term {term}, {committed} known committed, \
                 {beyond} beyond; voters {}\n",
                voters.join(" ")
            ),
        )?;
    }
    print(
        out,
        format_args!(
            "\nAny block that the lost sites committed but did not replicate to this site is \
             lost.\n\
             Its payments were acknowledged, but this site does not know them, so a retry may\n\
             charge the payer again. Reconcile with the providers' bills before you trust the \
             result.\n\
             The {beyond_all} log blocks here that are not known to be committed will be \
             committed.\n\
             Every other site is removed, and stops for good when it reaches this one. Until\n\
             then, they can serve as a second cluster: fence them before you continue\n\
             (docs/operate/cities.md#fence-the-lost-city).\n\n"
        ),
    )
}

/// Says when the log ends. Each shard has its own leader, so some may end earlier.
fn log_end(newest_us: &BTreeMap<u16, u64>) -> String {
    let time = |us: &u64| jiff::Timestamp::from_second((us / 1_000_000) as i64).unwrap_or_default();
    let times = newest_us.iter().map(|(shard, us)| (time(us), shard));
    let (Some((first, shard)), Some((last, _))) = (times.clone().min(), times.max()) else {
        return "The log has no records after its checkpoints, so its end time is unknown.".into();
    };
    let earlier = format!(" Shard {shard} ends first, at {first}: it was idle, or has lost more.");
    format!("The log ends at {last}.{}", if first < last { earlier.as_str() } else { "" })
}

pub(super) fn confirm(
    out: &mut impl Write,
    input: &mut impl BufRead,
    config: &Config,
    otherwise: &str,
) -> Result<(), Failure> {
    let phrase = format!("lose acknowledged payments of {:016x}", config.cluster);
    print(out, format_args!("To continue, type: {phrase}\n"))?;
    finish(out)?;
    if read_reply(input)? == phrase {
        return Ok(());
    }
    Err(Failure::new(Exit::Usage, format_args!("not confirmed: {otherwise}")))
}

fn read_reply(input: &mut impl BufRead) -> Result<String, Failure> {
    let mut typed = String::new();
    let read = input.take(PHRASE_MAX).read_line(&mut typed);
    read.map_err(|error| Failure::new(Exit::Usage, format!("no confirmation: {error}")))?;
    Ok(typed.trim().to_owned())
}

fn append_frame(
    log: &mut Log,
    notify: &Notify,
    shard: u16,
    append: &Append,
) -> Result<(), Failure> {
    let write = |frame: &Frame<'_>| {
        if FRAME_HEADER_BYTES + frame.payload.len() > log.remaining() {
            flush(log, notify)?;
        }
        log.append(frame)?;
        Ok(())
    };
    append.with_frame(shard, write).unwrap_or(Ok(()))
}

/// Makes the appended frames durable.
fn flush(log: &mut Log, notify: &Notify) -> Result<(), Failure> {
    while log.unsubmitted() || log.in_flight() {
        if !log.in_flight() {
            log.submit()?;
        }
        if log.poll()?.is_none() {
            notify.wait(WAIT_US);
        }
    }
    Ok(())
}

fn next_steps(config: &Config) -> String {
    format!(
        "next: payswitch serve --config {}\n\
         This site now runs alone, and its log is not replicated. To add a site, give it an \
         empty\n\
         data_dir, add a [[sites]] entry with a new ID and voter = false to every configuration,\n\
         restart, and run `payswitch admin member add SITE`. The lost sites' IDs cannot be\n\
         reused, and their messages are ignored.\n",
        config.path.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::init::{InitOptions, init};
    use crate::replica::HardState;

    fn three_sites() -> (tempfile::TempDir, Config) {
        one_of_three(1, false)
    }

    /// With `witness`, site 3 is a witness.
    fn one_of_three(site: u8, witness: bool) -> (tempfile::TempDir, Config) {
        let dir = tempfile::tempdir().unwrap();
        let options = InitOptions { witness, ..InitOptions::for_test(dir.path(), 3) };
        init(&options).unwrap();
        let config = Config::load(&dir.path().join(format!("site-{site}.toml"))).unwrap();
        (dir, config)
    }

    /// Opens the site's log and recovers its shards.
    fn open(config: &Config) -> (Log, Notify, Vec<Recovering>) {
        let mut shards: Vec<_> =
            (0..config.shards).map(|shard| Recovering::new(replica(config, shard))).collect();
        let notify = Notify::new().unwrap();
        let mut replay =
            |frame: Frame<'_>| apply_frame(&mut shards, &frame).map_err(ReplayError::new);
        let (log, _) = Log::open(config.worker_log(), notify.clone(), &mut replay).unwrap();
        (log, notify, shards)
    }

    fn recover(config: &Config, typed: &str) -> (Result<(), Failure>, String) {
        let mut out = Vec::new();
        let result = run(&mut out, &mut typed.as_bytes(), &config.path);
        (result, String::from_utf8(out).unwrap())
    }

    #[test]
    fn a_site_that_cannot_be_forced_is_rejected_before_the_confirmation() {
        let (_dir, config) = one_of_three(3, true);
        open(&config).0.close().unwrap();
        let (result, text) = recover(&config, "");
        assert!(text.contains("shard 0: last block 0") && !text.contains("To continue"), "{text}");
        assert_eq!(result.unwrap_err().exit, Exit::Usage);
    }

    /// A site that is still stopping would finalise payments that the replay has not seen, and they
    /// would be cut out of the history.
    #[test]
    fn the_log_is_locked_before_it_is_replayed() {
        let (_dir, config) = three_sites();
        open(&config).0.close().unwrap();
        // The replay reads this file first, so a FIFO blocks it there.
        let peers = config.data_dir.join("peers");
        rustix::fs::mkfifoat(rustix::fs::CWD, &peers, rustix::fs::Mode::RWXU).unwrap();
        let path = config.path.clone();
        let command =
            std::thread::spawn(move || run(&mut Vec::new(), &mut &b""[..], &path).is_ok());
        let pipe = std::fs::File::create(&peers).unwrap();
        let is_locked = LockedLog::lock(&config.worker_log(), Notify::new().unwrap()).is_err();
        drop(pipe);
        assert!(!command.join().unwrap(), "an empty list of peers is damaged");
        assert!(is_locked);
    }

    #[test]
    fn the_end_of_the_log_names_the_shard_that_ends_first() {
        let end = |shards: &[(u16, u64)]| log_end(&shards.iter().copied().collect());
        assert_eq!(end(&[(0, 9_000_000), (1, 9_900_000)]), "The log ends at 1970-01-01T00:00:09Z.");
        let both = "ends at 1970-01-01T00:00:09Z. Shard 4 ends first, at 1970-01-01T00:00:02Z";
        assert!(end(&[(0, 9_000_000), (4, 2_000_000)]).contains(both));
        assert!(end(&[]).contains("unknown"));
    }

    #[test]
    fn one_site_of_several_is_not_restored() {
        let (_dir, config) = three_sites();
        open(&config).0.close().unwrap();
        let rejected = restored(&mut Vec::new(), &config.path).unwrap_err();
        assert_eq!(rejected.exit, Exit::Usage);
        let (log, _, shards) = open(&config);
        assert!(shards.iter().all(|shard| shard.last().0 == 0), "nothing is written");
        log.close().unwrap();
    }

    #[test]
    fn only_the_typed_phrase_forces_and_then_the_site_is_alone() {
        let (_dir, config) = three_sites();
        let (result, _) = recover(&config, "");
        assert_eq!(result.unwrap_err().exit, Exit::Usage, "there is no log");
        let (mut log, notify, _) = open(&config);
        for (index, payload) in (1..).zip([&b""[..], b"", b""]) {
            let chain = storage::chain_next(&storage::CHAIN_START, b"");
            let chain = (1..index).fold(chain, |chain, _| storage::chain_next(&chain, b""));
            let entry = crate::replica::entry(index, 4, bytes::Bytes::from_static(payload));
            append_frame(&mut log, &notify, 5, &Append::Block(entry, chain)).unwrap();
        }
        let state = HardState { term: 4, vote: 2, commit: 2 };
        append_frame(&mut log, &notify, 5, &Append::HardState(state)).unwrap();
        flush(&mut log, &notify).unwrap();
        // Recovery fails while the log is open elsewhere.
        let (result, _) = recover(&config, "");
        assert_eq!(result.unwrap_err().exit, Exit::Environment);
        log.close().unwrap();

        let (result, text) = recover(&config, "yes\n");
        assert_eq!(result.unwrap_err().exit, Exit::Usage);
        let line = "shard 5: last block 3 of term 4, 2 known committed, 1 beyond; voters 1 2 3";
        assert!(text.contains(line), "{text}");
        let (log, _, shards) = open(&config);
        assert!(!shards[5].members().is_sole_voter(1));
        log.close().unwrap();

        let phrase = format!("lose acknowledged payments of {:016x}\n", config.cluster);
        let (result, text) = recover(&config, &phrase);
        result.unwrap();
        assert!(text.contains("12 of 12 shards forced"), "{text}");
        let (preview, _) = text.split_once("To continue").unwrap();
        assert!(preview.contains("until `payswitch admin restore resume`"), "{text}");
        let (log, _, shards) = open(&config);
        for shard in &shards {
            assert!(shard.members().is_sole_voter(1));
            assert_eq!(shard.committed(), shard.last().0, "what it has counts");
        }
        assert_eq!(shards[5].last(), (8, 5), "level, window, ids and members");
        log.close().unwrap();
        let (result, text) = recover(&config, &phrase);
        result.unwrap();
        assert!(text.contains("0 of 12 shards forced"), "{text}");
        assert!(text.contains("end time is unknown"), "the first run is not the log's end: {text}");
    }
}
