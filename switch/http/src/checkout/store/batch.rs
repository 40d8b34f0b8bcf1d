//! Combines the polls of all shopkeepers' pages into about ten requests a second to one site.

use crate::api_server::ApiServer;
use crate::checkout::rejection::Rejection;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use switch_base::merchants::store::{
    QUERIES_MAX, TALLIES_PATH, Tally, TallyQuery, TallyRequest, TallyResponse, TallyResult,
    TallyState,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

const WAITING_MAX: usize = 16 * QUERIES_MAX;
const INTERVAL: Duration = Duration::from_millis(100);
/// After this time the next site is tried.
const SITE_TIMEOUT: Duration = Duration::from_secs(2);

/// The response to a page's poll.
#[derive(Serialize)]
pub(super) struct Update {
    as_of: u64,
    now: u64,
    pub(super) state: TallyState,
    #[serde(skip_serializing_if = "Option::is_none")]
    tally: Option<Tally>,
}

type Poll = (TallyQuery, oneshot::Sender<Update>);

pub(super) struct Batcher(mpsc::Sender<Poll>);

impl Batcher {
    /// Starts the task. A poll whose result has the state `unwanted` moves on to the next site.
    pub(super) fn start(server: Arc<ApiServer>, unwanted: Option<TallyState>) -> Self {
        let (sender, polls) = mpsc::channel(WAITING_MAX);
        tokio::spawn(run(server, polls, unwanted));
        Self(sender)
    }

    /// Queues a poll. The returned receiver fails if no site has a result.
    pub(super) fn send(&self, query: TallyQuery) -> Result<oneshot::Receiver<Update>, Rejection> {
        let (reply, response) = oneshot::channel();
        self.0.try_send((query, reply)).map_err(|_| Rejection::Busy)?;
        Ok(response)
    }
}

async fn run(
    server: Arc<ApiServer>,
    mut polls: mpsc::Receiver<Poll>,
    unwanted: Option<TallyState>,
) {
    // The task stays with a site that works, because another would have to load all tallies.
    let (sites, mut site, mut batch) = (&server.books.sites, 0, Vec::new());
    while polls.recv_many(&mut batch, QUERIES_MAX).await > 0 {
        let (next, count) = (Instant::now() + INTERVAL, sites.count());
        for _ in 0..count {
            batch.retain(|(_, reply)| !reply.is_closed());
            if batch.is_empty() {
                break;
            }
            let request = TallyRequest { queries: batch.iter().map(|it| it.0.clone()).collect() };
            let response =
                sites.post::<TallyResponse>(site, TALLIES_PATH, &request, SITE_TIMEOUT).await;
            if let Some(response) = response.filter(|it| it.results.len() == batch.len()) {
                batch = deliver(batch, response, unwanted);
            }
            if !batch.is_empty() {
                site = (site + 1) % count;
            }
        }
        batch.clear();
        if polls.len() < QUERIES_MAX {
            sleep_until(next).await;
        }
    }
}

/// Delivers the results, and returns the polls that still need one.
fn deliver(batch: Vec<Poll>, response: TallyResponse, unwanted: Option<TallyState>) -> Vec<Poll> {
    let (TallyResponse { as_of, now, results }, mut left) = (response, Vec::new());
    for ((query, reply), TallyResult { state, tally }) in batch.into_iter().zip(results) {
        if Some(state) == unwanted {
            left.push((query, reply));
        } else {
            drop(reply.send(Update { as_of, now, state, tally }));
        }
    }
    left
}
