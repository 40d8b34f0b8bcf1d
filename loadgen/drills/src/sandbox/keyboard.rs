//! The lines of standard input, which may be a terminal, a pipe or nothing.

use std::io::{BufRead, IsTerminal, Read};
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, channel};

/// Longest line, bytes. The rest counts as another line.
const LINE_MAX: u64 = 4096;
/// Between two looks at an input that has nothing to give.
const PAUSE: Duration = Duration::from_millis(250);

/// Reads on a thread of its own. The end of the input ends nothing: a named pipe may get another
/// writer.
pub(super) fn lines() -> Receiver<String> {
    let (sender, receiver) = channel(1);
    let read = move || {
        while !sender.is_closed() {
            let mut line = Vec::new();
            let read = match is_in_background() {
                true => Ok(0),
                false => std::io::stdin().lock().take(LINE_MAX).read_until(b'\n', &mut line),
            };
            match read {
                Ok(0) => std::thread::sleep(PAUSE),
                Ok(_) => drop(sender.blocking_send(String::from_utf8_lossy(&line).into_owned())),
                Err(_) => return,
            }
        }
    };
    // Without the thread the sandbox only takes no commands.
    drop(std::thread::Builder::new().name("keyboard".to_owned()).spawn(read));
    receiver
}

/// A job in the background that reads its terminal is stopped, with all its load.
fn is_in_background() -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    // Its process group, and the one that has the terminal; -1: it has none.
    matches!(fields[..], [_, _, own, _, _, first, ..] if own != first && first != "-1")
}
