//! Tests profit sharing under each interpretation of Alipay's documents.

use super::*;

/// Runs steps three seconds apart on a frozen payment, and returns the last response's code.
fn last_code(plan: &str, steps: &str) -> String {
    let mut sim = Fixture::new(plan);
    let frozen = with(barcode("a"), json!({"extend_params": {"royalty_freeze": "true"}}));
    let mut last = sim.call("pay", &frozen);
    let trade_no = last["trade_no"].clone();
    let named = |id: &str| json!({"trade_no": trade_no, "out_request_no": id});
    let finish = json!({"extend_params": {"royalty_finish": "true"}});
    sim.advance(27_000);
    for step in steps.split_whitespace() {
        sim.advance(3_000);
        last = match step {
            "refund" => sim.refund("a", "r", "1"),
            "query" => sim.call("order.settle.query", &named("s")),
            "finish" => sim.call("order.settle", &with(named("f"), finish.clone())),
            yuan => {
                let share = json!({"royalty_parameters": [{
                    "royalty_type": "transfer", "trans_in_type": "userId",
                    "trans_in": "2088000000000110", "amount": yuan,
                }]});
                sim.call("order.settle", &with(named("s"), share))
            }
        };
    }
    match last["royalty_detail_list"].as_array() {
        Some(list) => Value::from_iter(list.iter().map(|it| it["amount"].clone())).to_string(),
        None => result(&last).replace("ACQ.", ""),
    }
}

#[test]
fn each_reading_changes_its_case() {
    for (reading, steps, usual, other) in [
        ("rejects-repeats", "3 3", "10000", "DUP_OUT_REQUEST_NO"),
        ("burns-ids", "3.01 3", "10000", "DUP_OUT_REQUEST_NO"),
        ("slow-query", "3 query", r#"["3.00"]"#, "[]"),
        ("other-details", "3 refund query", r#"["3.00","0.30"]"#, "[3.0,0.3]"),
        ("never-finished", "finish 3", "ALREADY_FINISH_ALLOC", "10000"),
        ("vague-finish", "finish 3", "ALREADY_FINISH_ALLOC", "ILLEGAL_SETTLE_STATE"),
        ("no-lone-finish", "finish", "10000", "INVALID_PARAMETER"),
        ("refund-blocks", "refund 3", "10000", "ALLOC_REFUSE_AFTER_REFUND"),
        ("locks-funds", "refund", "10000", "SELLER_BALANCE_NOT_ENOUGH"),
        ("no-returns", "3 refund", "10000", "REFUNDALLOC_UNAUTH_LIMIT"),
        ("no-contract", "1 2", "DISCORDANT_REPEAT_REQUEST", "NOT_SUPPORT_ROYALTY"),
        ("no-freeze", "", "10000", "NOT_SUPPORT_ROYALTY"),
    ] {
        let codes = ["", &format!("--sharing={reading}")].map(|plan| last_code(plan, steps));
        assert_eq!(codes, [usual, other], "{reading}");
    }
}

#[test]
fn the_error_for_an_unknown_share_varies() {
    assert_eq!(last_code("", "query"), "[]");
    let mut sim = Fixture::new("--sharing=query-error");
    let trade_no = sim.call("pay", &barcode("a"))["trade_no"].clone();
    let codes = std::collections::BTreeSet::from_iter((0..40).map(|id| {
        let query = json!({"trade_no": trade_no, "out_request_no": format!("s{id}")});
        result(&sim.call("order.settle.query", &query)).replace("ACQ.", "")
    }));
    assert!(codes.len() == 5 && codes.contains("SYSTEM_ERROR"), "{codes:?}");
}
