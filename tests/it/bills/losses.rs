//! Statements when bills differ, are lost or are deleted.

use std::fs;

use tests::cluster::Cluster;

use super::finance::{SELLER, reconcile_sample, sample_day};
use super::*;

#[test]
fn statements_survive_the_site_that_reconciled() {
    let mut cluster = Cluster::init(3, 2);
    cluster.start();
    let deployment = &cluster.deployment;
    fails(&reconcile_sample(deployment, 3), 1, "only_there");
    done(&deployment.run_as(3, "admin", &sample_day("--accept --note reviewed")));
    let export = "statement --from 2026-12-17 --to 2026-12-17";
    wait_until("the day is closed", || deployment.run_as(1, "viewer", export).status.success());
    let file = done(&deployment.run_as(1, "viewer", export));
    assert!(file.contains("\"CNY\",3,1,"), "{file}");
    let copy = deployment.file(&format!("data/site-2/bills/sums/alipay-{SELLER}/2026-12-17.jsonl"));
    wait_until("another site has the accepted day", || {
        fs::read_to_string(&copy).is_ok_and(|it| it.contains("\"gap\":null"))
    });

    cluster.kill(3);
    let deployment = &cluster.deployment;
    fs::remove_dir_all(deployment.file("data/site-3")).unwrap();
    wait_until("it is removed", || deployment.admin_line("member remove 3").status.success());
    for site in 1..=2 {
        wait_until("it exports", || deployment.run_as(site, "viewer", export).status.success());
        assert_eq!(done(&deployment.run_as(site, "viewer", export)), file);
    }
}

#[test]
fn a_month_shows_differences_and_closes_without_a_lost_bill() {
    let mut world = World::new();
    // M000001 takes 10.00 and 10.02 at WeChat Pay, and 10.04 at Alipay.
    for (provider, index) in [(WECHAT, 0), (WECHAT, 2), (ALIPAY, 4)] {
        world.pay(provider, index);
    }
    world.move_to(73 * HOUR_MS);
    let day = world.day;
    let run = |world: &World, options: &str| {
        world.deployment.run_as(
            1,
            "viewer",
            format!("statement --from {day} --to {day} {options}").trim_end(),
        )
    };
    let accept = |provider| done(&world.reconcile(provider, day, &["--accept", "--note", "T-1"]));
    world.inject_faults(WECHAT, "missing");
    fails(&world.reconcile(WECHAT, day, &[]), 1, ", merchant M000001\n");
    let finding = world.report(WECHAT, day, 1)["findings"][0].take();
    assert_eq!([&finding["finding"], &finding["mch"]], ["only_here", "M000001"]);
    accept(WECHAT);
    world.inject_faults(ALIPAY, "summary");
    fails(&world.reconcile(ALIPAY, day, &[]), 2, "add up to");
    fails(&run(&world, "--accepted-from-books"), 3, "is missing");
    accept(ALIPAY);
    fails(&run(&world, ""), 3, "use --accepted-from-books");

    let (file, lacking) = (done(&run(&world, "--accepted-from-books")), &finding["booked"]);
    let lines = Vec::from_iter(file.lines());
    let yuan = format!("10.{:02}", lacking.as_i64().unwrap() - 1_000);
    assert!(
        lines.len() == 3 && lines[0].ends_with("Net of fees,Net of refunds in books,Difference"),
        "{file}"
    );
    assert!(lines[1].ends_with(&format!(",20.02,{yuan}")), "{file}");
    assert!(
        lines[2].ends_with("\"Books (bill missing)\",\"CNY\",1,0,10.04,0.00,10.04,,,,,10.04,"),
        "{file}"
    );
    let own = tests::json_of(&run(&world, "--mch M000001 --accepted-from-books --json"));
    let total = own["total"].clone();
    assert_eq!([&total["books_net"], &total["difference"]], [&json!(2_002), lacking], "{own}");
    assert_eq!(own["from_books"][0]["paid"], 1_004, "{own}");
    let printed = done(&run(&world, "--mch M000001 --accepted-from-books"));
    assert!(printed.contains("bill missing\n") && printed.contains(" 30.06 "), "{printed}");

    // A bill that turns up replaces the books' row.
    world.inject_faults(ALIPAY, "");
    let stored = world.report(ALIPAY, day, 0)["file"].as_str().unwrap().to_owned();
    let file = done(&run(&world, "--accepted-from-books"));
    assert!(
        file.lines().count() == 3 && file.contains(",10.04,0.00\r\n") && !file.contains("missing"),
        "{file}"
    );

    world.deployment.set("books.keep_bills_days", 1);
    crate::retention::confirm_clock(&world.deployment);
    world.move_to(100 * 24 * HOUR_MS);
    wait_until("the bill is deleted", || !world.deployment.file(&stored).exists());
    // This moves the payment out of the day, for which Alipay then has no bill.
    world.wallets[ALIPAY].replan("--bill-skew=86400\n");
    fails(&world.reconcile(ALIPAY, day, &[]), 3, "no longer has this bill");
    assert_eq!(done(&run(&world, "")), file);
}
