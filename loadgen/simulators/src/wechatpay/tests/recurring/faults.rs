//! Tests the repeats of recurring charges, and the variants that strand or decline one.

use super::*;

/// A simulator whose day lasts 100 seconds.
fn with_faults(reading: &str, faults: &str) -> Fixture {
    let plan = format!("--recurring-reading={reading}\n--recurring-delay-ms=100000\n");
    Fixture::new(&format!("{plan}--test-values\n{faults}"))
}

#[test]
fn a_waiting_charge_executes_once_whatever_its_repeat_gets() {
    for (variant, response, on_time) in [
        ("", "ORDER_ACCEPTED", 1),
        ("--v2=rejects-repeats", "RULELIMIT", 1),
        ("--v2=accepts-repeats", "SUCCESS", 0),
    ] {
        let mut sim = with_faults("mild", variant);
        assert_eq!(sim.apply("a", "400012"), "SUCCESS");
        sim.advance(SECOND * 50);
        assert_eq!(
            [sim.apply("a", "400012"), sim.apply("b", "400012")],
            [response, "ORDER_ACCEPTED"]
        );
        sim.advance(SECOND * 51);
        assert_eq!(sim.paid_count(), on_time, "{variant}");
        sim.advance(SECOND * 50);
        assert_eq!((&*sim.apply("a", "400012"), sim.paid_count()), ("ORDERPAID", 1));
    }
}

#[test]
fn a_throttled_or_declined_charge_is_not_booked() {
    for (faults, response) in [
        ("--reject=charges:100%:throttle", "FREQUENCY_LIMITED"),
        ("--reject=charges:100%:throttle\n--v2=error-throttle", "SYSTEMERROR"),
        ("--v2=declines-at-once", "NOTENOUGH"),
        ("--v2=declines-at-once\n--decline-code=TRADE_ERROR", "TRADE_ERROR"),
        ("--v2=declines-at-once\n--decline-code=NOAUTH", "NOAUTH"),
    ] {
        let mut sim = with_faults("mild", faults);
        assert_eq!(
            [sim.apply("a", "400013"), sim.ask("orderquery", "a")],
            [response, "ORDERNOTEXIST"]
        );
    }
}

#[test]
fn an_unbound_sub_merchant_gets_an_unsigned_failure() {
    let mut sim = with_faults("harsh", "");
    let mchid = sim.partner.mchid.clone();
    let charge = [("trade_type", "PAP"), ("contract_id", "400011")];
    let party = [("mch_id", &*mchid), ("sub_mch_id", "1")];
    assert_eq!(sim.v2_pay("/pay/partner/pappayapply", "a", &charge, &party), "受理关系不存在");
}

#[test]
fn a_stalled_charge_blocks_its_contract_until_it_is_closed() {
    for (reading, closed) in [("harsh", "ORDERNOTEXIST"), ("mild", "CLOSED")] {
        let mut sim = with_faults(reading, "--v2=stalls");
        assert_eq!(sim.apply("a", "400012"), "SUCCESS");
        sim.advance(DAY);
        let [error] = &sim.xml_callbacks()[..] else { panic!() };
        assert_eq!([error.get("result_code"), error.get("err_code")], ["FAIL", "SYSTEMERROR"]);
        assert_eq!(
            [sim.ask("orderquery", "a"), sim.apply("b", "400012")],
            ["NOTPAY", "ORDER_ACCEPTED"]
        );
        assert_eq!(["closeorder", "orderquery"].map(|it| sim.ask(it, "a")), ["SUCCESS", closed]);
        assert_eq!(["a", "b"].map(|id| sim.apply(id, "400012")), ["ORDERCLOSED", "SUCCESS"]);
        assert_eq!(sim.paid_count(), 0);
    }
}

#[test]
fn the_official_sample_of_a_failure_has_no_code() {
    let mut sim = with_faults("harsh", "--v2=bare-failures");
    sim.apply("a", "400013");
    sim.advance(DAY);
    let [failed] = &sim.xml_callbacks()[..] else { panic!() };
    assert_eq!([failed.get("result_code"), failed.get("out_trade_no")], ["SUCCESS", "a"]);
    let absent = ["err_code", "trade_state", "total_fee", "transaction_id"];
    assert_eq!(absent.map(|name| failed.get(name)), [""; 4]);
}
