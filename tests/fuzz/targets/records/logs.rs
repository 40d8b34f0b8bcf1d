//! Logs written by this version, for the formats that `tests/released` lacks.

use switch_channel::wechatpay::ORDER;
use switch_engine::Action;
use switch_engine::input::AdminCommand;
use switch_engine::testing::driver::*;
use switch_engine::testing::model::history;

/// Each log is a list of blocks.
pub fn current() -> impl Iterator<Item = Vec<Vec<u8>>> {
    (0..8).map(|seed| history(seed, &ORDER.contract).0).chain([restored(), maintained()])
}

fn maintained() -> Vec<Vec<u8>> {
    let mut world = World::with(config(vec![channel(1), channel(2)]));
    world.paid("before", 100);
    let start_ms = START_WALL / 1000 + 3_600_000;
    let periods = vec![(start_ms, start_ms + 3_600_000)];
    world.command(AdminCommand::PlanMaintenance { channel: 1, scheduled: true, periods }).unwrap();
    world.log
}

fn restored() -> Vec<Vec<u8>> {
    let mut held = channel(1);
    held.rules.held_after_restore = true;
    let mut world = World::with(config(vec![held]));
    world.jump(RESTORABLE);
    world.pay_until_sent("open", 100);
    world.request_action("open", Action::Close);
    world.run_until_idle();
    world.restore_with_hold(world.log.len());
    world.advance(300 * SECOND);
    world.command(full_import(1, vec![lost(charge_no("lost", 1), false, 100)])).unwrap();
    world.log
}
