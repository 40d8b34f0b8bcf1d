//! Tables of decisions against a site's admin server.

use super::*;
use crate::admin::api::InDoubt;
use crate::admin::testing::{Site, site};
use clap::Parser;

#[derive(Parser)]
struct Decide {
    #[command(flatten)]
    args: DecideArgs,
}

/// Sends a table with these rows as `operator`.
fn send(site: &Site, operator: &str, lines: &str, options: &[&str]) -> Result<String, Failure> {
    let path = site.dir.path().join("decisions.csv");
    std::fs::write(&path, format!("merchant,out_trade_no,decision,amount\n{lines}\n")).unwrap();
    let arguments = ["decide", "--note", "t", "--file", path.to_str().unwrap()];
    let Decide { args } = Decide::try_parse_from([&arguments[..], options].concat()).unwrap();
    let mut out = Vec::new();
    run(&mut Screen { out: &mut out, json: false }, &site.with_certificate(operator), args)?;
    Ok(String::from_utf8(out).unwrap())
}

/// Sends a table that must be rejected, and returns the message.
fn rejection(site: &Site, operator: &str, lines: &str) -> String {
    let failure = send(site, operator, lines, &[]).expect_err(lines);
    assert_eq!(failure.exit, Exit::Failed, "{}", failure.message);
    failure.message
}

/// The order IDs of the payments with an open proposal.
fn proposed(site: &Site) -> Vec<String> {
    let list: Vec<InDoubt> = site.operator().get("/v1/in-doubt").unwrap();
    list.into_iter().filter(|item| item.proposed.is_some()).map(|item| item.out_trade_no).collect()
}

#[test]
fn no_row_counts_if_a_site_rejects_one() {
    let site = site();
    for operator in ["admin", "admin-2"] {
        let why = rejection(&site, operator, "M1,1,moved,\nM1,404,moved,");
        assert!(why.contains("M1 404: no such payment"), "{why}");
        assert_eq!((proposed(&site).len(), site.commands()), (0, 0));
    }
}

#[test]
fn no_row_counts_if_one_contradicts_the_other_operator() {
    let site = site();
    let table = "M1,1,moved,\nM1,2,moved,";
    send(&site, "admin", table, &[]).unwrap();
    let why = rejection(&site, "admin-2", "M1,1,moved,\nM1,2,give-back,");
    assert!(why.contains("M1 2: admin proposed --moved"), "{why}");
    assert_eq!((proposed(&site).len(), site.commands()), (2, 0));
    assert_eq!(send(&site, "admin-2", table, &[]).unwrap(), "M1 1: done so\nM1 2: done so\n");
}

#[test]
fn an_amount_that_contradicts_the_channel_needs_the_override_of_each_operator() {
    let (site, table) = (site(), "M1,1,moved,\nM1,0,moved,1200");
    for (operator, before, decided) in [("admin", 0, 0), ("admin-2", 2, 2)] {
        let why = rejection(&site, operator, table);
        for part in ["M1 0: ", "12.00 CNY", "1200.00 CNY", "--override-amounts"] {
            assert!(why.contains(part), "{part}: {why}");
        }
        assert_eq!((proposed(&site).len(), site.commands()), (before, 0));
        send(&site, operator, table, &["--override-amounts"]).unwrap();
        assert_eq!(site.commands(), decided);
    }
    send(&site, "admin", "M1,0,give-back,120000", &[]).expect("the channel's own amount");
}

/// The payment is for 50.00 CNY, and is not among the oldest that a site lists.
#[test]
fn without_a_reported_amount_only_the_orders_is_accepted() {
    let site = site();
    let why = rejection(&site, "admin", "M1,young,moved,50");
    assert!(why.contains("0.50 CNY") && why.contains("50.00 CNY"), "{why}");
    let why = rejection(&site, "admin", "M1,young,moved,500000");
    assert!(why.contains("5000.00 CNY") && why.contains("is for 50.00 CNY"), "{why}");
    assert!(rejection(&site, "admin", "M1,young,moved,500").contains("--override-amounts"));
    send(&site, "admin", "M1,young,moved,5000", &[]).unwrap();
}

#[test]
fn an_amount_on_the_command_line_needs_the_override_unless_it_is_known() {
    let site = site();
    let decide = |more: &[&str]| {
        let arguments =
            [&["decide", "M1", "0", "--moved", "--note", "t", "--amount"], more].concat();
        let Decide { args } = Decide::try_parse_from(arguments).unwrap();
        run(&mut Screen { out: &mut Vec::new(), json: false }, &site.operator(), args).is_ok()
    };
    assert!(!decide(&["1200"]) && !decide(&["12000000"]) && proposed(&site).is_empty());
    assert!(!decide(&["12000"]) && !decide(&["110000"]));
    assert!(decide(&["120000"]) && decide(&["1200", "--override-amounts"]));
    assert_eq!(proposed(&site), ["0"]);
}
