//! Errors that must not strand a renewal until its deadline, or block the next one.

use tests::caller::barcode;

use super::*;

impl World {
    fn explain(&self, id: &str) -> String {
        text(&self.deployment().admin(&["explain", "M000001", id]))
    }

    /// Has the provider execute a contract's waiting charge now.
    fn execute(&self, contract: &str) {
        let id = wait_for("the provider has it", || {
            let mut ledger = self.ledger().into_iter();
            let order = ledger.find(|it| it["order"]["papay"]["charges"] == contract)?;
            order["out_trade_no"].as_str().map(str::to_owned)
        });
        self.wallet.post(&format!("payer/pay/{id}"));
    }

    /// Sends one renewal after another until they wait for the merchant's account. Returns the
    /// states of those that were sent.
    fn renew_until_unavailable(&self, merchant: &str) -> Vec<Value> {
        let mut states = Vec::new();
        wait_until("renewals wait for the account", || {
            let path = format!("{merchant}/renewal-{}", states.len());
            let body = self.charge_body(&contract(FAILS_LATE, states.len()), AMOUNT);
            let response = self.caller.without_wait().put(&path, &body);
            if response["state"].is_string() {
                let has_response = |it: &Value| it["final"] == true || it["advice"].is_string();
                states.push(self.caller.without_wait().until(&path, has_response)["state"].take());
            }
            response["code"] == "CHANNEL_UNAVAILABLE"
                && response.to_string().contains("rejects the merchant's account")
        });
        states
    }
}

#[test]
fn a_renewal_is_repeated_until_it_is_accepted_and_a_rejected_repeat_proves_nothing() {
    let world = World::new(1, 1, "harsh");
    let (caller, [failed, lost]) =
        (world.caller.without_wait(), [0, 1].map(|it| contract(PAYS_LATE, it)));
    world.replan(DAY_MS, "--reject=charges:100%:throttle\n--v2=error-throttle");
    world.charge("failed", &failed);
    caller.until("failed", |it| {
        it["advice"].as_str().is_some_and(|it| it.starts_with("no acceptance"))
    });
    let story = world.explain("failed");
    assert!(story.contains("No acceptance"), "{story}");
    assert_eq!(world.booked(&failed), Booked::default());

    world.replan(DAY_MS, "--v2=rejects-repeats");
    put(&world.caller, "lost", &world.charge_body(&lost, RESPONSE_LOST));
    caller.until("failed", |it| it["state"] == "PROCESSING" && it["advice"].is_null());
    wait_until("the repeat is rejected", || world.explain("lost").contains("RULELIMIT"));
    for (path, contract) in [("failed", failed), ("lost", lost)] {
        world.execute(&contract);
        world.caller.ends(path, "PAID");
        assert_eq!(world.booked(&contract), Booked { is_waiting: false, charges: 1, refunds: 0 });
    }
    world.deployment().assert_audit("provider: charged ");
}

#[test]
fn a_rejected_account_stops_its_renewals_but_not_its_tills_or_other_merchants() {
    let mut world = World::new(1, 3, "harsh");
    world.deployment().connect(&world.wallet, "code").set("keys", "channels/wechat-v2.toml");
    world.deployment().route(["MICROPAY"], [4]);
    world.skip_to(world.deployment().now_ms() + MINUTE_MS);
    let unbound = format!("{}/1999999999", world.wallet.partner()[0]);
    retry_admin(&world.cluster, &["account", "M000002", "wechatpay", &unbound]);

    world.replan(DAY_MS, "--v2=declines-at-once\n--decline-code=NOAUTH");
    // An unsigned failure proves nothing, so those renewals still wait for their deadline.
    for (merchant, state) in [("M000001", "FAILED"), ("M000002", "PROCESSING")] {
        let mut states = world.renew_until_unavailable(merchant);
        states.dedup();
        assert_eq!(states, [state]);
    }
    let sale = barcode(&Provider::WeChat.barcode(1));
    put(&world.caller, "till", &with(world.charge_body("", AMOUNT), sale));
    world.caller.ends("till", "PAID");

    world.replan(DAY_MS, "--v2=declines-at-once");
    world.charge("M000003/poor", &contract(FAILS_LATE, 0));
    assert_eq!(world.caller.ends("M000003/poor", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
}

#[test]
fn a_renewal_that_stays_open_is_closed_after_its_deadline_and_frees_its_contract() {
    let (mut world, member) = (World::new(1, 1, "mild"), contract(PAYS_LATE, 0));
    world.replan(DAY_MS, "--v2=stalls");
    world.charge("stalled", &member);
    world.execute(&member);
    world.replan(DAY_MS, "");
    assert_eq!(world.payment("stalled")["state"], "PROCESSING");

    world.skip_to(world.deployment().now_ms() + DEADLINE_MS);
    world.caller.ends("stalled", "FAILED");
    world.replan(1_000, "");
    world.charge("next", &member);
    world.caller.ends("next", "PAID");
    assert_eq!(world.booked(&member), Booked { is_waiting: false, charges: 1, refunds: 0 });
    world.deployment().assert_audit("provider: charged ");
}

#[test]
fn a_failure_callback_without_a_code_starts_a_query() {
    let (mut world, member) = (World::new(1, 1, "mild"), contract(FAILS_LATE, 0));
    world.replan(DAY_MS, "--v2=bare-failures");
    world.charge("poor", &member);
    wait_until("the provider has it", || world.booked(&member).is_waiting);
    // By then the polls are an hour apart.
    world.skip_to(world.deployment().now_ms() + 2 * HOUR_MS);
    assert_eq!(world.payment("poor")["state"], "PROCESSING");
    world.execute(&member);
    assert_eq!(world.caller.ends("poor", "FAILED")["reason"], "CHANNEL_DECLINED");
}
