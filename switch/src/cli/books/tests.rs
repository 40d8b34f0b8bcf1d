//! Tests of `payswitch books` and `payswitch receipt` on a directory, without a site.

use crate::cli::tests::{deployment, run};
use crate::cli::{Exit, Failure};
use books::{BookRecord, Books, ChainPosition, FileName, GrowingFile, Part, ReceiptKey};
use serde_json::{Value, json};
use std::fs;
use tempfile::TempDir;

/// 2026-12-17 15:59:59 UTC: the day ends in Beijing a second later.
const FIRST_MS: u64 = 1_797_523_199_000;

/// A deployment, and books of 1,200 payments of 12.50 CNY, one each millisecond.
struct Fixture {
    root: TempDir,
    config: String,
    books: Books,
    file: GrowingFile,
}

impl Fixture {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let config = deployment(&root.path().join("ps"));
        let section = super::source::own_books(config.as_ref()).unwrap().0;
        let day = books::Day::of(FIRST_MS);
        let mut file = GrowingFile::new(FileName { day, shard: 5, part: Part::Block(1) });
        (0..1_200).for_each(|n| file.push(record(n)));
        let books = Books::create(root.path().join("copy")).unwrap();
        let copy = Self { root, config, books, file };
        copy.seal(&crate::bookkeeper::read_key(&section.receipt_key).unwrap());
        copy
    }

    fn seal(&self, key: &ReceiptKey) {
        self.books.register_key(key).unwrap();
        self.books.seal(&self.file, ChainPosition { last_block: 1, value: [0; 32] }, key).unwrap();
    }

    /// Runs a command, in which `@` stands for the temporary directory.
    fn run(&self, command: &str) -> Result<String, Failure> {
        let command = command.replace('@', self.root.path().to_str().unwrap());
        run(&Vec::from_iter(command.split(' ').chain(["--config", &self.config])))
    }
}

fn record(n: u64) -> BookRecord {
    let tags = match n {
        0 => Value::Null,
        1 => json!({"store": "南京\u{1b}[2J\u{9b}\u{202e}"}),
        _ => json!({"store": "12"}),
    };
    let (amount, capture_ref) =
        if n == 2 { (100_000, Some("A1/636112000002")) } else { (1250, None) };
    let scene = if n == 3 { "RECURRING" } else { "APP" };
    serde_json::from_value(json!({
        "kind": "payment", "at": FIRST_MS + n, "created_at": FIRST_MS, "ordinal": 0,
        "transaction_id": format!("105{n:015}"), "mch_id": "M1", "out_trade_no": format!("order-{n}"),
        "state": "PAID", "reason": "NONE", "method": "WALLET", "scene": scene, "currency": "CNY",
        "amount": amount, "moved": 1250, "net": 1250, "channel": 1, "tags": tags,
        "capture_ref": capture_ref, "provider": "other",
    }))
    .unwrap()
}

#[test]
fn lists_follow_pages_and_totals_follow_the_local_day() {
    let copy = Fixture::new();
    let list = |more: &str| {
        let text = copy.run(&format!("books list --dir @/copy --day 2026-12-17 --json {more}"));
        serde_json::from_str::<books::Page>(&text.unwrap()).unwrap()
    };
    let first = list("--limit 1100");
    let rest = list(&format!("--limit 1100 --after {}", first.next.unwrap()));
    assert_eq!((rest.next, first.tags_missing, rest.tags_missing), (None, false, true));
    assert!([first.records, rest.records].concat().into_iter().eq((0..1_200).rev().map(record)));

    let totals = copy.run("books totals --dir @/copy --day 2026-12 --utc-offset +08:00").unwrap();
    let expected = "\
day         currency  payments  failed  closed  refunds     gross  refunded  net_of_refunds  returned
2026-12-17  CNY           1000       0       0        0  12500.00      0.00        12500.00      0.00
2026-12-18  CNY            200       0       0        0   2500.00      0.00         2500.00      0.00
all         CNY           1200       0       0        0  15000.00      0.00        15000.00      0.00
Days begin at 00:00 +08:00. Counted since 2026-12-01 00:00:00 +08:00.";
    assert!(totals.starts_with(expected), "{totals}");
    let named =
        copy.run("books totals --dir @/copy --day 2026-10 --utc-offset Europe/Berlin").unwrap();
    assert!(named.contains("Berlin. Counted since 2026-10-01 00:00:00 +02:00."), "{named}");
    let none = copy.run("books list --dir @/copy --number 4200").unwrap();
    assert!(none.starts_with("No records. The UTC days 2026-12-17 to 2026-12-17 were searched."));
}

#[test]
fn a_partial_capture_is_shown_found_and_exported() {
    let copy = Fixture::new();
    let books = |line: &str| copy.run(&format!("books {line} --dir @/copy --day 2026-12")).unwrap();
    for (filter, is_found) in [
        ("--amount-min 100000", true),
        ("--amount-max 1250", false),
        ("--moved-min 1250 --moved-max 1250", true),
        ("--moved-min 1251", false),
        ("--moved-max 1249", false),
        ("--ref A1/636112000002", true),
    ] {
        let list = books(&format!("list --out-trade-no order-2 {filter}"));
        assert_eq!(["1000.00", "12.50"].map(|it| list.contains(it)), [is_found; 2], "{list}");
    }
    assert!(books("export --format csv --out-trade-no order-2").contains(",A1/636112000002"));
}

#[test]
fn renewals_are_separated_by_their_scene() {
    let copy = Fixture::new();
    let books = |line: &str| copy.run(&format!("books {line} --dir @/copy --day 2026-12")).unwrap();
    let totals: Value = serde_json::from_str(&books("totals --by scene --json")).unwrap();
    let count = |it: &Value| json!([it["group"], it["paid_count"]]);
    let counts: Value = totals["groups"].as_array().unwrap().iter().map(count).collect();
    assert_eq!(counts, json!([["APP", 1_199], ["RECURRING", 1]]));
    let export = books("export --format csv --scene recurring");
    assert!(export.lines().count() == 2 && export.contains(",order-3,"), "{export}");
}

#[test]
fn control_characters_in_merchant_text_are_escaped() {
    let copy = Fixture::new();
    let receipt = copy.run("receipt make M1 order-1 --dir @/copy").unwrap();
    fs::write(copy.root.path().join("receipt"), receipt).unwrap();
    for command in [
        "books list --dir @/copy --out-trade-no order-1",
        "books totals --dir @/copy --day 2026-12-17 --by tag.store",
        "receipt verify @/receipt --keys @/copy/receipt-keys.json",
    ] {
        for command in [command, &format!("{command} --json")] {
            let text = copy.run(command).unwrap();
            assert!(text.contains(r"南京\u001b[2J\u009b\u202e"), "{text}");
        }
    }
}

#[test]
fn a_rejection_names_the_option_and_the_cause() {
    let copy = Fixture::new();
    for (command, message) in [
        ("list --dir @/copy --from 17.12.2026", "--from: \"17.12.2026\": write the year first"),
        ("totals --dir @/copy --amount-min 1.5", "--amount-min: \"1.5\": expected a whole number"),
        ("list --dir @/copy --tag a=1 --tag a=2", "--tag a: appears more than once"),
        ("list --dir @/copy --state open", "--state: files contain only final records"),
        ("export --dir @/copy --out @/x.parquet --excel", "--excel: requires the format csv"),
        ("export --dir @/copy --out @/x.xlsx", "--out: workbooks are not"),
        ("totals --dir @/copy/lines", "no books: "),
    ] {
        let failure = copy.run(&format!("books {command}")).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage, "{command}");
        assert!(failure.message.starts_with(message), "{}", failure.message);
    }
}

#[test]
fn a_missing_file_fails_every_command_and_leaves_an_earlier_export_as_it_was() {
    let copy = Fixture::new();
    let export = "books export --dir @/copy --day 2026-12-17 --out @/day.csv";
    let exported = || fs::read_to_string(copy.root.path().join("day.csv")).unwrap().lines().count();
    copy.run(export).unwrap();
    let verified =
        "1 file with 1200 lines verified; 0 growing files without a seal yet; 0 problems.\n";
    assert_eq!((exported(), &*copy.run("books verify @/copy").unwrap()), (1_201, verified));

    fs::remove_file(copy.books.path(copy.file.name())).unwrap();
    for command in
        [export, "books totals --dir @/copy --day 2026-12", "receipt make M1 a --dir @/copy"]
    {
        let failure = copy.run(command).unwrap_err();
        assert_eq!(failure.exit, Exit::Environment);
        assert!(failure.message.contains("s005-000000000001.parquet is missing"), "{command}");
    }
    assert_eq!(copy.run("books verify @/copy").unwrap_err().exit, Exit::Failed);
    assert_eq!((exported(), fs::read_dir(&copy.root).unwrap().count()), (1_201, 3));
}

#[test]
fn a_receipt_needs_a_trusted_seal_and_a_changed_one_is_rejected() {
    let copy = Fixture::new();
    let write = |name: &str, text: &str| fs::write(copy.root.path().join(name), text).unwrap();
    write("keys", &copy.run("receipt keys --dir @/copy").unwrap());
    let make = |order_id: &str| copy.run(&format!("receipt make M1 {order_id} --dir @/copy"));
    let (receipt, other) = (make("order-2").unwrap(), make("order-3").unwrap());
    write("receipt", &receipt);
    let shown = copy.run("receipt verify @/receipt --keys @/keys").unwrap();
    assert!(shown.contains("out_trade_no    order-2\n") && shown.contains("12.50 CNY"), "{shown}");
    assert_eq!(make("order-2 r-1").unwrap_err().exit, Exit::Failed);

    let (signed, signature) =
        (other.rsplit_once('.').unwrap().0, receipt.rsplit('.').next().unwrap());
    write("receipt", &format!("{signed}.{signature}"));
    let failure = copy.run("receipt verify @/receipt --keys @/keys").unwrap_err();
    assert_eq!(failure.exit, Exit::Failed);
    assert!(failure.message.ends_with("the signature does not match the content"));

    copy.seal(&ReceiptKey::from_seed([9; 32]));
    assert!(make("order-2").unwrap_err().message.ends_with("is not in the key set"));
    assert_eq!(copy.run("books verify @/copy --keys @/keys").unwrap_err().exit, Exit::Failed);
    assert_eq!(make("order-2 --keys @/copy/receipt-keys.json").unwrap(), receipt);
}
