//! Tests profit sharing, including the real provider's pitfalls.

use super::*;

const ORDERS: &str = "/v3/profitsharing/orders";
const STORE: &str = "1900000110";

impl Fixture {
    fn frozen(&mut self) -> Value {
        let mut body = self.barcode_body("P1", 100);
        body["settle_info"] = json!({"profit_sharing": true});
        self.post("/v3/pay/transactions/codepay", body).1["transaction_id"].take()
    }

    fn share(&mut self, paid: &Value, id: &str, account: &str, amount: i64) -> (u16, Value) {
        let body = json!({
            "appid": self.appid, "transaction_id": paid, "out_order_no": id,
            "unfreeze_unsplit": false,
            "receivers": [{"type": "MERCHANT_ID", "account": account, "amount": amount, "description": "d"}],
        });
        self.post(ORDERS, body)
    }

    fn unfreeze(&mut self, paid: &Value, id: &str) -> (u16, Value) {
        let body = json!({"transaction_id": paid, "out_order_no": id, "description": "d"});
        self.post(&format!("{ORDERS}/unfreeze"), body)
    }
}

#[test]
fn a_share_needs_frozen_money_a_minute_and_a_registered_receiver() {
    let mut sim = Fixture::new("--refund-closed 100%");
    let (paid, plain) = (sim.frozen(), sim.scan("P2", 100).1["transaction_id"].take());
    assert_eq!(code(&sim.share(&paid, "S1", STORE, 30)), (400, "INVALID_REQUEST"));
    sim.advance(60 * SECOND);
    assert_eq!(code(&sim.share(&plain, "S1", STORE, 30)), (400, "INVALID_REQUEST"));
    assert_eq!(code(&sim.share(&paid, "S1", "7", 30)), (400, "PARAM_ERROR"));
    assert_eq!(code(&sim.share(&paid, "S1", STORE, 31)), (403, "RULE_LIMIT"));
    assert_eq!(code(&sim.share(&paid, "S1", STORE, 100)), (403, "NOT_ENOUGH"));
    let query = format!("{ORDERS}/S1?transaction_id={}", paid.as_str().unwrap());
    assert_eq!(code(&sim.get(&query)), (404, "RESOURCE_NOT_EXISTS"));
    assert_eq!(sim.share(&paid, "S1", STORE, 30).1["receivers"][0]["result"], "PENDING");
    assert_eq!(code(&sim.share(&paid, "S2", STORE, 1)), (429, "FREQUENCY_LIMITED"));
    sim.advance(SECOND);
    let (_, order) = sim.get(&query);
    assert_eq!([&order["state"], &order["receivers"][0]["result"]], ["FINISHED", "CLOSED"]);
}

#[test]
fn a_refund_above_the_frozen_rest_needs_a_finish_under_its_own_id() {
    let mut sim = Fixture::new("");
    let paid = sim.frozen();
    sim.advance(60 * SECOND);
    sim.share(&paid, "S1", STORE, 30);
    sim.advance(SECOND);
    sim.provider = open(sim.ledger_dir.path(), "").unwrap();
    assert_eq!(sim.unfreeze(&paid, "S1").1["receivers"][0]["result"], "SUCCESS");
    assert_eq!(code(&sim.refund("P1", "R1", 71)), (403, "NOT_ENOUGH"));
    assert_eq!(sim.unfreeze(&paid, "F1").1["receivers"][0]["amount"], 69);
    assert_eq!(code(&sim.unfreeze(&paid, "F2")), (403, "NOT_ENOUGH"));
    assert_eq!(sim.refund("P1", "R1", 71).0, 200);
}
