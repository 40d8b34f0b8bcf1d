//! Tests recurring charges, under both readings.

mod faults;
mod signing;

use super::*;
use crate::wechatpay::v2::Message;

const DAY: Duration = Duration::from_secs(86_400);
const HOUR: Duration = Duration::from_secs(3_600);
const READINGS: [&str; 2] = ["harsh", "mild"];
type Fields<'a> = &'a [(&'a str, &'a str)];

/// A simulator with real days, at 08:00 in Beijing.
fn with_reading(reading: &str) -> Fixture {
    let plan = format!("--recurring-reading={reading}\n--recurring-delay-ms=86400000\n");
    Fixture::new(&(plan + "--test-values\n--plan-notify-url=http://127.0.0.1:1/plan"))
}

/// The most specific result in a response.
fn result(response: &Message) -> &str {
    let names =
        ["trade_state", "contract_state", "err_code", "contract_result_code", "result_code"];
    let mut values = names.into_iter().map(|name| response.get(name));
    values.find(|it| !it.is_empty()).unwrap_or(response.get("return_msg"))
}

impl Fixture {
    fn v2_key(&self, mchid: &str) -> String {
        self.provider.keys.account(mchid).unwrap().api_v2_key.clone().unwrap()
    }

    /// Sends a request, in which later fields replace earlier ones.
    fn v2(&mut self, url: &str, fields: &[Fields<'_>]) -> Message {
        let mut request = Message::default();
        request.set("appid", &self.appid).set("mch_id", &self.merchant.mchid);
        fields.concat().into_iter().for_each(|(name, value)| _ = request.set(name, value));
        let key = self.v2_key(request.get("mch_id"));
        let signature = request.signature("MD5", &key);
        let body = request.set("sign", signature).xml();
        let headers = HeaderMap::new();
        let request = Request { method: "POST", url, headers: &headers, body: body.as_bytes() };
        let Reaction::Reply(reply, _) = self.provider.respond_mtls(&request, None, self.now) else {
            panic!("no response")
        };
        let response = Message::parse(&reply.body).unwrap();
        let is_signed = response.get("return_code") == "SUCCESS" && result(&response) != "-25";
        let expected = if is_signed { response.signature("MD5", &key) } else { String::new() };
        assert_eq!(response.get("sign"), expected);
        response
    }

    fn v2_pay(&mut self, url: &str, id: &str, own: Fields<'_>, changes: Fields<'_>) -> String {
        let common = [
            ("nonce_str", "n"),
            ("body", "茶"),
            ("out_trade_no", id),
            ("total_fee", "100"),
            ("spbill_create_ip", "192.0.2.1"),
            ("notify_url", "http://127.0.0.1:1/n"),
        ];
        result(&self.v2(url, &[&common, own, changes])).to_owned()
    }

    fn apply(&mut self, id: &str, contract: &str) -> String {
        self.v2_pay(
            "/pay/pappayapply",
            id,
            &[("trade_type", "PAP"), ("contract_id", contract)],
            &[],
        )
    }

    /// Orders with a contract whose code is the order's ID, which must be a digit.
    fn sign_order(&mut self, id: &str, plan: &str, changes: Fields<'_>) -> String {
        let (mchid, appid) = (self.merchant.mchid.clone(), self.appid.clone());
        let own = [
            ("trade_type", "JSAPI"),
            ("openid", "anna"),
            ("contract_mchid", &mchid),
            ("contract_appid", &appid),
            ("plan_id", plan),
            ("contract_code", id),
            ("request_serial", &format!("10000000{id}")),
            ("contract_display_account", "Anna"),
            ("contract_notify_url", "http://127.0.0.1:1/c"),
        ];
        self.v2_pay("/pay/contractorder", id, &own, changes)
    }

    fn contract(&mut self, id: &str, plan: &str) -> Message {
        let fields = [("plan_id", plan), ("contract_code", id), ("version", "1.0")];
        self.v2("/papay/querycontract", &[&fields])
    }

    /// Signs a contract, and returns its ID.
    fn signed(&mut self, id: &str, plan: &str) -> String {
        assert_eq!(self.sign_order(id, plan, &[]), "SUCCESS");
        self.advance(SECOND * 3);
        self.contract(id, plan).get("contract_id").to_owned()
    }

    fn end(&mut self, contract: &str) -> String {
        let fields =
            [("contract_id", contract), ("version", "1.0"), ("contract_termination_remark", "r")];
        result(&self.v2("/papay/deletecontract", &[&fields])).to_owned()
    }

    fn ask(&mut self, call: &str, id: &str) -> String {
        let fields = [("nonce_str", "n"), ("out_trade_no", id)];
        result(&self.v2(&format!("/pay/{call}"), &[&fields])).to_owned()
    }

    fn remind(&mut self, contract: &str) -> u16 {
        let body = json!({
            "mchid": self.merchant.mchid, "appid": self.appid, "estimated_amount": {"amount": 100},
        });
        self.post(&format!("/v3/papay/contracts/{contract}/notify"), body).0
    }

    /// Takes the queued callbacks, and verifies them.
    fn xml_callbacks(&mut self) -> Vec<Message> {
        let key = self.v2_key(&self.merchant.mchid);
        let callbacks = take_callbacks(&mut self.provider, self.now).into_iter().map(|(_, it)| {
            let body = self.provider.sign(&it, self.now).1;
            let message = Message::parse(body.as_bytes()).unwrap();
            assert_eq!(message.get("sign") == message.signature("MD5", &key), it.forged.is_none());
            message
        });
        callbacks.collect()
    }

    fn paid_count(&self) -> usize {
        let is_paid =
            |it: &&Entry| it.operation == kind::CHARGE && it.status == ChannelStatus::Success;
        self.booked().iter().filter(is_paid).count()
    }
}

#[test]
fn md5_signatures_match_the_vectors() {
    for (fields, expected) in [
        (
            "appid=wx1&body=茶&contract_id=202701010000000001&mch_id=1900000001&nonce_str=n1\
             &notify_url=https://a.example/n&out_trade_no=P1&spbill_create_ip=192.0.2.1\
             &total_fee=1&trade_type=PAP",
            "82A60E6D1656607DE99F930AD605A98E",
        ),
        (
            "appid=wx1&contract_code=P1&mch_id=1900000001&plan_id=123&version=1.0",
            "C53B223A05E0E498EB479C54EB5863D7",
        ),
        (
            "appId=wx1&nonceStr=n1&package=prepay_id=p1&signType=MD5&timeStamp=1767225600",
            "432A4ED13CDF0ABE09627F2C96E29080",
        ),
    ] {
        let mut message = Message::default();
        for (name, value) in fields.split('&').filter_map(|it| it.split_once('=')) {
            message.set(name, value);
        }
        assert_eq!(message.signature("MD5", "0123456789abcdef0123456789abcdef"), expected);
    }
}

#[test]
fn a_renewal_waits_a_day_is_charged_once_and_is_billed_on_the_day_of_execution() {
    for (reading, waiting, v3) in
        [("harsh", "ORDERNOTEXIST", "ORDER_NOT_EXIST"), ("mild", "ACCEPT", "SUCCESS")]
    {
        let mut sim = with_reading(reading);
        assert_eq!(sim.apply("a", "400012"), "SUCCESS");
        sim.advance(DAY - SECOND);
        assert_eq!(["a", "b"].map(|id| sim.apply(id, "400012")), ["ORDER_ACCEPTED"; 2]);
        assert_eq!(sim.ask("orderquery", "a"), waiting);
        assert!(sim.xml_callbacks().is_empty());
        sim.advance(HOUR * 12);
        assert_eq!([sim.ask("orderquery", "a"), sim.state("a")], ["SUCCESS", v3]);
        assert_eq!([sim.apply("a", "400011"), sim.ask("closeorder", "a")], ["ORDERPAID"; 2]);
        assert_eq!(sim.ask("orderquery", "b"), "ORDERNOTEXIST");
        let [paid] = &sim.xml_callbacks()[..] else { panic!() };
        assert_eq!([paid.get("total_fee"), paid.get("contract_id")], ["100", "400012"]);
        assert_eq!((sim.paid_count(), sim.refund("a", "r", 100).0), (1, 200));
        sim.advance(DAY * 2);
        let days =
            [1, 2].map(|day| sim.get(&format!("/v3/bill/tradebill?bill_date=2026-01-0{day}")));
        assert_eq!(days.each_ref().map(code), [(400, "NO_STATEMENT_EXIST"), (200, "")]);
    }
}

#[test]
fn only_the_mild_reading_lets_a_close_stop_a_charge_or_another_appid_find_it() {
    for (reading, paid, found) in [("harsh", 1, "ORDERNOTEXIST"), ("mild", 0, "CLOSED")] {
        let mut sim = with_reading(reading);
        sim.apply("a", "400012");
        assert_eq!(sim.ask("closeorder", "a"), "INVALID_REQUEST");
        sim.advance(SECOND * 300);
        assert_eq!(sim.ask("closeorder", "a"), "SUCCESS");
        sim.advance(HOUR * 36);
        let appid = sim.provider.keys.accounts[0].appids[1].id().to_owned();
        let query = [("appid", &*appid), ("nonce_str", "n"), ("out_trade_no", "a")];
        assert_eq!(result(&sim.v2("/pay/orderquery", &[&query])), found);
        assert_eq!(sim.paid_count(), paid);
    }
}

#[test]
fn a_late_failure_can_look_like_a_success_and_stay_absent() {
    let harsh = [("SUCCESS", "PAY_FAIL", true), ("SUCCESS", "", false)];
    for (reading, forms, state) in
        [("harsh", harsh, "ORDERNOTEXIST"), ("mild", [("FAIL", "", false); 2], "PAY_FAIL")]
    {
        let mut sim = with_reading(reading);
        for (id, form) in ["a", "b"].into_iter().zip(forms) {
            assert_eq!(sim.apply(id, "400013"), "SUCCESS");
            sim.advance(DAY * 2);
            let [failed] = &sim.xml_callbacks()[..] else { panic!() };
            let has_id = !failed.get("transaction_id").is_empty();
            assert_eq!((failed.get("result_code"), failed.get("trade_state"), has_id), form);
            assert_eq!(failed.get("err_code"), "NOTENOUGH");
            assert_eq!(
                [sim.ask("orderquery", id), sim.apply(id, "400011")],
                [state, "ORDERCLOSED"]
            );
        }
        assert_eq!(sim.paid_count(), 0);
    }
}

#[test]
fn a_charge_executes_after_a_callback_with_a_system_error() {
    let mut sim = Fixture::new("--test-values\n--system-error=100%");
    assert_ne!(sim.apply("a", "400012"), "SUCCESS");
    let [error] = &sim.xml_callbacks()[..] else { panic!() };
    assert_eq!([error.get("result_code"), error.get("err_code")], ["FAIL", "SYSTEMERROR"]);
    sim.advance(SECOND * 8);
    assert_eq!((sim.xml_callbacks().len(), sim.paid_count()), (1, 1));
}

#[test]
fn a_charge_that_is_executed_early_keeps_its_outcome() {
    let mut sim = with_reading("mild");
    for (id, contract, state) in [("a", "400012", "SUCCESS"), ("b", "400013", "PAY_FAIL")] {
        sim.apply(id, contract);
        let (url, headers) = (format!("/payer/pay/{id}"), HeaderMap::new());
        let request = Request { method: "POST", url: &url, headers: &headers, body: &[] };
        sim.provider.respond_mtls(&request, None, sim.now);
        assert_eq!(sim.ask("orderquery", id), state);
    }
}

#[test]
fn every_mode_charges_at_once_for_twelve_hours_after_signing() {
    for (plan, later) in [("1001", "SUCCESS"), ("1002", "ACCEPT"), ("1003", "ORDERNOTEXIST")] {
        let mut sim = with_reading("mild");
        let contract = sim.signed("1", plan);
        for (id, wait, state) in [("a", HOUR * 11, "SUCCESS"), ("b", HOUR, later)] {
            sim.advance(wait);
            sim.apply(id, &contract);
            assert_eq!(sim.ask("orderquery", id), state, "{plan}");
        }
    }
}

#[test]
fn a_reminder_allows_one_charge_on_days_three_to_nine_by_daylight() {
    for (days, expected) in [(0, false), (1, false), (2, true), (8, true), (9, false)] {
        let mut sim = with_reading("mild");
        let contract = sim.signed("1", "1003");
        assert_eq!([&*contract, "400012", "400010"].map(|it| sim.remind(it)), [204, 400, 403]);
        sim.advance(DAY * days);
        assert_eq!(sim.apply("a", &contract) == "SUCCESS", expected, "{days}");
        assert_eq!(sim.apply("b", &contract), "INVALID_REQUEST");
    }
    for (reading, password_free) in [("harsh", "RULELIMIT"), ("mild", "SUCCESS")] {
        let mut sim = with_reading(reading);
        sim.advance(HOUR * 14);
        assert_eq!((sim.remind("400014"), &*sim.apply("a", "400011")), (403, password_free));
    }
}

#[test]
fn a_contract_survives_a_restart_and_its_end_fails_the_waiting_charge() {
    for (reading, again) in [("harsh", "CONTRACTERROR"), ("mild", "SUCCESS")] {
        let mut sim = with_reading(reading);
        let contract = sim.signed("1", "1002");
        let [paid, added] = &sim.xml_callbacks()[..] else { panic!() };
        assert_eq!([paid.get("trade_type"), added.get("contract_id")], ["JSAPI", &contract]);
        sim.advance(DAY);
        sim.apply("a", &contract);
        let args = sim.provider.base.args.clone();
        sim.provider = open(sim.ledger_dir.path(), "").unwrap();
        sim.provider.base.replan(&args, 1);
        assert_eq!(result(&sim.contract("1", "1002")), "0");
        assert_eq!(sim.apply("b", &contract), "ORDER_ACCEPTED");
        assert_eq!([sim.end(&contract), sim.end(&contract)], ["SUCCESS", again]);
        assert_eq!(result(&sim.contract("1", "1002")), "1");
        sim.advance(DAY * 2);
        let [deleted, failed] = &sim.xml_callbacks()[..] else { panic!() };
        assert_eq!(deleted.get("change_type"), "DELETE");
        assert_eq!([failed.get("err_code"), &sim.apply("c", &contract)], ["CONTRACT_NOT_EXIST"; 2]);
        assert_eq!(sim.paid_count(), 1);
    }
}

#[test]
fn a_payer_has_one_contract_per_plan_and_can_pay_without_signing() {
    let mut sim = with_reading("harsh");
    assert_eq!(["1", "2", "1"].map(|id| sim.sign_order(id, "1001", &[])), ["SUCCESS"; 3]);
    assert_eq!(result(&sim.contract("1", "1001")), "-25");
    sim.advance(SECOND * 3 / 2);
    assert_eq!(result(&sim.contract("1", "1001")), "9");
    assert_eq!(
        [sim.sign_order("3", "1001", &[]), sim.sign_order("4", "9", &[])],
        ["SUCCESS", "FAIL"]
    );
    assert_eq!(sim.sign_order("5", "1002", &[("total_fee", "400006")]), "SUCCESS");
    sim.advance(SECOND * 3);
    for (id, plan) in [("2", "1001"), ("3", "1001"), ("4", "9"), ("5", "1002")] {
        assert_eq!(
            [&sim.ask("orderquery", id), result(&sim.contract(id, plan))],
            ["SUCCESS", "-25"]
        );
    }
    let first = sim.contract("1", "1001").get("contract_id").to_owned();
    assert_eq!([sim.end(&first), sim.sign_order("6", "1001", &[])], ["SUCCESS"; 2]);
}

#[test]
fn an_unpaid_order_is_closed_over_v2() {
    for reading in READINGS {
        let mut sim = with_reading(reading);
        sim.sign_order("1", "1001", &[("total_fee", "400002")]);
        assert_eq!(sim.ask("closeorder", "1"), "INVALID_REQUEST");
        sim.advance(SECOND * 300);
        sim.ask("closeorder", "1");
        let results = ["orderquery", "closeorder"].map(|call| sim.ask(call, "1"));
        assert_eq!(results, ["CLOSED", "ORDERCLOSED"]);
    }
}

#[test]
fn fields_paths_and_rates_are_checked() {
    for reading in READINGS {
        let mut sim = with_reading(reading);
        for change in [
            ("sign_type", "MD5"),
            ("request_serial", "012345678"),
            ("contract_code", "a-1"),
            ("contract_mchid", "1"),
            ("trade_type", "PAP"),
            ("openid", ""),
            ("profit_sharing", "Y"),
        ] {
            assert_eq!(sim.sign_order("1", "1001", &[change]), format!("{}参数格式错误", change.0));
        }
        let with_nonce = [("contract_id", "1"), ("version", "1.0"), ("nonce_str", "n")];
        assert_eq!(
            result(&sim.v2("/papay/querycontract", &[&with_nonce])),
            "nonce_str参数格式错误"
        );

        let (mchid, sub) = (sim.partner.mchid.clone(), sim.sub.clone());
        let partner = [("mch_id", &*mchid), ("sub_mch_id", &sub), ("contract_mchid", &mchid)];
        assert_eq!(sim.sign_order("1", "1001", &partner) == "NOAUTH", reading == "harsh");
        let charge = [("trade_type", "PAP"), ("contract_id", "400011")];
        let paths = ["/pay/pappayapply", "/pay/partner/pappayapply"];
        let results = paths.map(|path| sim.v2_pay(path, "p", &charge, &partner[..2]));
        assert_eq!(results, ["sub_mch_id参数格式错误", "SUCCESS"]);

        assert!((0..150).all(|id| sim.apply(&id.to_string(), "400011") == "SUCCESS"));
        assert_eq!(sim.apply("over", "400011"), "FREQUENCY_LIMITED");
    }
    assert_eq!(Fixture::new("").apply("a", "400011"), "CONTRACT_NOT_EXIST");
}

#[test]
fn callbacks_need_a_reply_in_xml_are_repeated_for_three_hours_and_can_be_forged() {
    let mut sim = Fixture::new("--test-values\n--notice-forged=100%");
    sim.apply("a", "400012");
    assert_eq!(sim.xml_callbacks().len(), 1);
    sim.advance(SECOND * 8);
    let (_, callback) = take_callbacks(&mut sim.provider, sim.now).remove(0);
    let replies = ["", "<xml><return_code>SUCCESS</return_code></xml>"];
    assert_eq!(replies.map(|it| WechatPay::is_ack(&callback, 200, it.as_bytes())), [false, true]);
    assert_eq!(WechatPay::retry_s(&callback).iter().sum::<u64>() / 3_600, 3);
}
