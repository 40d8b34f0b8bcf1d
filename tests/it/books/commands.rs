//! `payswitch books` and `payswitch receipt` ask a running site.

use std::fs;

use serde_json::{Value, json};
use tests::{Deployment, done, text};

use super::keeping::{booked, paid, refunded};

#[test]
fn a_site_and_its_directory_give_the_same_answers() {
    let (deployment, _channel, switch) = Deployment::serving(2);
    paid(&deployment, "first", 1250);
    paid(&deployment, "second", 200);
    refunded(&deployment, "first", 30);
    booked(&deployment, 1);
    // `@` stands for the deployment's directory.
    let root = deployment.file("");
    let run = |command: &str| {
        let command = format!("{command} --config {}", deployment.site_file(1).display());
        deployment
            .payswitch(&Vec::from_iter(command.replace('@', root.to_str().unwrap()).split(' ')))
    };
    let json = |command: &str| serde_json::from_str::<Value>(&done(&run(command))).unwrap();
    let answers = |source: &str| {
        let filter = format!("--tag store=门7 --utc-offset -03:30{source}");
        [
            json(&format!("books list --json {filter}"))["lines"].take(),
            json(&format!("books totals --json --by tag.store {filter}"))["groups"].take(),
            json!(done(&run(&format!("books export --excel {filter}")))),
            json!(done(&run(&format!("receipt make M000001 first r-1{source}")))),
            json(&format!("receipt keys{source}")),
        ]
    };

    let of_site = answers(" --cert @/certs/viewer.pem --key @/certs/viewer.key");
    let [lines, groups, csv, receipt, keys] = &of_site;
    let nets =
        |of: &Value| Vec::from_iter(of.as_array().unwrap().iter().map(|it| it["net"].as_i64()));
    assert_eq!(nets(lines), [Some(-30), Some(200), Some(1250)]);
    assert_eq!(nets(groups).into_iter().sum::<Option<i64>>(), Some(1420));
    assert_eq!(csv.as_str().unwrap().lines().count(), 4);
    fs::write(deployment.file("receipt"), receipt.as_str().unwrap()).unwrap();
    fs::write(deployment.file("keys"), keys.to_string()).unwrap();
    assert_eq!(json("receipt verify @/receipt --keys @/keys --json")["net"], -30);

    let refused = run("books totals --amount-max 12.50");
    assert_eq!(refused.status.code(), Some(2));
    assert!(text(&refused).contains("--amount-max: \"12.50\": expected"), "{}", text(&refused));
    assert_eq!(run("receipt make M000001 third").status.code(), Some(1));

    assert!(switch.stop().success());
    assert!(done(&run("books verify")).ends_with("0 problems.\n"));
    assert_eq!(run("books list").status.code(), Some(3));
    // A receipt needs a seal, which a file gets only when it is full or its day is over.
    let books = books::Books::open(deployment.file("data/site-1/books")).unwrap();
    let key = fs::read_to_string(deployment.file("receipt.key")).unwrap();
    let key = books::ReceiptKey::from_pem(&key).unwrap();
    for file in books.days().unwrap().into_iter().flat_map(|day| books.files(day).unwrap()) {
        let chain = books::Chain { last_block: 0, value: [0; 32] };
        books.seal(&books.read(file.name).unwrap(), chain, &key).unwrap();
    }
    assert_eq!(answers(" --dir @/data/site-1/books"), of_site);
}
