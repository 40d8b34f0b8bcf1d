//! Third-party clients against the simulated WeChat Pay.

mod strict;

use std::path::{Path, PathBuf};
use std::process::Command;

use tests::{Deployment, Process, text};

/// Payers need a second, and the service's own waiting times are compressed a hundredfold.
const PLAN: &str = "--payer-after=1s\n--time-lapse=100\n";

/// The service with a test set of its own.
struct Service {
    deployment: Deployment,
    process: Process,
    /// Its address.
    base: String,
}

impl Service {
    fn start() -> Self {
        let deployment = Deployment::init(1);
        let (process, base) = deployment.wechatpay(PLAN);
        Self { deployment, process, base }
    }

    /// Lets a client work at it: a program, and a script beside this file's folder that gets
    /// the set's folder, the service's address, its plan and its process.
    fn serves(self, program: &Path, script: &str) {
        let file = |name: &str| self.deployment.file(name);
        let output = Command::new(program)
            .arg(root().join("tests").join(script))
            .args([file(""), PathBuf::from(&self.base), file("wechatpay.plan")])
            .arg(self.process.id().to_string())
            .env("REQUESTS_CA_BUNDLE", file("channels/wechat-ca.pem"))
            .env("NODE_EXTRA_CA_CERTS", file("channels/wechat-ca.pem"))
            .env("NO_PROXY", "127.0.0.1")
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", text(&output));
        assert!(self.process.stop().success());
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_client_in_python_pays_asks_undoes_and_refunds() {
    let python = tests::python();
    Service::start().serves(&python, "python/test_wechatpay.py");
}

#[test]
#[ignore = "needs Node: .ci/run tests"]
fn a_client_in_node_pays_asks_undoes_and_refunds() {
    let node = tests::node("wechatpay-axios-plugin");
    Service::start().serves(node, "node/wechatpay.js");
}
