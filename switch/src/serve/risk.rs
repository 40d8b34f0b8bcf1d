//! The thread that proposes the merchant freezes that risk rules demand, and applies reloaded
//! rules.
//!
//! The bookkeeper may stall while it holds the risk watcher's lock. This thread takes that lock
//! instead of the network thread, which must never wait.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::Duration;

use protocol::id::ShortText;
use tracing::{info, warn};

use super::control::NodeControl;
use crate::bookkeeper::View;
use crate::bookkeeper::risk::{Freeze, OPERATOR};
use crate::clock;
use crate::engine::input::AdminCommand;
use crate::engine::{AdminError, RejectKind};
use crate::risk::Rules;

/// The interval between checks for due freezes.
const INTERVAL: Duration = Duration::from_millis(200);

/// Starts the thread if the site keeps books. It exits when the returned sender is dropped.
pub(super) fn start(control: &Arc<NodeControl>) -> io::Result<Option<Sender<Rules>>> {
    let Some(books) = control.books.clone() else { return Ok(None) };
    let ((sender, reloads), control) = (mpsc::channel(), Arc::clone(control));
    let work = move || run(&control, &books, &reloads);
    thread::Builder::new().name("books-risk".into()).spawn(work)?;
    Ok(Some(sender))
}

fn run(control: &NodeControl, books: &View, reloads: &Receiver<Rules>) {
    let mut last_warning = None;
    loop {
        match reloads.recv_timeout(INTERVAL) {
            Ok(rules) => use_rules(books, rules),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        // Books that have not caught up since their start do not know the last hour's freezes.
        let leads = |shard| books.as_of().is_some() && control.leads(shard);
        for freeze in books.watch().poll_freezes(clock::now().wall_us / 1000, leads) {
            if let Some(why) =
                propose(control, freeze).filter(|why| last_warning.as_ref() != Some(why))
            {
                warn!("risk: merchant {} cannot be frozen: {why}", freeze.mch_id);
                last_warning = Some(why);
            }
        }
    }
}

fn use_rules(books: &View, rules: Rules) {
    let digest = rules.digest();
    if books.watch().set_rules(rules) {
        info!("reload: the risk rules are now {digest}");
    }
}

/// Proposes a freeze, and returns the reason of a lasting rejection. The watcher always retries.
fn propose(control: &NodeControl, Freeze { mch_id, note, read }: Freeze) -> Option<String> {
    let operator = ShortText::new(OPERATOR.as_bytes()).expect("short, and ASCII");
    let command = AdminCommand::FreezeMerchant { mch_id, note, read_index: read };
    match control.command_and_wait(control.shard(&mch_id), operator, command)? {
        Ok(done) => {
            warn!(mch_id = mch_id.as_str(), "risk: {note}: {done}");
            None
        }
        Err(AdminError::Rejected(why)) if why.kind != RejectKind::UnreadSuspension => {
            Some(why.message)
        }
        Err(_) => None,
    }
}
