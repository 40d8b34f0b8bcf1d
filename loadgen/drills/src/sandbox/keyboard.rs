//! Reads lines from standard input, which may be a terminal, a pipe or closed.

use std::io::{BufRead, IsTerminal, Read};
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, channel};

/// The maximum line length in bytes. The rest counts as another line.
const LINE_MAX: u64 = 4096;
/// The pause between reads while no input is available.
const PAUSE: Duration = Duration::from_millis(250);

/// Reads lines on a thread, and continues after EOF: a named pipe may get another writer.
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
    // If the thread cannot start, the sandbox still runs but accepts no commands.
    drop(std::thread::Builder::new().name("keyboard".to_owned()).spawn(read));
    receiver
}

/// Whether this is a background job, which would be suspended if it read from its terminal.
fn is_in_background() -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<&str> =
        stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    // Compare our process group with the terminal's foreground group (-1 if there is none).
    matches!(fields[..], [_, _, own, _, _, foreground, ..] if own != foreground && foreground != "-1")
}
