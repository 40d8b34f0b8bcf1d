//! The work of finance staff: reconciling, accepting, and closing a month.

use std::fs;

use tests::cluster::Cluster;

use super::*;

const NAME: &str = "=茶,\"1\"";
const NOTE: &str = "工单-7";
pub(super) const SELLER: &str = "20880000000000010156";
const SAMPLE: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../switch/channel/src/bill/samples/made-alipay.zip");

pub(super) fn sample_day(options: &str) -> String {
    format!("reconcile --service alipay --account {SELLER} --day 2026-12-17 {options}")
}

pub(super) fn reconcile_sample(deployment: &Deployment, site: u8) -> Output {
    let run = || deployment.run_as(site, "viewer", &sample_day(&format!("--bill {SAMPLE}")));
    let mut output = None;
    wait_until("the books are ready", || output.insert(run()).status.code() != Some(3));
    output.unwrap()
}

fn changes_have_the_acceptance(deployment: &Deployment, site: u8) {
    let folder = deployment.file(&format!("data/site-{site}/books/changes"));
    wait_until("the changes have the acceptance", || {
        let mut files = fs::read_dir(&folder).into_iter().flatten();
        files.any(|it| fs::read_to_string(it.unwrap().path()).unwrap().contains(NOTE))
    });
}

#[test]
fn an_acceptance_survives_a_restore() {
    accept_and_restore(|_| {});
}

mod long {
    use super::*;

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_channel_counts_from_the_books_on_days_when_no_bill_covers_it() {
        let mut world = World::new();
        let _channel = world.deployment.channel(&[]);
        let order = json!({
            "amount": 777, "currency": "CNY", "method": "CARD", "scene": "WEB", "payer_token": "tok_1",
            "time_expire": world.deployment.now_ms() + 10 * MINUTE_MS,
        });
        wait_until("it is paid", || world.caller.put("M000001/native", &order)["state"] == "PAID");
        world.move_to(107 * HOUR_MS);
        let day = world.day.to_string();
        let run = |more: &[&str]| {
            world.run("statement", &[&["--from", &day, "--to", &day], more].concat())
        };
        done(&world.reconcile(0, world.day.plus(2), &["--channel", "1"]));
        assert!(done(&run(&[])).ends_with("\"Books\",\"CNY\",1,0,7.77,0.00,7.77,,,,,7.77,\r\n"));
        fails(&world.reconcile(0, world.day, &["--channel", "1"]), 1, "only_here");
        done(&world.reconcile(0, world.day.plus(2), &["--channel", "9"]));
        fails(&run(&["--json"]), 3, "\"unbilled\":[]");
    }

    /// The replicated settings have limited room for operators' acceptances of bill differences.
    /// Fifty more with long notes push out the first, which must still hold after a restore.
    #[test]
    #[ignore = "slow: .ci/run long"]
    fn an_acceptance_that_the_settings_have_dropped_survives_a_restore() {
        accept_and_restore(|deployment| {
            let (day, note) = ("2026-12-18", "\"".repeat(1_000));
            for account in (0..50).map(|it| format!("{it}")) {
                let results = json!({ "service": "alipay", "account": account, "expected": [day], "days": {} });
                let path = format!("data/site-1/bills/results/alipay-{account}.json");
                fs::write(deployment.file(&path), results.to_string()).unwrap();
                let bill = format!("--service alipay --account {account} --day {day}");
                done(&deployment.run_as(
                    1,
                    "admin",
                    &format!("reconcile {bill} --accept --note {note}"),
                ));
            }
        });
    }
}

/// The timer's key is `certs/bills.key`, the viewer's key that scheduled reconciliations use.
#[test]
fn a_viewer_accepts_nothing_and_a_site_without_a_staff_key_reconciles_with_the_timers_key() {
    let deployment = Deployment::init(2);
    let _site = deployment.serve();
    fails(&reconcile_sample(&deployment, 1), 1, "only_there");
    let run = |who, options| deployment.run_as(1, who, &sample_day(options));
    fails(&run("viewer", "--accept --note reviewed"), 2, "wrong_role");
    fs::remove_file(deployment.file("certs/admin.key")).unwrap();
    fails(&run("admin-2", "--site 1"), 2, "bills.viewer.payswitch");
    for kind in ["pem", "key"] {
        let [from, to] =
            ["viewer", "bills"].map(|it| deployment.file(&format!("certs/{it}.{kind}")));
        fs::copy(from, to).unwrap();
    }
    fails(&run("admin-2", "--site 1"), 1, "Not accepted.");
}

fn accept_and_restore(meanwhile: fn(&Deployment)) {
    let (deployment, _channel, site) = Deployment::serving(2);
    fails(&reconcile_sample(&deployment, 1), 1, "only_there");
    done(&deployment.run_as(1, "admin-2", &sample_day(&format!("--accept --note {NOTE}"))));
    meanwhile(&deployment);
    let export = || deployment.run_as(1, "viewer", "statement --from 2026-12-17 --to 2026-12-17");
    let (file, bundle) =
        (done(&export()), deployment.file("data/site-1/books/statements/2026-12-17.json"));
    wait_until("the accepted day is packed", || {
        fs::read_to_string(&bundle).is_ok_and(|it| !it.contains("differs"))
    });
    done(&deployment.run("backup backups"));
    site.kill();
    deployment.restore_in_place();
    let _site = deployment.serve();
    wait_until("the statement is restored", || text(&export()) == file);
    assert!(file.contains("\"CNY\",3,1,"), "{file}");
    let report = done(&reconcile_sample(&deployment, 1));
    assert!(report.contains(&format!("Accepted by admin-2: {NOTE}")), "{report}");
}

#[test]
fn an_acceptance_applies_at_every_site_and_a_bill_counts_once() {
    let mut cluster = Cluster::init(3, 40);
    cluster.start();
    let deployment = &cluster.deployment;
    (2..=3).for_each(|site| fails(&reconcile_sample(deployment, site), 1, "only_there"));
    let accept = |site: u8, who: &str| {
        deployment.run_as(site, who, &sample_day(&format!("--site {site} --accept --note {NOTE}")))
    };
    done(&accept(2, "admin-2"));
    cluster.sites().for_each(|site| changes_have_the_acceptance(deployment, site));
    fails(&accept(3, "viewer"), 2, "wrong_role");
    // Site 3 has the latest run, and only its watcher can have copied the acceptance.
    let export = "statement --from 2026-12-17 --to 2026-12-17";
    wait_until("the day is closed", || deployment.run_as(1, "viewer", export).status.success());
    fails(&accept(3, "admin"), 2, "admin-2 has already accepted");
    assert!(done(&reconcile_sample(deployment, 1)).contains("Accepted by admin-2"));
    let file = done(&deployment.run_as(2, "viewer", export));
    assert!(file.lines().count() == 2 && file.contains("\"CNY\",3,1,"), "{file}");

    cluster.kill(3);
    fails(&cluster.deployment.run_as(1, "viewer", export), 3, "site 3 did not respond");
}

#[test]
fn finance_closes_the_month_in_which_the_cluster_began() {
    let mut world = World::new();
    (0..2).for_each(|provider| world.trade(provider));
    done(&world.run("admin", &["merchant", "rename", "M000001", NAME]));
    // By then, the bill of the idle second day can no longer arrive.
    world.move_to(73 * HOUR_MS);
    let period = format!("--from {} --to {}", world.day.plus(-20), world.day);
    let line = format!("--mch M000001 {period} --json");
    let early = world.run("statement", &Vec::from_iter(line.split(' ')));
    let early: Value = serde_json::from_slice(&early.stdout).unwrap();
    assert_eq!(early["gaps"].as_array().unwrap().len(), 2, "only the first day's bills");

    done(&world.run("admin", &["staff", "set", "admin-2", "--role", "finance"]));
    let finance = |line: &str| world.deployment.run_as(1, "admin-2", line);
    let reconcile = |provider: usize, more: &str| {
        let (kind, account, day) = (world.kind(provider), &world.accounts[provider], world.day);
        finance(&format!(
            "reconcile --site 1 --service {kind} --account {account} --day {day}{more}"
        ))
    };
    let export =
        || finance(&format!("statement {period} --out {}", world.deployment.path("month.csv")));
    fails(&finance("admin level raise"), 1, "wrong_role");
    fails(&export(), 3, "is missing");
    world.inject_faults(0, "hash");
    fails(&reconcile(0, ""), 3, "SHA-1");
    world.inject_faults(0, "fee,foreign");
    let details: Value = serde_json::from_slice(&reconcile(0, " --json").stdout).unwrap();
    let example = details["report"]["findings"][0]["examples"][0].as_str().unwrap();
    assert!(done(&finance(&format!("admin explain {example}"))).contains("wechatpay-"));
    done(&reconcile(1, ""));
    fails(&export(), 1, "has differences");
    assert!(!world.deployment.file("month.csv").exists());
    done(&reconcile(0, " --accept --note credited"));
    done(&export());
    the_file_adds_up_to_the_bills(&world);
    a_day_under_two_names_counts_once(&world);
}

fn the_file_adds_up_to_the_bills(world: &World) {
    let file = world.deployment.read("month.csv");
    assert!(file.starts_with("\u{feff}First day,") && file.ends_with("\r\n"));
    let row = format!(r#""M000001","'=茶,""1""","Alipay","'{}","Bill""#, world.accounts[1]);
    assert!(file.contains(&row) && file.lines().count() == 6, "{file}");
    assert_eq!(file.matches("Bill with accepted differences").count(), 3, "{file}");
    let bills = [0, 1].map(|provider| world.report(provider, world.day, 0)["bill"].take());
    for (key, from_end) in [("paid", 8), ("refunded", 7), ("fees", 4)] {
        let cells = file.lines().skip(1).map(|line| line.rsplit(',').nth(from_end).unwrap());
        let sum: i64 = cells.map(|it| it.replace('.', "").parse::<i64>().unwrap()).sum();
        assert_eq!(sum, bills.iter().map(|it| it[key].as_i64().unwrap()).sum::<i64>(), "{key}");
    }
}

/// The application's first day is reconciled again under a seller's name, and its second is not.
fn a_day_under_two_names_counts_once(world: &World) {
    let sums = world.deployment.file("data/site-1/bills/sums");
    let [old, new] =
        [world.accounts[1].as_str(), SELLER].map(|it| sums.join(format!("alipay-{it}")));
    let [first, second] = [0, 1].map(|later| world.day.plus(later).to_string());
    (0..2).for_each(|provider| world.inject_faults(provider, ""));
    (0..2).for_each(|provider| drop(world.report(provider, world.day.plus(1), 0)));
    let total = || {
        let text = done(&world.run("statement", &["--from", &first, "--to", &second, "--json"]));
        serde_json::from_str::<Value>(&text).unwrap()["total"].take()
    };
    let before = total();
    fs::create_dir(&new).unwrap();
    for name in ["holder.json".to_owned(), format!("{first}.jsonl")] {
        fs::copy(old.join(&name), new.join(&name)).unwrap();
    }
    assert_eq!(total(), before);
}
