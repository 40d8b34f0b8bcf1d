//! A day's work in the console, on one cluster.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::{done, wait_until};

use super::desk::{Desk, IN_DOUBT, MARKUP, ORDER, REFUND, story_of};
use crate::browser::Tab;
use crate::cluster::{connect, one_of_each_shard, paid, wait_for_balanced_leaders};
use crate::run;

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn support_finance_and_two_operators_do_their_work_in_the_console() {
    let mut desk = Desk::with_a_refunded_payment();
    without_a_session_no_payment_is_shown(&mut desk);
    let first = a_login_code_works_once(&mut desk);
    a_payment_is_found_by_each_of_its_ids(&mut desk);
    takings_and_a_receipt_are_saved(&mut desk);
    a_rate_is_raised_for_an_hour(&mut desk);
    a_drained_channel_is_skipped(&mut desk);
    a_drain_under_load_fails_no_request(&mut desk);
    desk.leave_a_payment_in_doubt();
    every_page_fits_a_phone_and_works_by_keyboard(&mut desk);
    a_manual_refund_is_to_be_decided_before_it_is_paid(&mut desk);
    a_viewer_has_no_controls(&mut desk);
    two_operators_decide_and_one_alone_cannot(&mut desk, &first);
    an_expired_session_shows_the_login_command(&mut desk);
    assert_eq!(desk.page.errors, Vec::<String>::new());
}

fn without_a_session_no_payment_is_shown(desk: &mut Desk) {
    desk.page.shows("h1", "Payments are operational.");
    assert!(!desk.page.text("main").contains("CNY"));
    for view in ["payments", "totals", &story_of(ORDER), &format!("search?q={ORDER}")] {
        desk.visit(view);
        desk.page.shows("h1", "Log in");
        let shown = desk.page.text("main");
        assert!(shown.contains("payswitch admin console") && !shown.contains("CNY"), "{shown}");
    }
}

/// Returns the tab of the first operator, which stays active.
fn a_login_code_works_once(desk: &mut Desk) -> Tab {
    let link = desk.login_link("admin");
    let first = desk.page.open_tab(&link);
    desk.page.shows(".who", "admin until ");
    assert_eq!(desk.page.value("location.hash"), "#/");

    desk.page.open_tab(&link);
    desk.page.shows("main", "This login link does not work.");
    desk.page.shows(".who", "Log in");
    desk.expect_rejection("/v1/session", 401);
    // A link that is pasted keeps the view that a colleague sent.
    desk.visit(&story_of(ORDER));
    desk.page.fill("link", &desk.login_link("admin"));
    desk.page.press("Enter");
    desk.page.shows("h1", "1,234.50 CNY Partly refunded");
    desk.page.switch_to(&first);
    first
}

fn a_payment_is_found_by_each_of_its_ids(desk: &mut Desk) {
    // The provider's IDs are found once they are in the books.
    desk.page.shows("[aria-label=\"Today's totals\"]", "CNY");
    wait_until("the refund is in the books", || {
        desk.visit("payments");
        desk.page.text("main").contains(REFUND)
    });
    desk.page.shows("tbody", MARKUP);
    desk.has_no_markup();

    let story = done(&desk.cluster.deployment.admin(&["--json", "explain", "M000001", ORDER]));
    let story: Value = serde_json::from_str(&story).unwrap();
    let (charge, refund) = (&story["attempts"][0], &story["refunds"][0]);
    let ids = [
        &story["out_trade_no"],
        &story["transaction_id"],
        &charge["charge_no"],
        &charge["channel_ref"],
        &refund["out_refund_no"],
        &refund["refund_no"],
        &refund["channel_ref"],
    ];
    for id in ids.map(|id| id.as_str().unwrap()) {
        desk.visit("changes");
        desk.page.press("/");
        desk.page.write(id);
        desk.page.press("Enter");
        desk.page.shows("h1", "1,234.50 CNY Partly refunded");
        desk.page.shows("main .notice", id);
        desk.page.shows("[aria-label=Details]", ORDER);
    }
    desk.page.shows("[aria-label=Tags]", MARKUP);
    desk.page.shows("[aria-label=Refunds]", MARKUP);
    desk.has_no_markup();
    desk.visit("search?q=nobody-1");
    desk.page.shows(".empty", "nobody-1");
}

fn takings_and_a_receipt_are_saved(desk: &mut Desk) {
    desk.visit(&story_of(ORDER));
    desk.page.click("Receipt");
    desk.page.shows(".sheet", "Payment receipt 1,234.50 CNY Partly refunded");
    desk.page.shows(".sheet", "Refunded 2.50 CNY");
    desk.page.click("Save signed file");
    assert_eq!(desk.saved("receipt_").trim().split('.').count(), 3, "a compact JWS");

    desk.visit("payments?mch=M000001");
    desk.page.click("Save as CSV");
    let list = desk.saved("payments_M000001_");
    assert!(list.starts_with('\u{feff}'), "spreadsheets need the mark: {list}");
    assert_eq!(list.lines().filter(|line| line.contains(ORDER)).count(), 2, "{list}");
    assert!(list.lines().next().unwrap().ends_with(",\"Scene\""), "{list}");

    desk.visit("totals?mch=M000001&scene=RECURRING");
    desk.page.shows(".empty", "No payment that finished");
    desk.visit("totals?mch=M000001&by=scene");
    desk.page.shows("thead", "Scene");
    desk.visit("totals?mch=M000001");
    desk.page.click("Tag “till”");
    desk.page.shows("tbody", "=1+1");
    desk.page.shows("tfoot", "Total 1 0 0 1 1,234.50 2.50 1,232.00");
    desk.page.click("Save as CSV");
    let totals = desk.saved("totals_M000001_");
    let defused = ",\"'=1+1;'=2\",CNY,1,0,0,1,0.00,1234.50,2.50,1232.00\r\n";
    assert!(totals.ends_with(defused), "{totals}");
}

fn a_rate_is_raised_for_an_hour(desk: &mut Desk) {
    desk.visit("merchant?mch=M000002");
    desk.page.click("Change: Payments per minute");
    desk.page.fill("value", "7654321");
    desk.page.choose("span", "3600000");
    desk.outlast_polling();
    desk.page.click("Review");
    desk.page.shows("dialog", "to 7,654,321 immediately. After 1 hour");
    let before_ms = now_ms();
    desk.page.click("Change the limit");
    desk.page.click("Close");
    desk.page.shows("[aria-label=Limits]", "Payments per minute 7,654,321 until ");
    let ends_ms = || {
        let shown = desk.cluster.admin(1, &["--json", "merchant", "show", "M000002"]);
        serde_json::from_str::<Value>(&shown).unwrap()["later"][0]["from_ms"].as_u64()
    };
    wait_until("the asked site has the change", || ends_ms().is_some());
    let began_ms = ends_ms().unwrap() - 3_600_000;
    // A site's time may differ a little from the machine's.
    assert!((before_ms - 5_000..now_ms() + 5_000).contains(&began_ms), "{began_ms}");

    desk.visit("merchants");
    desk.page.fill("part", "M00");
    desk.outlast_polling();
    assert_eq!(desk.page.value("document.activeElement.value"), "M00");
}

fn a_drained_channel_is_skipped(desk: &mut Desk) {
    let config = desk.cluster.deployment.config();
    let name = config["channels"][0]["name"].as_str().unwrap();
    desk.visit("routes");
    desk.page.fill("mch", "M000001");
    desk.page.choose("method", "WALLET");
    desk.page.click("Preview route");
    desk.page.shows("#way", &format!("it would go to {name}."));
    for (verb, effect, route) in [
        ("Drain", "no channel is left", "rejected with CHANNEL_UNAVAILABLE"),
        ("Undrain", "new payments again", "it would go to "),
    ] {
        desk.page.click(&format!("{verb} {name}"));
        desk.page.shows("dialog", effect);
        desk.page.click(&format!("{verb} {name}"));
        desk.page.click("Close");
        desk.page.shows("#way", route);
    }
    desk.page.click(&format!("Drain {name}"));
    let later = "Math.round(Date.now() / 6e4 + 2880) * 6e4";
    desk.page.until(&format!("!!(document.querySelector('[name=until]').valueAsNumber = {later})"));
    desk.page.click(&format!("Drain {name}"));
    desk.page.click("Close");
    desk.page.shows("#way", "rejected with CHANNEL_UNAVAILABLE");
    for button in ["Cancel maintenance", "Cancel maintenance", "Close"] {
        desk.page.click(button);
    }
    desk.page.shows("#way", "it would go to ");
    desk.visit("");
    desk.page.shows(".events", &format!("undrained channel {name}"));
}

fn a_drain_under_load_fails_no_request(desk: &mut Desk) {
    /// Ends the load when the browser's part ends, also by a panic.
    struct StopOnDrop<'a>(&'a AtomicBool);
    impl Drop for StopOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    wait_for_balanced_leaders(&desk.cluster, 1);
    desk.visit("sites");
    let Desk { cluster, page, .. } = desk;
    let (cluster, merchants) = (&*cluster, one_of_each_shard(cluster));
    let (is_over, rounds) = (AtomicBool::new(false), AtomicUsize::new(0));
    let load = async {
        let client = connect(cluster).await;
        while !is_over.load(Ordering::Relaxed) {
            let order_id = format!("load-{}", rounds.load(Ordering::Relaxed));
            for merchant in &merchants {
                paid(&client, merchant, &order_id).await;
            }
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    };
    let one_more_round = || {
        let next = rounds.load(Ordering::Relaxed) + 2;
        wait_until("every shard has paid again", || rounds.load(Ordering::Relaxed) >= next);
    };
    std::thread::scope(|scope| {
        let _ends = StopOnDrop(&is_over);
        scope.spawn(|| run(load));
        one_more_round();
        page.click("Drain site 2");
        page.shows("dialog", "What will happen Site 2 will hand ");
        page.click("Drain site 2");
        page.shows("dialog", "Site 2 handed ");
        page.click("Close");
        page.shows("[aria-label='Site 2']", "Drained Shards led 0");
        page.shows(".leaders", "Site 2 None");
        one_more_round();
        page.click("Undrain site 2");
        page.shows("dialog", "What will happen");
        page.click("Undrain site 2");
        page.click("Close");
        wait_for_balanced_leaders(cluster, 1);
        one_more_round();
    });
}

fn every_page_fits_a_phone_and_works_by_keyboard(desk: &mut Desk) {
    let (story, in_doubt) = (story_of(ORDER), story_of(IN_DOUBT));
    let views = [
        ("", "Today's totals"),
        ("payments?mch=M000001&tag=till&tag_value=%3D1%2B1%3B%3D2", ORDER),
        (&story, "Timeline"),
        (&in_doubt, "Go to the decision"),
        ("search?q=M000001", "View payments"),
        ("totals", "Totals in CNY"),
        ("totals?by=tag.store", MARKUP),
        ("merchants?part=M00000", "M000009"),
        ("merchant?mch=M000002", "Limits"),
        ("routes?mch=M000001&method=WALLET&scene=APP&amount=1&currency=CNY", "it would go to"),
        ("sites", "Shards by leader"),
        ("changes?mch=M000002", "Changed the limits"),
        ("runbook", "Site away"),
        ("decide", IN_DOUBT),
    ];
    desk.page.resize(390);
    for (view, text) in views {
        desk.visit(view);
        desk.page.shows("main", text);
        desk.fits_and_names_its_controls(view);
        assert_eq!(desk.missed_by_tab(), json!([]), "{view}");
    }
    desk.page.click("Decide");
    desk.page.click("The money moved");
    desk.fits_and_names_its_controls("the decision");
    desk.page.click("Cancel");
    desk.page.resize(1280);
}

fn a_viewer_has_no_controls(desk: &mut Desk) {
    const CHANGES: [&str; 9] = [
        "New ", "Refund", "Rename", "Set URL", "Decide", "Change:", "Suspend", "Drain ", "Undrain ",
    ];
    desk.log_in("viewer");
    desk.page.shows(".who", "read only");
    for (view, text) in [
        ("decide", IN_DOUBT),
        ("merchant?mch=M000002", "Payments per minute"),
        (story_of(ORDER).as_str(), "Timeline"),
        ("routes", "Traffic"),
        ("sites", "Shards by leader"),
    ] {
        desk.visit(view);
        desk.page.shows("main", text);
        let mut buttons = desk.page.controls();
        buttons.retain(|(_, name)| CHANGES.iter().any(|change| name.starts_with(change)));
        assert_eq!(buttons, [], "{view}");
    }
}

fn a_manual_refund_is_to_be_decided_before_it_is_paid(desk: &mut Desk) {
    // Shows the payment in doubt as a refund.
    const AS_REFUND: &str = "window.real_fetch = fetch; window.fetch = async (path, options) => {
        const response = await real_fetch(path, options);
        if (!/in-doubt|story/.test(path)) return response;
        const body = await response.json();
        for (const it of body.items ?? body.waits ?? []) it.out_refund_no = 'r-1';
        return Response.json(body);
    }";
    desk.page.value(AS_REFUND);
    for view in ["decide", &story_of(IN_DOUBT)] {
        desk.visit(view);
        desk.page.shows("main", "Before you pay it by hand");
    }
    desk.page.value("window.fetch = real_fetch");
}

fn two_operators_decide_and_one_alone_cannot(desk: &mut Desk, first: &Tab) {
    let state = |desk: &Desk| desk.caller.send("GET", IN_DOUBT, "").json()["state"].take();
    desk.page.switch_to(first);
    desk.visit("decide");
    for button in ["中文", "判定", "已扣款"] {
        desk.page.click(button);
    }
    desk.page.fill("note", "OPS-1");
    desk.page.click("下一步");
    desk.page.shows("dialog .told", "订单将变为“已支付”，金额为 ");
    desk.page.click("取消");
    desk.page.click("English");
    desk.page.shows("main", "To decide");
    desk.decide("Decide", "The money moved", "OPS-1", "Nothing is decided yet.");
    desk.log_in("admin");
    desk.decide("Change my choice", "The money moved", MARKUP, "Nothing is decided yet.");
    assert_eq!(state(desk), "MANUAL");

    desk.log_in("admin-2");
    desk.visit("decide");
    desk.page.shows("main", "admin has chosen.");
    let shown = desk.page.text("main");
    assert!(!shown.contains("The money moved") && !shown.contains(MARKUP), "{shown}");
    desk.decide("Decide", "The money moved, and is to be reversed", "OPS-2", "chose otherwise");
    desk.expect_rejection("/v1/decide", 409);
    desk.page.shows("main", &format!("admin chose “The money moved”, with the note “{MARKUP}”"));
    desk.has_no_markup();
    assert_eq!(state(desk), "MANUAL");

    desk.decide("Decide", "The money moved", "OPS-3", "Decided: the payment becomes PAID");
    desk.page.shows("main", "Nothing needs a decision");
    assert_eq!(state(desk), "PAID");
    wait_until("the decision has ended the alarm", || {
        let alarms = |site| desk.cluster.status(site)["alarms"].to_string();
        desk.cluster.sites().all(|site| !alarms(site).contains("Integrity"))
    });
    wait_until("the decision is among the changes", || {
        desk.visit("changes");
        desk.page.text("main").contains(IN_DOUBT)
    });
    desk.page.shows("tbody", &format!("admin and admin-2 Decided payment {IN_DOUBT} of M000001"));
    desk.page.shows("tbody", &format!("{MARKUP} OPS-3"));
    desk.has_no_markup();
}

fn an_expired_session_shows_the_login_command(desk: &mut Desk) {
    desk.page.value("(now => { Date.now = () => now() + 9 * 3600_000; })(Date.now)");
    desk.page.shows("main", "Your session has ended.");
    desk.page.shows("main", "payswitch admin console");
    assert!(!desk.page.text("main").contains(IN_DOUBT));
    assert_eq!(desk.page.value("sessionStorage.length"), 0);
}
