//! Drives one load from several threads. Each has its own connections, part of the plan and
//! measurements, which are merged at the end.
//!
//! The threads share nothing while the load runs. They start together, once all are connected.

use crate::acks::AckWriter;
use crate::drive::{Options, Outcome, Part, Phase, Session};
use crate::measure::live::Progress;
use crate::plan::Params;
use crate::run::RunArgs;
use loadgen_common::config::GatewayFile;
use loadgen_common::{Failure, Stop, on_runtime};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Barrier;

/// A worker's outcome, and the failure that ended it early, if any.
type WorkerResult = (Outcome, Result<(), Failure>);

/// The state that the workers share to start together.
struct Start {
    connected: Barrier,
    failed: AtomicBool,
}

struct Worker {
    args: RunArgs,
    phase: Phase,
    options: Options,
    acks: Option<AckWriter>,
    start: Arc<Start>,
    stop: Arc<Stop>,
}

impl Worker {
    /// Runs this worker's part. Returns `None` if another worker could not connect.
    async fn drive(self) -> Result<Option<WorkerResult>, Failure> {
        let Self { args, phase, options, acks, start, stop } = self;
        let connected = connect(&args, options, acks).await;
        if connected.is_err() {
            start.failed.store(true, Ordering::Relaxed);
        }
        // Every worker reaches the barrier, because connecting has a time-out.
        start.connected.wait().await;
        let session = connected?;
        if start.failed.load(Ordering::Relaxed) {
            session.close().await;
            return Ok(None);
        }
        let driven = session.drive(&phase, &stop).await;
        session.close().await;
        driven.map(Some)
    }
}

async fn connect(
    args: &RunArgs,
    options: Options,
    acks: Option<AckWriter>,
) -> Result<Session, Failure> {
    let gateway = GatewayFile::load(&args.load.config)?;
    let (plan, encoder) = args.load.plan(&gateway, args.lag())?;
    Session::connect(&gateway, plan, encoder, acks, options).await
}

/// Runs the load on `args.workers` threads and merges what they measured. `acks` is the first
/// worker's log; the others get their own beside it.
pub(crate) async fn drive(
    args: &RunArgs,
    params: &Params,
    phase: &Phase,
    options: Options,
    acks: Option<AckWriter>,
    stop: &Stop,
) -> Result<WorkerResult, Failure> {
    let count = usize::from(args.workers);
    if args.closed.is_some_and(|closed| closed < count) || options.in_flight_max < count {
        return Err(Failure::usage("--workers: must not exceed --closed or --in-flight"));
    }
    println!("{count} workers: no progress is shown until they finish");
    let start = Arc::new(Start { connected: Barrier::new(count), failed: AtomicBool::new(false) });
    let mut args = args.clone();
    args.load.run_id = Some(params.run_id);
    let (mut stops, mut ended) = (Vec::new(), tokio::task::JoinSet::new());
    let mut acks = Some(acks);
    for index in 0..count {
        let acks = match acks.take() {
            Some(first) => first,
            None => args.load.ack_writer(params)?,
        };
        let worker_stop = Arc::new(Stop::new());
        stops.push(Arc::clone(&worker_stop));
        let worker = Worker {
            args: args.clone(),
            phase: Phase {
                closed_loop: phase.closed_loop.map(|closed| share(closed, index, count)),
                live: Progress::Silent,
                ..phase.clone()
            },
            options: Options {
                connections: options.connections.div_ceil(count),
                grow_to: options.grow_to.map(|limit| share(limit, index, count)),
                in_flight_max: share(options.in_flight_max, index, count),
                part: Part { index: index as u64, count: count as u64 },
                ..options
            },
            acks,
            start: Arc::clone(&start),
            stop: worker_stop,
        };
        ended.spawn_blocking(move || on_runtime(worker.drive()));
    }
    let mut driven = Vec::new();
    while driven.len() < count {
        tokio::select! {
            worker = ended.join_next() => match worker {
                Some(worker) => driven.push(worker.unwrap_or_else(|error| {
                    Err(Failure::environment(format_args!("a worker failed: {error}")))
                })),
                None => break,
            },
            () = stop.notified() => stops.iter().for_each(|stop| stop.notify_one()),
        }
    }
    merged(driven)
}

/// The part of `all` that is this worker's.
fn share(all: usize, index: usize, count: usize) -> usize {
    all / count + usize::from(index < all % count)
}

/// Merges the workers' results, or returns the failure that stopped them all.
fn merged(driven: Vec<Result<Option<WorkerResult>, Failure>>) -> Result<WorkerResult, Failure> {
    let driven = driven.into_iter().collect::<Result<Vec<_>, _>>()?;
    let all = driven.into_iter().flatten().reduce(|(mut all, first), (outcome, ended)| {
        all.add(outcome);
        (all, first.and(ended))
    });
    all.ok_or_else(|| Failure::environment("no worker ran"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up() {
        for (all, count) in [(7, 3), (64, 64), (100_000, 7)] {
            assert_eq!((0..count).map(|index| share(all, index, count)).sum::<usize>(), all);
        }
    }

    #[test]
    fn the_original_failure_is_reported() {
        let failed = |message: &str| Err(Failure::environment(message));
        let result = merged(vec![Ok(None), failed("refused"), Ok(None)]);
        assert_eq!(result.err().unwrap().message, "refused");
    }
}
