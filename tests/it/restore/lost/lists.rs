//! Imports of the *lists* of what providers have charged and refunded since a restored backup.
//!
//! Operators can *finish* a channel, which ends its restore, only when the lists *cover* each of
//! its accounts from the backup to the restore. `restore bills` makes such lists from the wallets'
//! bills. A *seller* is an Alipay account that trades through a partner's application.

use super::*;

const DAY_MIN: u64 = 24 * 60;
const SELLERS: [&str; 2] = ["2088000000000001", "2088000000000002"];
const CARD_ACCOUNT: &str = "000445566778899/00000001/5732";

impl World {
    #[track_caller]
    fn assert_fails(&self, line: &str, code: i32, parts: &[&str]) {
        let output = self.run(&format!("admin restore {line}"));
        let printed = text(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        assert!(parts.iter().all(|it| printed.contains(it)), "{line} lacks {parts:?}: {printed}");
    }

    /// Restarts the site this many minutes after noon, and waits for its books.
    fn move_to(&mut self, minute: u64) {
        self.start_at(minute);
        wait_until("the books are current", || {
            let books = &self.deployment.status().unwrap()["books"];
            books["state"] == "current"
                && books["as_of"].as_u64() >= Some(self.noon_ms + minute * MINUTE_MS)
        });
    }
}

#[test]
fn unionpay_is_finished_only_with_the_bills_of_a_former_account_and_of_the_last_offer() {
    let mut world = World::with(&[UNIONPAY], |it| _ = it.set("engine.expire_max_h", 24));
    let [former, current] = [0, 1].map(|at| world.wallet(UNIONPAY).account(at));
    assert_eq!(world.pay("old", Some(UNIONPAY)), "PAID");
    world.admin(&format!("account * unionpay {current}"));
    done(&world.run("backup backups"));
    let requests =
        |world: &World| [world.pay("code", Some(UNIONPAY)), world.refund("old/refunds/r")];
    assert_eq!(requests(&world), ["PAID", "SUCCESS"]);
    world.restore();
    world.move_to(21);
    world.admin("restore resume");

    let day = Day::local(world.noon_ms, BEIJING_MIN);
    world
        .run(&format!("reconcile --service unionpay --account {current} --day {day} --lost a.csv"));
    world.admin("restore import 3 a.csv");
    world.assert_fails("finish 3", 1, &[&format!("for account {former}:")]);
    // Both accounts' bills cover the restore now, but a lost offer can still be paid.
    let sums = "charges: 1 (10.00 CNY), refunds: 1 (3.00 CNY)";
    world.assert_fails("bills", 3, &[sums, "lost offers can be paid until"]);
    assert!(text(&world.run("admin status")).contains("restore bills"));
    assert_eq!(world.without_retries(|| world.refund("old/refunds/unlisted")), UNAVAILABLE);

    world.move_to(3 * DAY_MIN);
    let printed = text(&world.run("admin restore bills"));
    for part in ["finished: UnionPay\nchannel 1 still needs", "+08:00: no bill"] {
        assert!(printed.contains(part), "{printed}");
    }
    assert_eq!(requests(&world), ["MANUAL", "SUCCESS"]);
    assert_eq!(world.ledger_totals(UNIONPAY), [2_000, 300]);
}

#[test]
fn a_missing_bill_covers_no_day_on_which_the_books_have_payments() {
    let mut world = World::new(&[UNIONPAY]);
    assert_eq!(world.pay("old", Some(UNIONPAY)), "PAID");
    done(&world.run("backup backups"));
    world.restore();
    world.admin("restore resume");
    // The payment moves to a much later bill, which leaves none for its own day.
    world.wallets[0].replan("--bill-skew=864000");
    world.move_to(4 * DAY_MIN);
    world.assert_fails("bills --offer-minutes 0", 3, &["no bill, but the books have records"]);
}

fn add_sellers(deployment: &Deployment) {
    let keys = deployment.settings("channels/alipay.toml");
    keys.set("accounts[0].service_provider", true);
    let app = keys.text("accounts[0].app_id");
    for seller in SELLERS {
        let entry = deployment.settings("alipay.toml").push("sellers");
        entry.set("provider", &*app).set("seller_id", seller);
        entry.set("tokens", [format!("202612BB{seller}")]).set("codes", [format!("code{seller}")]);
    }
}

#[test]
fn the_bills_of_sellers_that_the_books_do_not_know_are_imported() {
    let mut world = World::with(&[ALIPAY], add_sellers);
    let [app, other] = [0, 1].map(|at| world.wallet(ALIPAY).account(at));
    let seller = |at: usize| format!("{app}/{0} --app-auth-code code{0}", SELLERS[at]);
    world.admin(&format!("account M000001 alipay {}", seller(1)));
    done(&world.run("backup backups"));
    assert_eq!(world.pay("lost", Some(ALIPAY)), "PAID");
    world.restore();
    world.move_to(21);
    world.admin("restore resume");

    // The other Alipay application is idle. Its missing bill could still be late, so `skip`
    // declares that it had no transactions.
    let skip = |account: &str| {
        world.deployment.write("idle.csv", "kind,id,amount,currency,account,from,to\n");
        world.add_period("idle.csv", "alipay", account);
        (2..=3)
            .for_each(|channel| drop(world.admin(&format!("restore import {channel} idle.csv"))));
    };
    world.assert_fails("bills --offer-minutes 0", 3, &["charges: 1 (10.00 CNY)", &other]);
    world.assert_fails("finish 3", 1, &[&format!("for account {other}:")]);
    skip(&other);
    // Operators remember a lost merchant only now.
    world.admin(&format!("merchant create tea --account alipay={}", seller(0)));
    let late = format!("{app}/{}", SELLERS[0]);
    world.assert_fails("finish 3", 1, &[&format!("for account {late}:")]);
    skip(&late);
    assert!(world.admin("restore bills --offer-minutes 0").contains("finished: Alipay"));
    assert_eq!(world.outcome("POST", "lost/close", ""), "ORDER_PAID");
}

/// One seller has a payment in the backup and a lost one. The other is idle.
fn restored_sellers() -> World {
    let mut world = World::with(&[ALIPAY], add_sellers);
    let app = world.wallet(ALIPAY).account(0);
    let [busy, idle] = SELLERS.map(|it| format!("{app}/{it} --app-auth-code code{it}"));
    world.admin(&format!("account M000001 alipay {busy}"));
    world.admin(&format!("merchant create tea --account alipay={idle}"));
    assert_eq!(world.pay("old", Some(ALIPAY)), "PAID");
    done(&world.run("backup backups"));
    assert_eq!(world.pay("lost", Some(ALIPAY)), "PAID");
    world.restore();
    world.admin("restore resume");
    world.move_to(4 * DAY_MIN);
    world
}

#[test]
fn a_sellers_bill_covers_all_channels_and_makes_no_idle_day_due() {
    let world = restored_sellers();
    let (app, day) = (world.wallet(ALIPAY).account(0), Day::local(world.noon_ms, BEIJING_MIN));
    for account in [app, format!("{} --channel 3", SELLERS[0])] {
        world.run(&format!("reconcile --service alipay --day {day} --account {account}"));
    }
    let printed = text(&world.run("admin restore bills --offer-minutes 0"));
    assert!(printed.contains("charges: 1 (") && printed.contains("finished: Alipay"), "{printed}");
    let timer = text(&world.run("reconcile --service alipay"));
    assert!(!timer.contains("no channel can download"), "{timer}");
}

#[test]
fn a_sellers_missing_bill_covers_no_day_on_which_the_books_have_its_payments() {
    let world = restored_sellers();
    world.wallets[0].replan("--bill-skew=864000");
    world.assert_fails("bills --offer-minutes 0", 3, &["no bill, but the books have records"]);
    world.assert_fails("finish 3", 1, &[SELLERS[0]]);
}

/// A site whose channel 2 takes cards at any terminal.
fn card_world() -> World {
    let deployment = Deployment::init(1);
    deployment.share_clock();
    let (config, listen) = (deployment.path("cards.toml"), deployment.local(40));
    let channel = ["channel", "--config", &config];
    let made = done(
        &deployment.loadgen(&[&channel[..], &["--init=iso8583", "--listen", &listen]].concat()),
    );
    deployment.add(&made[made.find("[[channels]]").unwrap()..]);
    deployment.set("channels[1].terminals", ["*"]);
    deployment.settings("cards.toml").set("terminals", ["000445566778899/00000001", "0007/0008"]);
    let host = deployment.loadgen_ready("cards.out", &channel);
    deployment.without_channel();
    let tomorrow_ms = Day::local(now_ms(), BEIJING_MIN).plus(1).local_start_ms(BEIJING_MIN);
    let (caller, noon_ms) = (Caller::new(&deployment), tomorrow_ms + 12 * 60 * MINUTE_MS);
    let (wallets, retries) = (Vec::new(), Cell::new(true));
    let mut world =
        World { site: None, wallets, _native: host, caller, deployment, noon_ms, retries };
    world.start_at(0);
    world
}

fn purchase(world: &World, order: &str, amount: i64) -> String {
    let body = json!({
        "amount": amount, "currency": "CNY", "method": "CARD", "scene": "WEB",
        "payer_token": "tok_1", "time_expire": world.noon_ms + 600 * MINUTE_MS,
    });
    world.outcome("PUT", order, &body.to_string())
}

#[test]
fn a_card_row_with_a_typo_is_rejected_or_makes_the_retry_manual() {
    let mut world = card_world();
    let requests =
        |world: &World| [world.refund("000123/refunds/r"), purchase(world, "000456", 3_400)];
    world.admin("account M000001 iso8583 0007/0008/5732");
    world.admin(&format!("account M000001 iso8583 {CARD_ACCOUNT}"));
    assert_eq!(purchase(&world, "000123", 9_000), "PAID");
    world.move_to(1);
    done(&world.run("backup backups"));
    assert_eq!(requests(&world), ["SUCCESS", "PAID"]);
    world.restore();
    world.move_to(21);
    world.admin("restore resume");

    let write = |rows: &str| {
        let list = format!("kind,id,amount,currency,account,mch,out_trade_no,from,to\n{rows}");
        world.deployment.write("cards.csv", &list.replace(';', ",,\n"));
        world.add_period("cards.csv", "channel 2", "");
    };
    // The typos follow more than a batch of valid rows.
    let valid = String::from_iter((0..1_100).map(|id| format!("charge,{id},1,CNY,0004,,;")));
    for (row, why) in [
        ("refund,636412000001,300,CNY,445566778899,,", "account: no terminal"),
        ("charge,636412000002,3400,CNY,445566778899,,", "account: no terminal"),
        ("refund,636412000001,300,CNY,,000445566778899,000123", "mch: no such merchant"),
        ("refund,636412000001,300,CNY,,M000001,123", "out_trade_no: neither the log nor the list"),
        ("charge,636412000002,3400,RMB,,,", "currency: expected"),
        ("charge,6.36412E+11,3400,CNY,,,", "a spreadsheet has rounded"),
    ] {
        write(&format!("{valid}{row};"));
        world.assert_fails("import 2 cards.csv", 1, &[&format!("line 1102: {why}")]);
    }
    assert_eq!(world.deployment.status().unwrap()["restore"]["lost"], 0);

    // The import accepts a refund at a replaced account. It also accepts that the refund's lost
    // charge is in another batch of the import.
    let known = "refund,a,7,CNY,0007/0008/5732,M000001,other;charge,-,9,CNY,,M000001,other;";
    let typos =
        "refund,636412000001,3,CNY,,M000001,000123;charge,636412000002,3400,CNY,,M000001,456;";
    write(&format!("{known}{valid}{typos}"));
    let imported = text(&world.run("admin restore import 2 cards.csv"));
    assert!(imported.contains("charges: 1102 (45.09 CNY), refunds: 2 (0.10 CNY)"), "{imported}");
    crate::restore::finish(&world.deployment, 2, |line| drop(world.admin(line)));
    // The lost log may have used any trace number of its period, so the channel waits for the next.
    world.start_at(130);
    assert_eq!(requests(&world), ["MANUAL", "MANUAL"]);
    assert_eq!(purchase(&world, "new", 3_500), "PAID");
}
