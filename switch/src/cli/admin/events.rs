//! `payswitch admin events`: lists and resends webhook events whose delivery was abandoned.

use super::lists;
use super::show::{Screen, amount, percent_encode, table, time};
use crate::admin::api::{ClusterList, Done, GivenUpEvent, LIST_ITEMS_MAX, ResendRequest, Status};
use crate::admin::client::Client;
use crate::cli::{Exit, Failure, print_err};
use crate::engine::GIVEN_UP_MAX;
use clap::{Args, Subcommand};
use std::io::Write;

#[derive(Args, Debug)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct EventsArgs {
    /// Only events of this merchant.
    #[arg(long, value_name = "MCH")]
    mch: Option<String>,
    /// Maximum number of events, newest first.
    #[arg(long, default_value_t = 100)]
    limit: usize,
    #[command(subcommand)]
    command: Option<EventsCommand>,
}

#[derive(Subcommand, Debug)]
enum EventsCommand {
    /// Retry waiting and abandoned events now. For a delivered event, use `admin payment resend`.
    Resend(ResendArgs),
}

#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
struct ResendArgs {
    /// The event with this ID.
    #[arg(long, value_name = "ID")]
    event: Option<String>,
    /// All events of this merchant.
    #[arg(long, value_name = "MCH")]
    mch: Option<String>,
    /// All events.
    #[arg(long)]
    all: bool,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    args: EventsArgs,
) -> Result<(), Failure> {
    if let Some(EventsCommand::Resend(which)) = args.command {
        return resend(screen, client, which);
    }
    let filter = args.mch.map_or_else(String::new, |mch| format!("mch={}", percent_encode(&mch)));
    if !(1..=LIST_ITEMS_MAX).contains(&args.limit) {
        return Err(Failure::new(Exit::Failed, format!("limit: expected 1 to {LIST_ITEMS_MAX}")));
    }
    let ClusterList { items: list, more, silent } =
        lists::fetch(client, "events", &filter, args.limit)?;
    for silent in &silent {
        print_err(format_args!(
            "payswitch: {}",
            lists::remark(silent, "its newest events may be missing")
        ));
    }
    if more {
        print_err(format_args!(
            "payswitch: showing only the last {}; use --limit for more",
            args.limit
        ));
    }
    warn_of_full_lists(&client.get("/status")?);
    screen.show(&list, |list: &Vec<GivenUpEvent>| events_table(list))
}

fn warn_of_full_lists(status: &Status) {
    let full = status.shards.iter().filter(|shard| shard.events_given_up >= GIVEN_UP_MAX as u64);
    let full: Vec<_> = full.map(|shard| shard.shard.to_string()).collect();
    if !full.is_empty() {
        print_err(format_args!(
            "payswitch: shards {} keep only their last {GIVEN_UP_MAX} abandoned events: \
             merchants must query older payments",
            full.join(", ")
        ));
    }
}

/// Each shard has its own list, so `--all` sends a request to each shard with events, in turn.
fn resend<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    ResendArgs { event, mch, all }: ResendArgs,
) -> Result<(), Failure> {
    let mut requests = vec![ResendRequest { event_id: event, mch, shard: None }];
    let status: Status = client.get("/status")?;
    warn_of_full_lists(&status);
    if all {
        let for_shard =
            |shard: u16| ResendRequest { shard: Some(shard), ..ResendRequest::default() };
        let listing = status.shards.iter().filter(|shard| shard.events_given_up + shard.events > 0);
        requests = listing.map(|shard| for_shard(shard.shard)).collect();
    }
    let mut messages = Vec::new();
    for request in requests {
        let Done { done } = client.post("/v1/events/resend", &request)?;
        messages.push(done);
    }
    if messages.is_empty() {
        messages.push("no undelivered events".to_owned());
    }
    screen.done(&Done { done: messages.join("; ") })
}

fn events_table(list: &[GivenUpEvent]) -> String {
    if list.is_empty() {
        return "no abandoned events\n".to_owned();
    }
    let head = [
        "event",
        "merchant",
        "out_trade_no",
        "out_refund_no",
        "transaction_id",
        "state",
        "amount",
        "cur",
        "ended",
        "abandoned",
    ];
    let rows: Vec<_> = list
        .iter()
        .map(|event| {
            let of_refund = !event.out_refund_no.is_empty();
            let state = if of_refund { &event.refund_state } else { &event.state };
            vec![
                event.event_id.clone(),
                event.mch_id.clone(),
                event.out_trade_no.clone(),
                if of_refund { event.out_refund_no.clone() } else { "-".to_owned() },
                event.transaction_id.clone(),
                state.clone(),
                amount(event.amount, &event.currency),
                event.currency.clone(),
                time(event.at_ms),
                time(event.given_up_at_ms),
            ]
        })
        .collect();
    table(&head, &rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_of_a_refund_shows_the_refund_s_state() {
        let event = |out_refund_no: &str| GivenUpEvent {
            event_id: "7".to_owned(),
            out_refund_no: out_refund_no.to_owned(),
            state: "PAID".to_owned(),
            refund_state: "FAILED".to_owned(),
            ..GivenUpEvent::default()
        };
        let text = events_table(&[event("r-1"), event("")]);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[1].contains("r-1") && lines[1].contains("FAILED"), "{text}");
        assert!(lines[2].contains("PAID") && !lines[2].contains("FAILED"), "{text}");
    }
}
