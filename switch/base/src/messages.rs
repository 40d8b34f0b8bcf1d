//! The log messages of a running site: one line each with time, level and fields, as text or JSON.
//! Warnings and errors go to the standard error, everything else to the standard output.
//!
//! Logging never blocks on a reader, because one dedicated thread writes all lines. A line that
//! finds the queue full, or that cannot be written, is lost and counted. Short-lived commands print
//! directly (`cli`). A message never holds a secret, a signature, a payer's token or card data.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tracing::field::display;
use tracing::{Level, Metadata, Subscriber, error};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::prelude::*;

use crate::config::MessageFormat;

/// The queue's capacity in lines. An unreachable channel raises many alarms at once.
const QUEUE_MAX: usize = 1 << 15;

/// How long the process waits at exit for unwritten lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The process's message queue, set by `start`.
static QUEUE: OnceLock<LineQueue> = OnceLock::new();

/// Starts writing this program's `tracing` events. Events of libraries are dropped, because they
/// have not been reviewed for the data that they may reveal.
///
/// # Errors
/// No file descriptor is left.
pub fn start(format: MessageFormat) -> io::Result<()> {
    let dup = |stream: BorrowedFd<'_>| stream.try_clone_to_owned().map(File::from);
    let (output, errors) = (dup(io::stdout().as_fd())?, dup(io::stderr().as_fd())?);
    let lines = QUEUE.get_or_init(|| LineQueue::start(output, errors)).clone();
    // Fails only if a global subscriber is already set.
    drop(subscriber(format, lines).try_init());
    Ok(())
}

fn subscriber(format: MessageFormat, lines: LineQueue) -> impl Subscriber + Send + Sync {
    let ours = Targets::new().with_targets([("switch", Level::INFO), ("payswitch", Level::INFO)]);
    let layer = fmt::layer()
        .with_writer(lines)
        .with_target(false)
        .with_ansi(false)
        .log_internal_errors(false);
    let layer = match format {
        MessageFormat::Text => layer.boxed(),
        MessageFormat::Json => layer.json().flatten_event(true).boxed(),
    };
    tracing_subscriber::registry().with(ours).with(layer)
}

/// The name prefix of threads that payments do not need. Their owners handle their panics.
pub const NON_CRITICAL: &str = "books";

/// Exits with `code` when a thread that is not [`NON_CRITICAL`] panics. A site without one of its
/// threads would only half work, whereas a supervisor can restart one that has exited.
pub fn exit_on_panic(code: i32) {
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload_as_str().unwrap_or_default().replace('\n', " ");
        let thread = std::thread::current();
        let (thread, at) = (thread.name().unwrap_or_default(), panic.location().map(display));
        error!(thread, at, "payswitch: a thread panicked: {text}");
        if !thread.starts_with(NON_CRITICAL) {
            flush();
            std::process::exit(code);
        }
    }));
}

/// The number of lines that were lost.
pub fn lost() -> u64 {
    QUEUE.get().map_or(0, LineQueue::lost)
}

/// Waits until the queued lines are written, but only briefly if the reader is stalled.
pub fn flush() {
    if let Some(lines) = QUEUE.get() {
        lines.flush(FLUSH_TIMEOUT);
    }
}

/// The queue in which lines wait for the writer thread.
#[derive(Clone)]
struct LineQueue {
    queue: NonBlocking,
    counts: Arc<Counts>,
    /// Never dropped while lines may come: its drop prints, and may block on that.
    _thread: Arc<WorkerGuard>,
}

#[derive(Default)]
struct Counts {
    /// Lines handed to the queue.
    queued: AtomicU64,
    /// Lines that the thread has processed.
    done: AtomicU64,
    /// Processed lines that could not be written.
    failed: AtomicU64,
}

impl LineQueue {
    fn start(output: File, errors: File) -> Self {
        let counts = Arc::<Counts>::default();
        let streams = [Stream::new(output), Stream::new(errors)];
        let (queue, thread) = NonBlockingBuilder::default()
            .buffered_lines_limit(QUEUE_MAX)
            .thread_name("messages")
            .finish(Streams { streams, counts: Arc::clone(&counts) });
        Self { queue, counts, _thread: Arc::new(thread) }
    }

    fn dropped(&self) -> u64 {
        self.queue.error_counter().dropped_lines() as u64
    }

    fn lost(&self) -> u64 {
        self.dropped() + self.counts.failed.load(Ordering::Relaxed)
    }

    fn flush(&self, timeout: Duration) {
        let started = Instant::now();
        let queued = self.counts.queued.load(Ordering::Acquire);
        while self.counts.done.load(Ordering::Acquire) + self.dropped() < queued
            && started.elapsed() < timeout
        {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl<'a> MakeWriter<'a> for LineQueue {
    type Writer = QueueWriter<'a>;

    fn make_writer(&'a self) -> QueueWriter<'a> {
        QueueWriter { lines: self, stream: OUTPUT }
    }

    fn make_writer_for(&'a self, meta: &Metadata<'_>) -> QueueWriter<'a> {
        let stream = if *meta.level() <= Level::WARN { ERRORS } else { OUTPUT };
        QueueWriter { lines: self, stream }
    }
}

/// The first byte of a queued line selects its stream.
const OUTPUT: u8 = 0;
const ERRORS: u8 = 1;

/// A writer that queues one line.
struct QueueWriter<'a> {
    lines: &'a LineQueue,
    stream: u8,
}

impl Write for QueueWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut entry = Vec::with_capacity(line.len() + 16);
        entry.push(self.stream);
        push_line(line, &mut entry);
        self.lines.counts.queued.fetch_add(1, Ordering::AcqRel);
        self.lines.queue.clone().write_all(&entry)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Appends a line. Text after a line break is indented, so that text from a peer cannot forge a
/// line of its own.
fn push_line(line: &[u8], to: &mut Vec<u8>) {
    let text = line.strip_suffix(b"\n").unwrap_or(line);
    for &byte in text {
        match byte {
            b'\n' => to.extend_from_slice(b"\n    "),
            b'\r' => to.extend_from_slice(b"\\r"),
            _ => to.push(byte),
        }
    }
    to.push(b'\n');
}

/// The writer thread's output streams.
struct Streams {
    /// Indexed by the first byte of a queued line.
    streams: [Stream; 2],
    counts: Arc<Counts>,
}

impl Write for Streams {
    /// Always consumes the whole line, even if it cannot be written.
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        if let Some((to, line)) = entry.split_first()
            && self.streams[usize::from(*to)].put(line).is_err()
        {
            self.counts.failed.fetch_add(1, Ordering::Relaxed);
        }
        self.counts.done.fetch_add(1, Ordering::AcqRel);
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A standard stream without `std`'s buffer. That buffer keeps unwritten bytes and blocks on them
/// when the process exits.
struct Stream {
    file: File,
    /// The last line was cut off in its middle.
    torn: bool,
}

impl Stream {
    fn new(file: File) -> Self {
        Self { file, torn: false }
    }

    fn put(&mut self, line: &[u8]) -> io::Result<()> {
        if self.torn {
            self.file.write_all(b"\n")?;
            self.torn = false;
        }
        let mut left = line;
        while !left.is_empty() {
            match self.file.write(left) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    left = &left[written..];
                    self.torn = !left.is_empty();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
