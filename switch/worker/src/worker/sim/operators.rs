//! Tests of operators' commands on payments that have moved from memory to the history
//! (docs/internals/state-machine.md, section C17).

use protocol::id::ShortText;

use super::level::{NEW, add_merchants, make_first_lead};
use super::manual::{Sites, make_payment, next_output};
use crate::engine::Input;
use crate::engine::input::{AdminCommand, AdminInput, Ruling};
use crate::init::testing::history;
use crate::queues::exchange::Item;

/// A manual decision on a payment that is already final gets its state, never "no such payment".
#[test]
fn operators_get_the_state_of_an_evicted_payment() {
    let [operator, second] = [b"ann", b"lee"].map(|name| ShortText::new(name).unwrap());
    for is_second_operator in [false, true] {
        let mut sites = Sites::with(1, history, |setup| {
            (setup.levels, setup.checkpoint_bytes, setup.recent_payments) = (NEW, 1, 0);
        });
        make_first_lead(&mut sites);
        add_merchants(&mut sites);
        let key = make_payment(&mut sites, &[0]);
        sites.run_until(|sites| {
            let records = sites.records(0, 1);
            sites.push(0, records);
            sites.work(0);
            while sites.process(0).shared.exchange.pop_out().is_some() {}
            sites.process(0).worker.shards[0].engine.resident_count() == 0
        });
        let key = &sites.setup.keys[key];
        let (mch_id, out_trade_no, out_refund_no) = (key.mch_id, key.out_trade_no, None);
        let (ruling, notes) = (Ruling::NotMoved, Box::default());
        let command = if is_second_operator {
            AdminCommand::Decide { mch_id, out_trade_no, out_refund_no, ruling, second, notes }
        } else {
            AdminCommand::PreviewDecision { mch_id, out_trade_no, out_refund_no, ruling }
        };
        let admin = AdminInput { ticket: 9, operator, command };
        sites.push(0, vec![(0, Item::Input(Input::Admin(admin)))]);
        let result = next_output(&mut sites, &[0], |out| {
            out.admin
                .iter()
                .find(|(ticket, _)| *ticket == 9)
                .map(|(_, result)| format!("{result:?}"))
        });
        assert!(result.contains("PAID"), "{result}");
    }
}
