//! The shop of docs/integrate/tutorial.md, run against the sandbox.

use std::path::Path;
use std::process::Command;

use crate::documents::{blocks, page};
use crate::sandbox::pay_in_wechat;
use tests::{Deployment, Process, binaries, done, http, python, wait_until};

const SHOP: &str = "docs/shop/shop.py";

#[test]
fn the_tutorial_quotes_the_shop_exactly() {
    let (tutorial, shop) = (page("docs/integrate/tutorial.md"), page(SHOP));
    let mut excerpts = blocks(&tutorial);
    excerpts.retain(|(language, _)| *language == "python");
    assert!(!excerpts.is_empty());
    for (_, excerpt) in excerpts {
        assert!(shop.contains(excerpt), "{SHOP} does not contain:\n{excerpt}");
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_shop_checks_amounts_and_accepts_events_in_any_order() {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/test_shop.py");
    done(&Command::new(python()).arg(script).output().unwrap());
}

fn start_sandbox(dir: &Path, webhook: &str) -> Process {
    let mut command = Command::new(binaries().join("loadgen"));
    command.args(["sandbox", "--port-base", "0", "--no-yesterday", "--webhook", webhook]);
    command.env("TMPDIR", dir);
    let mut sandbox = Process::start("sandbox", command, &dir.join("sandbox.out"));
    wait_until("the sandbox", || {
        assert!(sandbox.runs(), "{}", sandbox.printed());
        sandbox.printed().contains("quit")
    });
    sandbox
}

/// Pastes the sandbox's `export` lines into a shell, as the reader does.
fn start_shop(dir: &Path, port: u16, greeting: &str) -> Process {
    let exports: Vec<_> = greeting.lines().filter(|line| line.starts_with("  export ")).collect();
    let mut command = Command::new("sh");
    command.arg("-c").arg(exports.join("\n") + "\nexec \"$0\" \"$1\"");
    command.arg(python()).arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(SHOP));
    command.env("SHOP_PORT", port.to_string()).env("SHOP_DATABASE", dir.join("shop.db"));
    let mut shop = Process::start("shop", command, &dir.join("shop.out"));
    wait_until("the shop", || {
        assert!(shop.runs(), "{}", shop.printed());
        shop.printed().contains("Running on")
    });
    shop
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn the_shop_sends_to_a_link_verifies_webhooks_and_refunds() {
    let dir = tempfile::tempdir().unwrap();
    // Only its ports are used, not its files.
    let ports = Deployment::init(1);
    let port = ports.port_base() + 7;
    let address = format!("127.0.0.1:{port}");
    let sandbox = start_sandbox(dir.path(), &format!("http://{address}/webhook"));
    let _shop = start_shop(dir.path(), port, &sandbox.printed());
    let post = |path: &str, body: &str| http::send(&address, "POST", path, &[], body).unwrap();
    let shows = |path: &str, text: &str| {
        http::send(&address, "GET", path, &[], "").unwrap().body.contains(text)
    };

    let pay = post("/orders", "").header("location").unwrap().to_owned();
    let order = pay.strip_suffix("/pay").unwrap();
    let checkout = http::send(&address, "GET", &pay, &[], "").unwrap();
    pay_in_wechat(&sandbox.printed(), checkout.header("location").unwrap());
    wait_until("the payment's webhook", || shows(order, "payment.paid"));

    let id = order.strip_prefix("/orders/").unwrap();
    let data = serde_json::json!({"sequence": 2, "out_trade_no": id});
    let unsigned = serde_json::json!({"type": "refund.success", "data": data});
    assert_eq!(post("/webhook", &unsigned.to_string()).status, 401);
    assert!(shows(order, "payment.paid"));

    // A second click must be a retry: another refund would exceed the payment.
    for _ in 0..2 {
        assert_eq!(post(&format!("{order}/refund"), "").status, 303);
    }
    wait_until("the refund's webhook", || shows(order, "refund.success"));
    assert!(sandbox.stop().success());
}
