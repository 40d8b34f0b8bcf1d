//! Third-party clients against the simulated Alipay.

use std::path::Path;
use std::process::Command;

use tests::{Deployment, Provider, text};

/// Runs a client script under `tests/` against a simulator with this plan. The script gets the
/// folder of the test keys and the simulator's address.
fn run_client(plan: &str, program: &Path, script: &str) {
    let deployment = Deployment::init(1);
    let wallet = deployment.wallet(Provider::Alipay, &format!("--time-lapse=1000 {plan}"));
    let output = Command::new(program)
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join(script))
        .arg(deployment.file(""))
        .arg(&wallet.url)
        .env("NODE_EXTRA_CA_CERTS", deployment.file("channels/alipay-ca.pem"))
        .env("NO_PROXY", "127.0.0.1")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text(&output));
    assert!(wallet.process.stop().success());
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_client_in_python_pays_queries_cancels_and_refunds() {
    let python = tests::python();
    run_client("--payers=1s --payers-never=100%", &python, "python/test_alipay.py");
}

#[test]
#[ignore = "needs Node: .ci/run tests"]
fn a_client_in_node_pays_queries_and_refunds() {
    let node = tests::node("alipay-sdk");
    run_client("", node, "node/alipay.js");
}
