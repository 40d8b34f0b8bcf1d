//! Runs the commands of docs/start.md and docs/integrate/ as written, on a fresh deployment.

use std::path::Path;
use std::process::{Command, Output};

use tests::{Ports, binaries, text};

/// The fenced blocks of a page: the language and content of each.
pub(crate) fn blocks(page: &str) -> Vec<(&str, &str)> {
    let fenced = page.split("\n```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n')).collect()
}

pub(crate) fn page(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    std::fs::read_to_string(root.join(name)).unwrap()
}

/// The blocks of commands below a heading of a page.
pub(crate) fn steps(name: &str, heading: &str) -> Vec<String> {
    let page = page(name);
    let section = page.split("\n## ").find(|it| it.starts_with(heading)).unwrap();
    blocks(section).into_iter().map(|(_, commands)| commands.to_owned()).collect()
}

/// Runs a page's commands, with the test's folder, ports and programs substituted.
pub(crate) fn run(dir: &Path, port_base: u16, commands: &str) -> Output {
    let (binaries, dir) = (binaries().display().to_string(), dir.display().to_string());
    let script = commands
        .replace("cargo build --release\n", "")
        .replace("cargo build\n", "")
        .replace("target/debug", "target/release")
        .replace("init --dir /tmp/ps", &format!("init --port-base {port_base} --dir /tmp/ps"))
        .replace("target/release", &binaries)
        .replace("/tmp/ps", &dir)
        .replace("127.0.0.1:7406", &format!("127.0.0.1:{}", port_base + 6));
    let script = format!("set -e\ntrap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n{script}");
    let output = Command::new("bash").args(["-c", &script]).output().unwrap();
    assert!(tests::openapi::validate_printed(&text(&output)) >= 2, "{}", text(&output));
    output
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn the_start_page_leads_to_a_payment_and_a_refund() {
    let commands = steps("docs/start.md", "A site of your own").join("\n") + "\n";
    assert_eq!(commands.matches("curl").count(), 2);
    let ports = Ports::reserve();
    let dir = tempfile::tempdir().unwrap();
    // `init` says how to pay, too.
    let script =
        commands.replacen("init --dir /tmp/ps", "init --dir /tmp/ps | tee /tmp/ps/said", 1);
    let paid =
        "eval \"$(sed -n '/^then: /,$p' /tmp/ps/said | sed 's/^then: //; s/order-1/order-2/')\"";
    let output = run(dir.path(), ports.base, &format!("{script}{paid}\n"));
    let printed = text(&output);
    assert!(output.status.success(), "{printed}");
    assert!(printed.contains("\"out_trade_no\":\"order-2\""), "{printed}");
    assert!(
        printed.contains("\"state\":\"PAID\"") && printed.contains("\"state\":\"SUCCESS\""),
        "{printed}"
    );
}

#[test]
#[ignore = "needs Python, curl and jq: .ci/run tests"]
fn every_integration_example_works_in_the_sandbox() {
    // With the whole workspace's features, cargo reuses the tests' build.
    let built = tests::cargo(&["build", "--workspace", "--example=pay"]);
    let pay = built.iter().find(|it| it["target"]["name"] == "pay").expect("it was built");
    let ports = Ports::reserve();
    let mut command = Command::new(tests::python());
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("python"));
    command.args(["-m", "manual"]).arg(binaries()).arg(ports.base.to_string());
    command.arg(pay["executable"].as_str().expect("a path"));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_example_converts_an_adyen_report_to_a_bill() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_adyen_bill.py");
    tests::done(&Command::new(tests::python()).arg(script).output().unwrap());
}
