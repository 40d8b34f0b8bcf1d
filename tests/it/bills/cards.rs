//! A card channel's CSV bills in a currency without decimals, up to the month's file.

use super::*;
use crate::browser::Browser;

/// Returns the RRN that was sent.
fn purchase(deployment: &Deployment, mch: &str, order: &str, state: &str) -> String {
    let (caller, path) = (Caller::new(deployment), format!("{mch}/{order}"));
    let fields = json!({
        "currency": "JPY", "method": "CARD", "scene": "WEB", "payer_token": "tok_1",
        "time_expire": deployment.now_ms() + 10 * MINUTE_MS,
    });
    caller.pay(&path, fields);
    caller.ends(&path, state);
    let story = done(&deployment.admin(&["explain", mch, order]));
    story.split_once("RRN ").unwrap().1[..12].to_owned()
}

/// Only the first merchant's account has bills.
fn start_acquirer(deployment: &Deployment, from: Day) -> Process {
    let [config, plan] = ["cards.toml", "cards.plan"].map(|it| deployment.path(it));
    let listen = format!("--listen=127.0.0.1:{}", deployment.port_base() + 40);
    let printed =
        done(&deployment.loadgen(&["channel", "--config", &config, "--init=iso8583", &listen]));
    deployment
        .add(&printed[printed.find("[[channels]]").unwrap()..].replace("CNY = 156", "JPY = 392"));
    let site = deployment.all_sites();
    site.set("channels[1].fence_on_cancel", true);
    site.set("channels[1].reply_timeout_ms", 10_000);
    let bill = site.push("bills");
    bill.set("name", "cards").set("channels", [2]).set("account", "SHOP2/T2/5411");
    bill.set("currencies", ["JPY"]).set("from", from.to_string()).set("clearing_days", 0);
    std::fs::write(&plan, "").unwrap();
    deployment.loadgen_ready("cards.out", &["channel", "--config", &config, "--plan", &plan])
}

/// A past day, whose `bill.csv` lacks a reversal. Returns the site and the acquirer too.
fn day_with_a_missing_reversal() -> (Deployment, Day, [Process; 2]) {
    let (deployment, day) = (Deployment::init(2), Day::local(now_ms(), BEIJING_MIN).plus(2));
    deployment.share_clock();
    let host = start_acquirer(&deployment, day);
    let noon = day.local_start_ms(BEIJING_MIN) + 12 * HOUR_MS;
    deployment.set_time(noon);
    let site = deployment.serve_providers();
    done(&deployment.admin_line("account M000001 iso8583 SHOP2/T2/5411"));
    done(&deployment.admin_line("account M000002 iso8583 SHOP2/T2/5732"));
    let paid = purchase(&deployment, "M000001", "a", "PAID");
    purchase(&deployment, "M000002", "b", "PAID");
    host.replan(&deployment.file("cards.plan"), "--host-partial=100%");
    let failed = purchase(&deployment, "M000001", "c", "FAILED");
    assert!(site.stop().success());
    deployment.set_time(noon + 48 * HOUR_MS);
    let site = deployment.serve();
    deployment.wait_booked(1, noon + 48 * HOUR_MS);
    let rows = format!("charge,{paid},1250,JPY,8,{day}\ncharge,{failed},625,JPY,4,{day}\n");
    deployment.write("bill.csv", &format!("kind,reference,amount,currency,fee,time\n{rows}"));
    (deployment, day, [site, host])
}

#[test]
fn a_missing_reversal_holds_up_the_month_until_it_is_accepted() {
    let (deployment, day, _processes) = day_with_a_missing_reversal();
    let expect = |line: &str, code: i32, parts: &[&str]| {
        let args = Vec::from_iter(line.split(' '));
        let output = deployment.configured(1, args[0], &args[1..]);
        let printed = text(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        assert!(parts.iter().all(|it| printed.contains(it)), "{line}: {printed}");
        printed
    };
    let month = format!("statement --from {} --to {day}", day.plus(-1));
    let reconcile = format!("reconcile --service csv --account cardsJPY --day {day}");
    let accept = format!("{reconcile} --accept --note t");
    expect(&month, 3, &["csv cardsJPY is missing"]);
    expect(&format!("{month} --mch M000001"), 3, &["csv cardsJPY is missing"]);
    expect(&format!("{month} --mch M000002"), 0, &[]);
    expect(&reconcile.replace("JPY", ""), 2, &["valid names: ", "cardsJPY"]);
    expect(&reconcile, 3, &["--bill FILE"]);
    expect(&accept, 0, &[]);
    expect(&format!("{month} --accepted-from-books"), 3, &["only the header"]);

    let file = deployment.path("bill.csv");
    let finding = "a charge of 625 JPY. The books have a payment that is FAILED";
    expect(&format!("{reconcile} --bill {file}"), 1, &[finding, "1 difference."]);
    wait_until("the alarm names the bill", || {
        text(&deployment.admin(&["status"])).contains(&format!("csv cardsJPY {day}"))
    });
    expect(&month, 1, &["has differences"]);
    expect(&accept, 0, &[]);
    let sums = [",1,0,1250,0,1250,0,8,,1242,1250,0", ",1,0,1250,0,1250,,,,,1250,", ",1,0,625,"];
    assert_eq!(expect(&month, 0, &sums).matches("\r\n").count(), 4);
    expect(&format!("{month} --mch M000001"), 0, &["in JPY", " 1242 "]);
}

#[test]
fn the_month_takes_the_hours_before_the_first_bill_from_the_books() {
    let (deployment, day, [site, _host]) = day_with_a_missing_reversal();
    assert!(site.stop().success());
    // The sales of noon in Beijing precede this provider's first day.
    deployment.all_sites().set("bills[0].time_zone", "America/Los_Angeles");
    let _site = deployment.serve();
    deployment.wait_booked(1, day.plus(2).local_start_ms(BEIJING_MIN));
    deployment.write("bill.csv", "kind,reference,amount,currency,fee,time\n");
    done(
        &deployment.run(&format!(
            "reconcile --service csv --account cardsJPY --day {day} --bill bill.csv"
        )),
    );
    let month = done(&deployment.run(&format!("statement --from {day} --to {day}")));
    assert_eq!(month.matches(",1,0,1250,0,1250,,,,,1250,").count(), 2, "{month}");
}

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_console_shows_a_csv_bill_in_its_own_currency() {
    let (deployment, day, _processes) = day_with_a_missing_reversal();
    let reconcile = |day: Day, file: &str| {
        deployment
            .run(&format!("reconcile --service csv --account cardsJPY --day {day} --bill {file}"))
    };
    tests::assert_fails(&reconcile(day, "bill.csv"), 1, "1 difference.");
    // The month's page runs up to yesterday.
    deployment.write("empty.csv", "kind,reference,amount,currency,fee,time\n");
    done(&reconcile(day.plus(1), "empty.csv"));

    let mut page = Browser::open(tests::browser(), &deployment.file(""), "about:blank");
    page.log_in(&deployment.login_link("admin"));
    page.visit(&format!("bills?day={day}"));
    page.shows("tbody", "CSV cardsJPY Differs 1 difference");
    page.value("document.querySelector('tbody a').click()");
    for part in ["JPY Gross", "bill 1,875 2 payments", "books 1,250 1 payment", "Fees 12 JPY"] {
        page.shows("[aria-label=Totals]", part);
    }
    page.shows("[aria-label=Findings]", "Billed: 625 JPY");
    page.click("Download the bill");
    let saved = deployment.file(&format!("csv_cardsJPY_{day}.txt"));
    wait_until("the download", || {
        std::fs::read_to_string(&saved).is_ok_and(|it| it == deployment.read("bill.csv"))
    });
    page.click("Reconcile again");
    page.shows("main", "Reconciliation has finished.");
    page.click("Accept");
    page.fill("note", "t");
    page.confirm("Accept", "Accepted");

    let statement = format!("statement?mch=M000001&from={day}&to={day}");
    page.visit(&statement);
    page.click("Save as CSV");
    let saved = deployment.file(&format!("statement_M000001_{day}_{day}.csv"));
    let row = format!("{day},\"M000001\",\"CSV cardsJPY\",JPY,1,1250,0,0,");
    wait_until("the statement's file", || {
        std::fs::read_to_string(&saved).is_ok_and(|it| it.contains(&row) && it.contains(",8,1242,"))
    });
    let month = format!("month?month={}", &day.to_string()[..7]);
    for (view, gross, net) in [(statement, "1,250", "1,242"), (month, "1,875", "1,863")] {
        page.visit(&view);
        page.shows(".sums", &format!("Gross (JPY) {gross} "));
        page.shows(".sums", &format!("Net of fees (JPY) {net} "));
        let shown = page.text("main");
        assert!(!shown.contains("CNY") && !shown.contains("No reconciled bill"), "{shown}");
    }
    page.shows("main", "is reconciled or accepted.");
    page.shows("[aria-label='Channels without bills']", "1,250 JPY");
    assert_eq!(page.errors, Vec::<String>::new());
}
