//! Restores a run of the model at every record of its log, while the provider keeps its ledger.

use super::*;
use switch_channel::wechatpay::ORDER;

/// Returns how many payments were open at a restore and paid in the lost log.
fn restore_everywhere(seed: u64, mutation: Option<Mutation>) -> usize {
    let mut lost = Model::new(seed, None, false, &ORDER.contract);
    let disaster_us = (20 + lost.random.below(200)) * SECOND;
    lost.run(disaster_us);
    lost.world.split_log();
    let mut paid = 0;
    for blocks in 1..=lost.world.log.len() {
        let backup = lost.world.replay(blocks);
        let views = lost.keys.iter().filter_map(|key| backup.order_view(&mch(), &no(key)));
        let open: Vec<_> = views.filter(|view| !view.state.is_final()).collect();
        if open.is_empty() {
            continue;
        }
        println!("seed {seed}, {blocks} blocks");
        let restored = run_restored(&lost, (seed, blocks), mutation);
        for view in open {
            paid += usize::from(check(&lost, &restored, &backup, view.sequence));
        }
    }
    paid
}

fn run_restored(lost: &Model, (seed, blocks): (u64, usize), mutation: Option<Mutation>) -> Model {
    let mut model = Model {
        ledger: lost.ledger.clone(),
        random: Random(seed << 16 | blocks as u64),
        agenda: BinaryHeap::new(),
        replicas: None,
        // The usual checks assume a complete log. Any charge fails, because `began` is empty.
        keys: Vec::new(),
        ..Model::new(seed, mutation, false, &ORDER.contract)
    };
    let Model { world, random, .. } = &mut model;
    world.log.clone_from(&lost.world.log);
    world.jump(lost.world.now.mono_us + random.below(2) * 3_600 * SECOND);
    world.restore_at(blocks);
    // The provider may be unreachable for longer than `reverse_after_us`.
    world.pass(random.below(2) * 30 * SECOND);
    model.shadow = model.world.replay(model.world.log.len());
    model.take_outputs();
    model.faults = false;
    // The second round begins after `manual_after_us`.
    for _ in 0..2 {
        model.run(model.world.now.mono_us + 300 * SECOND);
        model.world.jump(model.world.now.mono_us + 86_400 * SECOND);
    }
    model
}

/// Returns whether the lost log had made the payment PAID.
fn check(lost: &Model, restored: &Model, backup: &Engine, sequence: u64) -> bool {
    let [saved, before, after] =
        [backup, &lost.shadow, &restored.shadow].map(|engine| &engine.state.orders[sequence]);
    let key = saved.out_trade_no.as_str();
    let standing = |model: &Model| model.charges(key).iter().map(|it| it.1.standing()).sum::<i64>();
    match after.state {
        OrderState::Manual => {}
        OrderState::Paid => {
            assert!(restored.charges(key).iter().any(|it| it.1.charged == 1), "3: {key} is PAID");
        }
        OrderState::Failed | OrderState::Closed => {
            assert_eq!(standing(restored), 0, "3: {key} is {:?} but charged", after.state);
        }
        open => panic!("16: {key} stays {open:?}"),
    }
    if before.state != OrderState::Paid || saved.cancel.is_cancel() {
        return false;
    }
    assert_eq!(standing(restored), standing(lost), "C18: {key} was PAID and is undone");
    let is_provable = saved.attempt.ordinal == before.attempt.ordinal
        && backup.contract(saved.attempt.channel).queryable;
    let is_escalated = after.state == OrderState::Manual && !is_provable;
    assert!(after.state == OrderState::Paid || is_escalated, "C18: {key} is {:?}", after.state);
    true
}

#[test]
fn no_restore_undoes_or_repeats_a_payment() {
    assert!((0..40).map(|seed| restore_everywhere(seed, None)).sum::<usize>() > 100);
}

#[test]
fn a_lost_retry_at_the_same_wallet_is_not_reported_as_closed() {
    restore_everywhere(484, None);
}

#[test]
#[cfg_attr(not(debug_assertions), ignore = "a release build cannot break a rule")]
fn a_restore_that_is_treated_as_a_failover_is_caught() {
    let undoes_payment = |seed| {
        let run = || restore_everywhere(seed, Some(Mutation::RestoreIsFailover));
        let panic = std::panic::catch_unwind(run).err().and_then(|it| it.downcast::<String>().ok());
        panic.is_some_and(|text| text.contains("was PAID and is undone"))
    };
    assert!((0..200).any(undoes_payment));
}

#[cfg(test)]
mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn no_restore_undoes_or_repeats_a_payment_under_more_seeds() {
        assert!((40..600).map(|seed| restore_everywhere(seed, None)).sum::<usize>() > 1_000);
    }
}
