//! The thread that proposes the risk rules' freezes, and hands them the rules of a reload.
//!
//! It stands between the bookkeeper, which may stand still with the watcher locked, and the
//! network thread, which must never wait for it. Tested by `tests/it/risk.rs`.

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

/// The time between two looks for freezes.
const PAUSE: Duration = Duration::from_millis(200);

/// Starts the thread, if the site keeps books. It takes new rules, and ends with their sender.
pub(super) fn start(control: &Arc<NodeControl>) -> io::Result<Option<Sender<Rules>>> {
    let Some(books) = control.books.clone() else { return Ok(None) };
    let ((sender, reloads), control) = (mpsc::channel(), Arc::clone(control));
    let work = move || run(&control, &books, &reloads);
    thread::Builder::new().name("books-risk".into()).spawn(work)?;
    Ok(Some(sender))
}

fn run(control: &NodeControl, books: &View, reloads: &Receiver<Rules>) {
    let mut said = None;
    loop {
        match reloads.recv_timeout(PAUSE) {
            Ok(rules) => use_rules(books, rules),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        // Books that have not caught up since their start do not know the last hour's freezes.
        let leads = |shard| books.as_of().is_some() && control.leads(shard);
        for freeze in books.watch().due(clock::now().wall_us / 1000, leads) {
            if let Some(why) = propose(control, freeze).filter(|why| said.as_ref() != Some(why)) {
                warn!("risk: merchant {} cannot be frozen: {why}", freeze.mch_id);
                said = Some(why);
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

/// Returns a refusal that will not pass by itself. The watcher repeats a freeze in any case.
fn propose(control: &NodeControl, Freeze { mch_id, note, read }: Freeze) -> Option<String> {
    let operator = ShortText::new(OPERATOR.as_bytes()).expect("short, and ASCII");
    let command = AdminCommand::FreezeMerchant { mch_id, note, read };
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
