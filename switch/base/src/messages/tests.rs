use super::*;
use std::io::{PipeReader, Read, pipe};
use std::os::fd::OwnedFd;

use tracing::subscriber::with_default;
use tracing::{error, info, warn};

/// A queue that writes to two pipes, and the pipes' readers.
fn piped() -> (LineQueue, PipeReader, PipeReader) {
    let ((output, to_output), (errors, to_errors)) = (pipe().unwrap(), pipe().unwrap());
    let file = |end| File::from(OwnedFd::from(end));
    (LineQueue::start(file(to_output), file(to_errors)), output, errors)
}

/// Captures what `log` writes to both streams.
fn capture(format: MessageFormat, log: impl FnOnce()) -> (String, String) {
    let (lines, mut output, mut errors) = piped();
    with_default(subscriber(format, lines.clone()), log);
    lines.flush(Duration::from_secs(60));
    assert_eq!(lines.lost(), 0);
    // Closes the pipes: the thread ends with its guard.
    drop(lines);
    let mut texts = (String::new(), String::new());
    output.read_to_string(&mut texts.0).unwrap();
    errors.read_to_string(&mut texts.1).unwrap();
    texts
}

#[test]
fn a_line_has_time_level_text_and_fields_and_its_level_chooses_the_stream() {
    let (output, errors) = capture(MessageFormat::Text, || {
        info!(shard = 3, "shard 3: begins");
        warn!(reason = "a \"b\"", "first");
        error!("second");
        tracing::debug!("nobody wants to know");
        info!(target: "quinn", "of a library");
    });
    let (time, rest) = output.split_once(' ').unwrap();
    assert!(time.starts_with("20") && time.ends_with('Z'), "{output}");
    assert_eq!(rest, " INFO shard 3: begins shard=3\n");
    let levels: Vec<_> = errors.lines().map(|line| line.split_once('Z').unwrap().1).collect();
    assert_eq!(levels, ["  WARN first reason=\"a \\\"b\\\"\"", " ERROR second"]);
}

#[test]
fn json_has_an_object_per_line() {
    let (output, _) = capture(MessageFormat::Json, || info!(shard = 3, "a\nb \u{1b}[31m"));
    let line: serde_json::Value = serde_json::from_str(output.trim_end()).unwrap();
    assert_eq!(output.lines().count(), 1);
    assert_eq!((&line["level"], &line["shard"]), (&"INFO".into(), &3.into()));
    assert_eq!(line["message"], "a\nb \u{1b}[31m");
    assert!(line["timestamp"].as_str().unwrap().starts_with("20"));
}

/// A peer chooses the text of some reasons.
#[test]
fn a_peers_text_cannot_forge_a_line() {
    let forged = "closed\n2026-01-01T00:00:00Z ERROR alarm\r\u{1b}[2K";
    let (output, _) = capture(MessageFormat::Text, || info!("link down: {forged}"));
    let lines: Vec<_> = output.lines().collect();
    assert_eq!(lines[1..], ["    2026-01-01T00:00:00Z ERROR alarm\\r\\x1b[2K"]);
}

#[test]
fn a_stalled_reader_blocks_nobody() {
    let (lines, mut output, _errors) = piped();
    let count = QUEUE_MAX + 5_000;
    with_default(subscriber(MessageFormat::Text, lines.clone()), || {
        (0..count).for_each(|number| info!("line {number}"));
    });
    let lost = lines.lost();
    assert!(lost > 0, "the reader has to be slower than this");
    lines.flush(Duration::ZERO);

    // Once the reader resumes, it gets every line that was not counted as lost.
    let mut text = Vec::new();
    while text.iter().filter(|byte| **byte == b'\n').count() < count - lost as usize {
        let mut part = [0; 4096];
        let read = output.read(&mut part).unwrap();
        text.extend_from_slice(&part[..read]);
    }
    assert_eq!(lines.lost(), lost);
}

#[test]
fn lines_without_a_reader_are_lost_and_counted() {
    let (lines, output, mut errors) = piped();
    drop(output);
    with_default(subscriber(MessageFormat::Text, lines.clone()), || {
        info!("lost");
        error!("not lost");
    });
    lines.flush(Duration::from_secs(60));
    assert_eq!(lines.lost(), 1);
    drop(lines);
    let mut text = String::new();
    errors.read_to_string(&mut text).unwrap();
    assert!(text.ends_with("ERROR not lost\n"), "{text}");
}

#[test]
fn a_torn_line_is_terminated_before_the_next() {
    let mut file = tempfile::tempfile().unwrap();
    let mut stream = Stream { file: file.try_clone().unwrap(), torn: true };
    stream.put(b"next\n").unwrap();
    stream.put(b"last\n").unwrap();
    let mut text = String::new();
    io::Seek::rewind(&mut file).unwrap();
    file.read_to_string(&mut text).unwrap();
    assert_eq!(text, "\nnext\nlast\n");
}
