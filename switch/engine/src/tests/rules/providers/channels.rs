//! Tests that the log binds each channel ID to a name (docs/internals/state-machine.md, C14).

use super::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::{ChannelMismatch, Level};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState, RefundState};
use std::sync::Arc;

const DAY: u64 = 86_400 * SECOND;

fn named(channel_id: u16, name: &str) -> ChannelConfig {
    ChannelConfig { name: name.into(), ..channel(channel_id) }
}

fn restart_with(world: &mut World, channels: Vec<ChannelConfig>) {
    world.config = config(channels);
    world.crash_at(world.log.len());
}

/// Renames a channel and returns the command's response.
pub(super) fn rename(world: &mut World, channel: u16, name: &str) -> Result<String, String> {
    let command = AdminCommand::RenameChannel { channel, name: short(name) };
    world.feed(Input::Admin(AdminInput { ticket: 77, operator: short("anna"), command }));
    world.run_until_idle();
    let responses = std::mem::take(&mut world.out.admin);
    let response = responses.into_iter().find(|(ticket, _)| *ticket == 77).expect("a response").1;
    response.map_err(|why| why.to_string())
}

#[test]
fn a_channel_that_needs_a_pause_is_the_last_choice_and_never_rejected() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    let mut set_and_pay = |no: &str, channel, open| {
        world.feed(Input::ChannelReached { channel, reached: open });
        world.pay_until_sent(no, 100).channel
    };
    assert_eq!(set_and_pay("a", 1, true), 1);
    assert_eq!(set_and_pay("b", 1, false), 2);
    assert_eq!(set_and_pay("c", 2, false), 1, "there is no better one");
    assert_eq!(set_and_pay("d", 2, true), 2);
    assert_eq!(set_and_pay("e", 1, true), 1);
}

#[test]
fn another_provider_under_an_old_channel_id_is_not_charged_again() {
    let mut world = World::new();
    world.pay_until_sent("a", 100);
    world.paid("b", 100);
    restart_with(&mut world, vec![named(1, "another")]);
    world.advance(60 * SECOND);
    world.assert_nothing_sent();
    let misfit = world.engine.stats().channels[0].mismatch;
    assert_eq!(misfit, Some(ChannelMismatch::OtherName(short("channel-1"))));
    assert!(!world.engine.channels_match());
    // New requests are rejected too. Another site may accept them soon.
    let pay = world.pay("c", 100);
    assert_eq!(world.order_reply(pay).map(|r| r.code), Some(Code::ChannelUnavailable));
    let refund = world.refund("b", "r1", 1);
    assert_eq!(world.refund_reply(refund).map(|r| r.code), Some(Code::ChannelUnavailable));
    // Once the right provider is configured again, it is queried.
    restart_with(&mut world, vec![channel(1)]);
    let query = world.sent(Operation::Query);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.query("a").state, OrderState::Paid);
}

#[test]
fn a_change_of_api_disables_the_channel_and_no_rename_enables_it() {
    for (before, after) in [("", "/v2"), ("/v2", ""), ("", "/global"), ("/global", "/v2")] {
        let mut world = World::with(config(vec![named(1, &format!("old{before}"))]));
        world.pay_until_sent("a", 100);
        restart_with(&mut world, vec![named(1, &format!("new{after}"))]);
        assert!(rename(&mut world, 1, "new/v2").is_err());
        assert_eq!(rename(&mut world, 1, &"n".repeat(30)).is_ok(), before.is_empty());
        rename(&mut world, 1, "new").unwrap();
        world.advance(60 * SECOND);
        world.assert_nothing_sent();
        assert_eq!(world.engine.stats().channels[0].mismatch, Some(ChannelMismatch::Api));
        restart_with(&mut world, vec![named(1, &format!("new{before}"))]);
        world.sent(Operation::Query);
        assert_eq!(world.engine.channel_name(1), "new");
    }
}

#[test]
fn payments_on_the_other_channels_continue() {
    let channels = || vec![channel(1), channel(2), channel(3)];
    let mut world = World::with(config(channels()));
    let mut swapped = channels();
    swapped[0].name = "channel-2".into();
    swapped[1].name = "channel-1".into();
    restart_with(&mut world, swapped);
    world.pay("a", 100);
    world.run_until_idle();
    assert_eq!(world.sent(Operation::Charge).channel, 3);
}

/// A channel inserted ahead of others in the configuration renumbers them all.
#[test]
fn a_known_provider_gets_no_second_channel_id() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    restart_with(&mut world, vec![channel(1), named(2, "new"), named(3, "channel-2")]);
    let misfits: Vec<_> = world.engine.stats().channels.iter().map(|c| c.mismatch).collect();
    let moved = [
        None,
        Some(ChannelMismatch::OtherName(short("channel-2"))),
        Some(ChannelMismatch::OtherId(2)),
    ];
    assert_eq!(misfits, moved);
    assert_eq!(world.engine.channel_names().iter().len(), 2);
    // A channel appended after the others is accepted as new.
    restart_with(&mut world, vec![channel(1), channel(2), named(3, "new")]);
    assert!(world.engine.channels_match());
    assert_eq!(world.engine.channel_names().iter().len(), 3);
}

/// A channel's name precedes every record that uses its ID.
#[test]
fn a_name_is_logged_before_the_first_request_is_sent() {
    let mut world = World::with(config(vec![channel(1)]));
    world.config = config(vec![channel(1), channel(2)]);
    world.config.default_route = vec![2];
    world.engine = world.replay(world.log.len());
    world.term += 1;
    world.lead();
    world.pay("a", 100);
    world.assert_nothing_sent();
    world.commit();
    assert_eq!(world.sent(Operation::Charge).channel, 2);
    let follower = world.replay(world.log.len());
    assert_eq!(follower.channel_names(), world.engine.channel_names());
    assert_eq!(follower.channel_names().iter().len(), 2);
}

#[test]
fn a_renamed_provider_is_the_same_under_its_new_name_only() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    world.pay_until_sent("a", 100);
    restart_with(&mut world, vec![named(1, "new-name"), channel(2)]);
    world.assert_nothing_sent();
    let renamed = "channel 1 is renamed to new-name";
    assert_eq!(rename(&mut world, 1, "new-name"), Ok(renamed.into()));
    world.sent(Operation::Query);
    assert!(world.engine.channels_match());
    world.assert_follower_agrees();
    restart_with(&mut world, vec![channel(1), channel(2)]);
    assert!(!world.engine.channels_match());
}

#[test]
fn an_invalid_rename_is_rejected_with_the_reason() {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    for (channel_id, name, why) in [
        (1, "channel-1", "has this name"),
        (1, "channel-2", "is the name of channel 2"),
        (1, "New Name", "a-z"),
        (3, "new-name", "no channel 3"),
    ] {
        let rejection = rename(&mut world, channel_id, name).expect_err("a rejection");
        assert!(rejection.contains(why), "{rejection}");
    }
}

#[test]
fn a_shard_follows_the_channel_names_of_shard_0() {
    let mut first = World::with(config(vec![channel(1), channel(2)]));
    // Only shard 0 knows the names. A site that lists them in another order must not log its own.
    let mut world = World::following(config(vec![named(1, "channel-2"), named(2, "channel-1")]));
    let sync_names = |world: &mut World, first: &World| {
        let names = Arc::clone(first.engine.channel_names());
        world.engine.sync_channel_names(&names, world.now, &mut world.out);
        world.run_until_idle();
    };
    sync_names(&mut world, &first);
    world.raise(Level::NEWEST);
    world.lead();
    world.run_until_idle();
    assert!(!world.engine.channels_match());
    assert_eq!(world.engine.channel_names().iter().len(), 0);
    world.config = first.config.clone();
    world.crash_at(world.log.len());
    assert_eq!(world.engine.channel_names(), first.engine.channel_names());
    // A rename in shard 0 reaches this shard.
    rename(&mut first, 2, "second").expect("renamed");
    sync_names(&mut world, &first);
    assert_eq!(world.engine.channel_names(), first.engine.channel_names());
    assert!(!world.engine.channels_match());
    world.assert_follower_agrees();
}

#[test]
fn a_payment_at_a_channel_that_is_gone_from_the_configuration_ends() {
    let mut before = config(vec![channel(1), channel(2)]);
    before.default_route = vec![2];
    let mut world = World::with(before.clone());
    let charge = world.pay_until_sent("a", 100);
    restart_with(&mut world, vec![channel(1)]);
    world.advance(61 * SECOND);
    assert!(has_alarm(&world, AlarmKind::InDoubtTooLong));
    world.advance(DAY);
    world.assert_nothing_sent();
    assert!(has_alarm(&world, AlarmKind::Manual));
    assert_eq!(world.view("a").state, OrderState::Manual);
    // Once the channel is configured again, it is queried.
    world.config = before;
    world.crash_at(world.log.len());
    let query = world.sent(Operation::Query);
    assert_eq!(query.request.charge_no, charge.request.charge_no);
    world.respond(&query, ChannelStatus::Success);
    assert_eq!(world.view("a").state, OrderState::Paid);
}

#[test]
fn operators_decide_open_payments_of_a_removed_channel() {
    for (moved, cancelled) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut before = config(vec![channel(1), channel(2)]);
        before.default_route = vec![2];
        let mut world = World::with(before);
        world.pay_until_sent("a", 100);
        restart_with(&mut world, vec![channel(1)]);
        if cancelled {
            world.close("a");
            world.run_until_idle();
        }
        world.advance(3 * 3600 * SECOND);
        world.decide(None, moved, "ben");
        world.run_until_idle();
        if moved && cancelled {
            // The money must be refunded, and only operators can do that.
            world.advance(3 * 3600 * SECOND);
            assert_eq!(world.view("a").follow_ups[0].state, RefundState::Manual);
            world.decide(None, true, "ben");
            world.run_until_idle();
        }
        let view = world.view("a");
        let expected = match (moved, cancelled) {
            (true, false) => OrderState::Paid,
            (false, false) => OrderState::Failed,
            (_, true) => OrderState::Closed,
        };
        assert_eq!(view.state, expected, "moved {moved}, cancelled {cancelled}");
        assert_eq!(world.engine.stats().open, 0);
        world.assert_follower_agrees();
    }
}

#[test]
fn a_refund_on_a_removed_channel_is_rejected_without_retry_advice() {
    let mut before = config(vec![channel(1), channel(2)]);
    before.default_route = vec![2];
    let mut world = World::with(before);
    world.paid("a", 100);
    world.paid("b", 100);
    world.refund("a", "r1", 10);
    world.run_until_idle();
    world.sent(Operation::FollowUp);
    restart_with(&mut world, vec![channel(1)]);
    let refund = world.refund("b", "r2", 1);
    let result = world.refund_reply(refund).map(|reply| (reply.code, reply.retry_after_ms));
    assert_eq!(result, Some((Code::NoRoute, 0)));
    let reverse = world.reverse("b");
    let result = world.order_reply(reverse).map(|reply| (reply.code, reply.retry_after_ms));
    assert_eq!(result, Some((Code::NoRoute, 0)));
    // A refund that was already open goes to operators.
    world.advance(3 * 3600 * SECOND);
    assert_eq!(world.view("a").follow_ups[0].state, RefundState::Manual);
    world.decide(Some("r1"), true, "ben");
    world.run_until_idle();
    assert_eq!(world.query("a").refunded, 10);
}

#[test]
fn timeouts_are_counted() {
    let mut world = World::new();
    world.pay_until_sent("a", 100);
    world.paid("b", 100);
    for waits_for in ["the charge", "the first query"] {
        world.advance(5 * SECOND + 3 * SECOND / 4);
        assert_eq!(world.engine.take_timeouts().next(), Some((1, 1)), "{waits_for}");
    }
}

/// A record that no replica can apply would stop all sites, at every restart.
#[test]
fn a_rename_during_a_proposed_cancel_leaves_a_log_that_can_be_applied() {
    let mut world = World::new();
    let charge = world.pay_until_sent("a", 100);
    let command = AdminCommand::RenameChannel { channel: 1, name: short("other") };
    world.feed(Input::Admin(AdminInput { ticket: 77, operator: short("anna"), command }));
    let block = std::mem::take(&mut world.out.block);
    world.close("a");
    world.log.push(block.clone());
    world.feed(Input::Committed { index: world.log.len() as u64, term: world.term, block: &block });
    world.respond(&charge, ChannelStatus::Pending);
    assert_eq!(world.view("a").state, OrderState::Processing);
    world.assert_follower_agrees();
}

#[test]
fn a_wallets_channel_keeps_its_set_of_accounts() {
    use super::adapters::{in_set, provider};
    let mut world = World::with(config(vec![in_set(provider(1), "wechatpay:b"), provider(2)]));
    for other in ["wechatpay", "wechatpay:c"] {
        restart_with(&mut world, vec![in_set(provider(1), other), provider(2)]);
        let misfit = world.engine.stats().channels[0].mismatch;
        assert_eq!(misfit, Some(ChannelMismatch::AccountSet(short("channel-1:b"))));
    }
    for channel in [1, 2] {
        assert!(rename(&mut world, channel, "new:c").unwrap_err().contains("add a new channel"));
    }
    for typed in ["new/v2", "new:b/v2", "new:", ":b", "new:b:c"] {
        assert!(rename(&mut world, 1, typed).unwrap_err().contains("a-z"), "{typed}");
    }
    assert_eq!(rename(&mut world, 1, "new").unwrap(), "channel 1 is renamed to new:b");
    assert_eq!(world.engine.channel_name(1), "new");
}

#[test]
fn a_link_counts_as_failed_if_it_is_down_or_has_another_name_in_the_log() {
    let mut world = World::with(config(vec![channel(1), channel(2), channel(3)]));
    restart_with(&mut world, vec![channel(1), named(2, "another"), channel(3)]);
    world.feed(Input::ChannelUp { channel: 3, up: false });
    assert_eq!(Vec::from_iter(world.engine.failed_links().map(|it| it.0)), [2, 3]);
}
