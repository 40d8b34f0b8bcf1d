//! Tests of when a worker refreshes its status report.

use protocol::id::ShortText;

use super::level::{NEW, add_merchants, make_first_lead};
use super::manual::Sites;
use crate::engine::Input;
use crate::engine::input::{AdminCommand, AdminInput};
use crate::queues::exchange::Item;

/// The refresh closes the channel's breakers, which the next payment must find closed.
#[test]
fn a_drain_or_undrain_refreshes_the_report_in_the_same_turn() {
    let mut sites = Sites::new(1, NEW);
    make_first_lead(&mut sites);
    add_merchants(&mut sites);
    for drained in [true, false] {
        // No periodic refresh is due.
        sites.process(0).worker.report_due_us = u64::MAX;
        let command = AdminCommand::DrainChannel { channel: 1, drained };
        let input = AdminInput { ticket: 1, operator: ShortText::new(b"ops").unwrap(), command };
        sites.push(0, vec![(0, Item::Input(Input::Admin(input)))]);
        sites.run_until(|it| it.process(0).worker.reported_drains.1.of(1).is_some() == drained);
        let now_us = sites.clock.get();
        let process = sites.process(0);
        assert_eq!(process.shared.report.lock().unwrap().at_us, process.clocks(now_us).mono_us);
    }
}
