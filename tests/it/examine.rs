//! `loadgen examine` against the example provider, and against variants that have one fault each.

use std::process::Command;

use serde_json::json;
use tests::example::{Example, TOKEN};
use tests::gateway::now_ms;
use tests::{Deployment, binaries, text};

const ORDERS: [&str; 4] = ["--product", "order", "--payer", "curl -s --noproxy '*' -X POST \"$1\""];

/// The exit code and the output.
fn loadgen_examine(args: &[&str]) -> (i32, String) {
    let output = Command::new(binaries().join("loadgen")).arg("examine").args(args).output();
    let output = output.unwrap();
    (output.status.code().unwrap(), text(&output))
}

fn examine(example: &Example, options: &[&str]) -> (i32, String) {
    let (url, token) = (example.url(), example.token_file());
    let output = loadgen_examine(&[&[&url, "--token", token.to_str().unwrap()], options].concat());
    assert!(!output.1.contains(TOKEN), "{}", output.1);
    output
}

/// The promises that have this verdict.
fn promises<'a>(output: &'a str, verdict: &str) -> Vec<&'a str> {
    let lines = output.lines().filter_map(|line| line.strip_prefix(verdict));
    lines.filter_map(|line| line.trim().split(':').next()).collect()
}

/// Asserts that a variant of the example breaks exactly these promises. Returns the output.
fn breaks(change: (&str, &str), options: &[&str], broken: &[&str]) -> String {
    let (code, output) = examine(&Example::start(&[change]), options);
    assert_eq!((code, &*promises(&output, "BROKEN")), (1, broken), "{output}");
    output
}

#[test]
#[ignore = "needs Python and curl: .ci/run tests"]
fn the_example_keeps_every_promise_that_can_be_seen() {
    let example = Example::start(&[]);
    // Of 13 promises that can be seen, two concern only orders, and three need a paid charge.
    for (options, kept) in
        [(&[][..], 11), (&ORDERS, 13), (&ORDERS[..2], 10), (&["--irreversible"], 9)]
    {
        let (code, output) = examine(&example, options);
        let counts = (promises(&output, "passed").len(), promises(&output, "untested").len());
        assert_eq!((code, counts), (0, (kept, 18 - kept)), "{output}");
        assert!(output.contains("test charges needs a refund"), "{output}");
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_example_keeps_its_promises_after_a_crash() {
    let mut example = Example::start(&[]);
    let charge = json!({
        "product": "charge", "amount": 5, "currency": "CNY", "sent_at": now_ms(),
        "time_expire": now_ms() + 600_000,
    });
    let (charge, refund) = (charge.to_string(), r#"{"amount": 3, "currency": "CNY"}"#);
    let paid = example.call("PUT", "/charges/P1", &charge);
    let refunded = example.call("PUT", "/charges/P1/refunds/R1", refund);
    assert_eq!([&paid["status"], &refunded["status"]], ["SUCCESS"; 2]);
    example.call("POST", "/charges/P2/reverse", "");
    example.restart();
    assert_eq!(example.call("PUT", "/charges/P1", &charge), paid);
    assert_eq!(example.call("PUT", "/charges/P1/refunds/R1", refund), refunded);
    assert_eq!(example.call("PUT", "/charges/P1/refunds/R2", refund)["status"], "DECLINED");
    assert_eq!(example.call("PUT", "/charges/P2", &charge)["status"], "REVERSED");
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_charge_after_its_reversal_is_named() {
    let forgets = (
        "entry = load(no) or {\"status\": \"REVERSED\"}",
        "if not (entry := load(no)): return {\"status\": \"REVERSED\"}",
    );
    let output = breaks(forgets, &[], &["a reversed ID is never charged"]);
    assert!(output.contains("charged after its reversal, is SUCCESS"), "{output}");
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_stale_charge_that_is_accepted_is_named() {
    let promise = "no charge starts later than a minute after sent_at";
    let output = breaks(("now > asked[\"sent_at\"] + 60_000 or ", ""), &[], &[promise]);
    assert!(output.contains("with a sent_at of 75 s ago, is SUCCESS"), "{output}");
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_repeat_with_another_reference_is_named() {
    let again = (
        "overtaken.\n        return known",
        "\n        return save(no, known | {\"channel_ref\": secrets.token_hex(8)})",
    );
    let output = breaks(again, &[], &["a charge ID moves money once"]);
    assert!(output.contains("have a different channel_ref"), "{output}");
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn each_promise_about_captures_is_kept_and_can_be_found_broken() {
    let late = "a reversed or expired charge declines its capture";
    let variants: [(_, &[&str]); 4] = [
        (
            ("if known := load(f\"{no} capture\"):", "if known := None:"),
            &["a charge is captured once"],
        ),
        (
            ("held.get(\"status\") == \"AUTHORISED\"", "\"amount\" in held"),
            &[late, "a final status never changes"],
        ),
        (("(\"PENDING\", \"AUTHORISED\")", "(\"PENDING\",)"), &[late]),
        (
            ("paid and entry[\"product\"] == \"authorise\"", "False"),
            &["reversing a captured charge changes nothing"],
        ),
    ];
    std::thread::scope(|scope| {
        for (change, broken) in variants {
            scope.spawn(move || breaks(change, &["--authorise", "--patience", "5"], broken));
        }
        let (code, output) = examine(&Example::start(&[]), &["--authorise"]);
        assert_eq!((code, promises(&output, "passed").len()), (0, 14), "{output}");
        assert!(output.contains("test charges needs a refund"), "{output}");
    });
}

/// Every check can fail: none passes regardless of what the provider does.
#[test]
#[ignore = "needs Python and curl: .ci/run tests"]
fn each_other_promise_can_be_found_broken() {
    let tokens = "hmac.compare_digest(known.encode(), shown.encode())";
    let refund_known = "if known := load(f\"{no}/{refund_no}\"):";
    let declined = "save(f\"{no}/{refund_no}\", {\"status\": \"DECLINED\"})";
    let reversed = "entry\n    return save(no, entry | {\"status\": \"REVERSED\"})";
    let of_orders = [&ORDERS[..], &["--patience", "5"]].concat();
    let variants: [((&str, &str), &[&str], &str); 10] = [
        ((tokens, "shown.startswith(known)"), &[], "requests need a valid token"),
        (
            ("load(f\"{no}/{last}\" if last else no)", "load(f\"{no}/{last}\") or load(no)"),
            &["--irreversible"],
            "a query finds exactly the charges that exist",
        ),
        (
            (reversed, "entry\n    return entry | {\"status\": \"REVERSED\"}"),
            &[],
            "a reversal's response is final",
        ),
        (
            ("entry[\"product\"] == \"order\" or ", ""),
            &of_orders,
            "a reversal leaves a paid order paid",
        ),
        ((" or now >= asked[\"time_expire\"]", ""), &[], "no charge starts after time_expire"),
        (
            ("time.time() * 1000 >= entry[\"time_expire\"]", "False"),
            &of_orders,
            "an unpaid charge ends at time_expire",
        ),
        ((refund_known, "if known := None:"), &[], "a refund ID moves money once"),
        ((" - paid[\"refunded\"]", ""), &[], "refunds never exceed their charge"),
        ((declined, "{\"status\": \"DECLINED\"}"), &[], "a final status never changes"),
        (("{\"refund_no\": last}", "{}"), &[], "responses match the OpenAPI file"),
    ];
    std::thread::scope(|scope| {
        for (change, options, promise) in variants {
            scope.spawn(move || {
                let (code, output) = examine(&Example::start(&[change]), options);
                assert!(code == 1 && promises(&output, "BROKEN").contains(&promise), "{output}");
            });
        }
    });
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_provider_that_takes_no_charge_does_not_pass() {
    let mut example = Example::start(&[]);
    let (code, output) = examine(&example, &["--payer-token", "poor"]);
    assert!(code == 5 && output.contains("is DECLINED; check --payer-token"), "{output}");
    std::fs::write(example.token_file(), "another").unwrap();
    let (code, output) = examine(&example, &[]);
    assert!(code == 2 && output.contains("the provider rejected the token"), "{output}");
    example.kill();
    let (code, output) = examine(&example, &[]);
    assert!(code == 3 && output.contains("cannot examine 127.0.0.1"), "{output}");
}

/// The token's file is missing, so nothing can be sent, whatever the guard does.
#[test]
fn another_machine_is_examined_only_with_consent() {
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("missing");
    let run = |url: &str, options: &[&str]| {
        let args = [&[url, "--token", token.to_str().unwrap()], options].concat();
        let (code, run) = loadgen_examine(&args);
        assert_eq!(code, 2, "{run}");
        run
    };
    assert!(run("https://pay.invalid", &[]).contains("allow that with --moves-money"));
    assert!(run("https://pay.invalid", &["--moves-money"]).contains("cannot use the token"));
    assert!(run("http://pay.invalid", &["--moves-money"]).contains("use https://"));
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_provider_behind_tls_is_examined_if_its_ca_is_trusted() {
    let deployment = Deployment::init(1);
    let file = |name: &str| deployment.path(name);
    let (cert, key) = (file("certs/site-1.pem"), file("certs/site-1.key"));
    let secure = format!(
        "import ssl; tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER); \
         tls.load_cert_chain({cert:?}, {key:?}); \
         server.socket = tls.wrap_socket(server.socket, True, False); server.serve_forever()"
    );
    let example = Example::start(&[("server.serve_forever()", &secure)]);
    let (url, token) = (example.url().replace("http", "https"), example.token_file());
    let args = [&url, "--token", token.to_str().unwrap(), "--ca", &file("certs/ca.pem")];
    let (code, output) = loadgen_examine(&args);
    assert_eq!((code, promises(&output, "passed").len()), (0, 11), "{output}");
    let (code, output) = loadgen_examine(&args[..3]);
    assert!(code == 3 && output.contains("UnknownIssuer"), "{output}");
}
