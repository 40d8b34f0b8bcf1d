//! Tests signing without paying, and the repeats of advance notices.

use super::*;
use crate::web::form::Form;

const IN_WECHAT: Fields<'_> =
    &[("user-agent", "MicroMessenger"), ("referer", "https://a.example/")];

impl Fixture {
    /// Signs an offer whose code is a digit. Later fields replace the usual ones.
    fn offer_fields(&self, code: &str, changes: Fields<'_>) -> Form {
        let (serial, now_s) = (format!("10000000{code}"), (self.now.unix_ms / 1_000).to_string());
        let usual = [
            ("appid", &*self.appid),
            ("mch_id", &*self.merchant.mchid),
            ("plan_id", "1003"),
            ("contract_code", code),
            ("request_serial", &*serial),
            ("contract_display_account", "茶"),
            ("notify_url", "http://127.0.0.1:1/c"),
            ("timestamp", &*now_s),
        ];
        let (mut form, mut message) = (Form::default(), Message::default());
        for (name, value) in usual.iter().chain(changes) {
            form.set(name, *value);
            message.set(name, value);
        }
        form.set("sign", message.signature("MD5", &self.v2_key(message.get("mch_id"))));
        form
    }

    fn program(&self, code: &str, changes: Fields<'_>) -> String {
        let fields = Value::from_iter(self.offer_fields(code, changes).fields());
        json!({"appId": "wxbd687630cd02ce1d", "path": "pages/index/index", "extraData": fields})
            .to_string()
    }

    fn act(&mut self, action: &str, offer: &str, with: &[(&'static str, &str)]) -> u16 {
        let (url, mut headers) = (format!("/payer/{action}"), HeaderMap::new());
        with.iter().for_each(|(name, value)| _ = headers.insert(*name, value.parse().unwrap()));
        let request =
            Request { method: "POST", url: &url, headers: &headers, body: offer.as_bytes() };
        let Reaction::Reply(reply, _) = self.provider.respond(&request, self.now) else { panic!() };
        reply.status
    }

    fn signs(&mut self, payer: &str, code: &str, changes: Fields<'_>) -> bool {
        self.act("sign", &self.program(code, changes), &[("payer-id", payer)]) == 204
    }
}

#[test]
fn an_offer_needs_its_signature_its_own_fields_and_a_recent_timestamp() {
    let mut sim = with_reading("mild");
    let app = sim.provider.keys.accounts[0].appids[1].id().to_owned();
    for change in [("version", "1.0"), ("nonce_str", "n"), ("plan_id", "9"), ("appid", &*app)] {
        assert!(!sim.signs("anna", "1", &[change]), "{change:?}");
    }
    let offer = sim.program("1", &[]);
    assert_eq!(sim.act("sign", &offer.replace("1003", "1001"), &[]), 409);
    sim.advance(SECOND * 301);
    assert_eq!(sim.act("sign", &offer, &[]), 409);
    assert!(sim.signs("anna", "1", &[]));
    let [added] = &sim.xml_callbacks()[..] else { panic!() };
    assert_eq!([added.get("change_type"), added.get("contract_code")], ["ADD", "1"]);
    sim.provider = open(sim.ledger_dir.path(), "--recurring-reading=mild").unwrap();
    assert_eq!((result(&sim.contract("1", "1003")), sim.booked().len()), ("0", 0));
}

#[test]
fn the_readings_differ_on_qr_codes_abandoned_offers_and_appids() {
    for (reading, scanned, abandoned, found) in
        [("harsh", 409, "1", "1"), ("mild", 200, "-25", "0")]
    {
        let mut sim = with_reading(reading);
        let mini = sim.provider.keys.accounts[0].appids[2].id().to_owned();
        let query = sim.offer_fields("1", &[("version", "1.0"), ("appid", &*mini)]).encode();
        let page = format!("https://127.0.0.1/papay/entrustweb?{query}");
        let opened = [0, 1, 2].map(|headers| sim.act("open", &page, &IN_WECHAT[..headers]));
        assert_eq!(opened, [409, scanned, 200]);
        assert_eq!(sim.act("open", &page.replace("%E8", "%e8"), IN_WECHAT), 409);
        let left = sim.contract("1", "1003");
        assert_eq!((result(&left), left.get("contract_terminated_time")), (abandoned, ""));
        assert_eq!(sim.act("sign", &page, IN_WECHAT), 204);
        sim.advance(SECOND * 3);
        assert_eq!(result(&sim.contract("1", "1003")), found);
    }
}

#[test]
fn a_payer_has_one_contract_per_plan_and_outerid_under_all_appids() {
    let mut sim = with_reading("mild");
    let (mchid, sub) = (sim.partner.mchid.clone(), sim.sub.clone());
    let mini = sim.provider.keys.accounts[1].appids[2].id().to_owned();
    let of_sub = |more| [("mch_id", &*mchid), ("sub_mch_id", &*sub), more];
    assert!(sim.signs("anna", "1", &of_sub(("plan_id", "1003"))));
    assert!(!sim.signs("anna", "2", &of_sub(("appid", &*mini))));
    assert!(!sim.signs("ben", "1", &of_sub(("plan_id", "1003"))));
    assert!(sim.signs("anna", "2", &of_sub(("outerid", "gym"))));

    assert!(sim.signs("anna", "1", &[]));
    let contract = sim.contract("1", "1003").get("contract_id").to_owned();
    assert_eq!(sim.end(&contract), "SUCCESS");
    assert_ne!(sim.contract("1", "1003").get("contract_terminated_time"), "");
    assert!(sim.signs("anna", "1", &[]));
}

#[test]
fn a_test_value_as_the_displayed_account_signs_a_contract_without_funds() {
    let mut sim = with_reading("mild");
    for (id, account, state) in [("1", "400013_li", "PAY_FAIL"), ("2", "li", "SUCCESS")] {
        let terms = [("plan_id", "1001"), ("contract_display_account", account)];
        assert!(sim.signs(account, id, &terms));
        let contract = sim.contract(id, "1001").get("contract_id").to_owned();
        assert_eq!(sim.apply(account, &contract), "SUCCESS");
        assert_eq!(sim.ask("orderquery", account), state);
    }
}

#[test]
fn a_reminder_caps_its_charge_and_cannot_be_replaced_until_it_expires() {
    let mut sim = with_reading("mild");
    let remind = |sim: &mut Fixture, fen: i64| {
        let body = json!({
            "mchid": sim.merchant.mchid, "appid": sim.appid, "estimated_amount": {"amount": fen},
        });
        code(&sim.post("/v3/papay/contracts/400014/notify", body)).1.to_owned()
    };
    let results = [99, 99, 100].map(|fen| remind(&mut sim, fen));
    assert_eq!(results, ["", "RESOURCE_ALREADY_EXISTS", "INVALID_REQUEST"]);
    sim.advance(DAY * 2);
    assert_eq!(sim.apply("a", "400014"), "INVALID_REQUEST");
    sim.advance(DAY * 7);
    assert_eq!(remind(&mut sim, 100), "");
    sim.advance(DAY * 2);
    assert_eq!(sim.apply("b", "400014"), "SUCCESS");
}
