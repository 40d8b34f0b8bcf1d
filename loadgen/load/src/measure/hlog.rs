//! Writes latency histograms in HdrHistogram's interval log format (compressed V2). Each interval
//! gets an untagged line, and each operation and phase a tagged one.
//!
//! Values are nanoseconds. Rejected, timed-out and unsent requests are recorded at the top of the
//! range, so that no percentile looks too good. The untagged intervals are the measured ones;
//! together they cover the whole phase.

use crate::measure::series::Timeline;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use loadgen_common::Failure;
use loadgen_common::latency::{HIGHEST_NS, Latency};
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Tag of the intervals that were not measured.
const WARM_UP: &str = "warmup";

/// The latencies of one phase, which become a tagged line.
pub struct Part {
    /// The tag, without blanks or commas.
    pub tag: String,
    /// The start of the phase, relative to the start of the log.
    pub from: Duration,
    /// How long the phase was.
    pub length: Duration,
    /// The latency histogram.
    pub latency: Latency,
}

/// The per-interval measurements of a load that started at the same time as the log.
pub struct Intervals<'a> {
    pub(crate) timeline: &'a Timeline,
    /// The end of the warm-up.
    pub(crate) from: Duration,
    /// The end of the load, after which no new requests were sent.
    pub(crate) until: Duration,
}

/// Writes the log of a run that began at `started`.
pub fn write(
    path: &Path,
    started: SystemTime,
    intervals: Option<&Intervals<'_>>,
    parts: &[Part],
) -> Result<(), Failure> {
    let failed = |error: &dyn std::fmt::Display| {
        Failure::environment(format_args!("cannot write {}: {error}", path.display()))
    };
    let file = File::create(path).map_err(|error| failed(&error))?;
    let mut file = BufWriter::new(file);
    write_to(&mut file, started, intervals, parts).map_err(|error| failed(&error))?;
    file.flush().map_err(|error| failed(&error))
}

/// A line of the log.
struct Line<'a> {
    histogram: Histogram<u64>,
    from: Duration,
    length: Duration,
    tag: Option<&'a str>,
}

fn write_to(
    out: &mut impl Write,
    started: SystemTime,
    intervals: Option<&Intervals<'_>>,
    parts: &[Part],
) -> Result<(), String> {
    let text = |error: &dyn std::fmt::Display| error.to_string();
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("[Histogram log format version 1.3]")
        .add_comment("[Latency in ns; rejected, unanswered or not sent: 200 s]")
        .with_start_time(started)
        .with_base_time(started)
        .with_max_value_divisor(1e6)
        .begin_log_with(out, &mut serializer)
        .map_err(|error| text(&error))?;
    let mut put = |line: Line<'_>| {
        let tag = line.tag.and_then(Tag::new);
        let written = log.write_histogram(&line.histogram, line.from, line.length, tag);
        written.map_err(|error| text(&error))
    };
    let mut parts: Vec<&Part> = parts.iter().filter(|part| part.latency.count() > 0).collect();
    parts.sort_by_key(|part| part.from);
    let mut parts = parts.into_iter().map(Part::line).peekable();
    for interval in intervals.into_iter().flat_map(Intervals::lines) {
        while let Some(part) = parts.next_if(|part| part.from <= interval.from) {
            put(part)?;
        }
        put(interval)?;
    }
    parts.try_for_each(put)
}

impl Part {
    fn line(&self) -> Line<'_> {
        let (from, length) = (self.from, self.length);
        Line { histogram: with_infinite(&self.latency), from, length, tag: Some(&self.tag) }
    }
}

impl Intervals<'_> {
    fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        let interval_ns = self.timeline.interval_ns();
        let at = move |index: u64| Duration::from_nanos(index * interval_ns);
        let spans = (0..).map(move |index| (at(index), at(index + 1).min(self.until)));
        let latencies = self.timeline.latencies().zip(spans);
        let within = latencies.take_while(|(_, (from, _))| *from < self.until);
        within.map(|(latency, (from, until))| {
            let histogram = with_infinite(latency);
            // The interval in which the warm-up ends counts as warm-up.
            let tag = (from < self.from).then_some(WARM_UP);
            Line { histogram, from, length: until.saturating_sub(from), tag }
        })
    }
}

/// The histogram, with the infinite values at the top of the range.
fn with_infinite(latency: &Latency) -> Histogram<u64> {
    let (finite, infinite) = latency.parts();
    let mut all = finite.clone();
    // Recording a count of zero would still raise the maximum.
    if infinite > 0 {
        all.record_n(HIGHEST_NS, infinite).expect("within the bounds, or it grows");
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{
        IntervalLogHistogram, IntervalLogIterator, LogEntry,
    };
    use std::time::UNIX_EPOCH;

    const MS: u64 = 1_000_000;

    fn decode(text: &str) -> Histogram<u64> {
        let bytes = data_encoding::BASE64.decode(text.as_bytes()).unwrap();
        Deserializer::new().deserialize(&mut bytes.as_slice()).unwrap()
    }

    fn started() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_700_000_000)
    }

    fn lines(log: &[u8]) -> Vec<IntervalLogHistogram<'_>> {
        let entries = IntervalLogIterator::new(log).map(Result::unwrap);
        let interval = |entry| match entry {
            LogEntry::Interval(interval) => Some(interval),
            _ => None,
        };
        entries.filter_map(interval).collect()
    }

    #[test]
    fn untagged_lines_cover_exactly_the_measured_span() {
        // Requests every 10 ms for 550 ms, of which 200 are warm-up. The last response comes long
        // after the load, and one measured request is rejected.
        let (mut series, mut measured) = (Timeline::new(0), Latency::new());
        for ms in (0..550).step_by(10) {
            let late = if ms == 540 { 300 } else { 3 };
            series.ok(ms * MS, (ms + late) * MS, 1);
            if ms >= 200 {
                measured.record(late * MS);
            }
        }
        series.failed(500 * MS, "OVERLOADED");
        measured.record_infinite();
        let timeline = series;
        let (from, until) = (Duration::from_millis(200), Duration::from_millis(550));
        let part =
            Part { tag: "all.planned".to_owned(), from, length: until - from, latency: measured };
        let mut log = Vec::new();
        let all = Intervals { timeline: &timeline, from, until };
        write_to(&mut log, started(), Some(&all), &[part]).unwrap();
        let lines = lines(&log);
        let actual: Vec<_> = lines
            .iter()
            .map(|line| {
                let (from, length) = (line.start_timestamp(), line.duration());
                (line.tag().map(|tag| tag.as_str()), from.as_millis(), length.as_millis())
            })
            .collect();
        let expected = [
            (Some("warmup"), 0, 100),
            (Some("warmup"), 100, 100),
            (Some("all.planned"), 200, 350),
            (None, 200, 100),
            (None, 300, 100),
            (None, 400, 100),
            (None, 500, 50),
        ];
        assert_eq!(actual, expected);
        let mut merged = Histogram::<u64>::new(3).unwrap();
        let untagged = lines.iter().filter(|line| line.tag().is_none());
        untagged.for_each(|line| merged.add(decode(line.encoded_histogram())).unwrap());
        let whole = decode(lines[2].encoded_histogram());
        assert_eq!((merged.len(), merged.len()), (36, whole.len()));
        for share in [0.5, 0.9, 1.0] {
            let of = |histogram: &Histogram<u64>| histogram.value_at_quantile(share) as f64;
            let ratio = of(&merged) / of(&whole);
            assert!((ratio - 1.0).abs() < 0.02, "{share}: {ratio}");
        }
    }

    #[test]
    fn the_log_can_be_read_back() {
        let mut series = Timeline::new(0);
        series.ok(10 * MS, 15 * MS, 1);
        series.ok(120 * MS, 140 * MS, 1);
        series.failed(130 * MS, "UNANSWERED");
        let mut latency = Latency::new();
        latency.record(5 * MS);
        latency.record_infinite();
        let part = |tag: &str, latency: &Latency| Part {
            tag: tag.to_owned(),
            from: Duration::from_millis(50),
            length: Duration::from_secs(1),
            latency: latency.clone(),
        };
        let parts = [part("pay.planned", &latency), part("empty", &Latency::new())];
        let mut log = Vec::new();
        let timeline = series;
        let (from, until) = (Duration::ZERO, Duration::from_secs(1));
        let all = Intervals { timeline: &timeline, from, until };
        write_to(&mut log, started(), Some(&all), &parts).unwrap();
        let intervals = lines(&log);
        let starts: Vec<_> =
            intervals.iter().map(|one| one.start_timestamp().as_millis()).collect();
        assert_eq!(starts, [0, 50, 100]);
        let tags: Vec<_> = intervals.iter().map(|one| one.tag().map(|tag| tag.as_str())).collect();
        assert_eq!(tags, [None, Some("pay.planned"), None]);
        let histograms: Vec<_> =
            intervals.iter().map(|one| decode(one.encoded_histogram())).collect();
        assert_eq!(histograms.iter().map(Histogram::len).collect::<Vec<_>>(), [1, 2, 2]);
        let first = histograms[0].max();
        assert!((5 * MS..6 * MS).contains(&first), "{first}");
        assert!(histograms[1].max() >= HIGHEST_NS && histograms[2].max() >= HIGHEST_NS);
        assert!(
            std::str::from_utf8(&log).unwrap().starts_with("#[Histogram log format version 1.3]")
        );
    }

    #[test]
    fn an_unwritable_file_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let failure = write(dir.path(), started(), None, &[]).unwrap_err();
        assert!(failure.message.contains("cannot write"), "{}", failure.message);
    }
}
