//! Tests signing without paying.

use super::*;

/// Returns a mini program's offer, with this text in place of `A1` after it was signed.
fn offer(sim: &Fixture, code: &str) -> String {
    let content = json!({
        "product_code": "GENERAL_WITHHOLDING", "personal_product_code": "CYCLE_PAY_AUTH_P",
        "sign_scene": "INDUSTRY|MOBILE", "external_agreement_no": "A1", "effect_time": 300,
        "access_params": {"channel": "ALIPAYAPP"},
        "period_rule_params": {
            "period_type": "DAY", "period": 7, "execute_time": "2026-01-01", "single_amount": "10",
        },
    });
    let (mut form, mut outer) = (sim.form("", &content), Form::default());
    form.set("method", "alipay.user.agreement.page.sign");
    outer.set("q", sim.signed(form).replace("%22A1%22", &format!("%22{code}%22")));
    json!({"signStr": outer.encode().strip_prefix("q=")}).to_string()
}

fn act(sim: &mut Fixture, action: &str, offer: &str) -> u16 {
    sim.send("POST", &format!("/payer/{action}"), offer).unwrap().status
}

#[test]
fn a_valid_offer_is_signed_once_and_moves_no_money() {
    let mut sim = Fixture::new("--no-standalone-signing");
    let [valid, altered] = ["A1", "A2"].map(|code| offer(&sim, code));
    assert_eq!(act(&mut sim, "sign", &valid), 409);
    sim.plan("");
    let steps = [("sign", &altered), ("open", &valid), ("sign", &valid), ("sign", &valid)];
    assert_eq!(steps.map(|(action, offer)| act(&mut sim, action, offer)), [409, 200, 204, 409]);
    let [(_, signed)] = &take_callbacks(&mut sim.provider, sim.now)[..] else { panic!() };
    assert!(signed.content.contains("notify_type=dut_user_sign"), "{}", signed.content);
    let read = ledger::read(sim.ledger_dir.path(), Alipay::NAME, |_| panic!("money has moved"));
    assert!(read.unwrap());
    sim.provider = open(sim.ledger_dir.path(), "");
    assert_eq!(act(&mut sim, "sign", &valid), 409);
}

#[test]
fn an_offer_expires() {
    let mut sim = Fixture::new("");
    let offer = offer(&sim, "A1");
    sim.advance(301_000);
    assert_eq!(act(&mut sim, "sign", &offer), 409);
}
