//! Payments through the example provider of docs/providers/own-service.md.

use std::fs::{self};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::caller::with;
use tests::example::{Example, TOKEN};
use tests::gateway::now_ms;
use tests::http::send;
use tests::{Caller, Deployment, Process, Settings, done, text, wait_until};

/// A patch that makes the example print each call, and drop the response if a field is "lost".
const WATCHED: (&str, &str) = (
    "        self.send_response(200)\n",
    "        call = [self.command, self.path, asked, json.loads(body)]\n\
     \x20       sys.stdout.write(f'CALL {json.dumps(call)}\\n'); sys.stdout.flush()\n\
     \x20       if 'lost' in asked.values(): self.close_connection = True; return\n\
     \x20       self.send_response(200)\n",
);

/// Methods by which the tests choose product and contract.
const CHARGE: &str = "MICROPAY";
const IMPATIENT_CHARGE: &str = "WALLET";
const ORDER: &str = "QR_CODE";
const IRREVERSIBLE_CHARGE: &str = "CARD";
const IRREVERSIBLE_ORDER: &str = "BANK";

fn add_channel(deployment: &Deployment, product: &str, method: &str, url: &str) -> Settings {
    let name = format!("own-{}", deployment.all_sites().count("channels") + 1);
    let channel = deployment.add_channel(&name, "http", product, url);
    channel.set("keys", "own.toml").set("first_query_after_ms", 200);
    channel.set("query_plan_ms", [200]).set("refund_plan_ms", [200]);
    deployment.route([method], [channel.get("number")]);
    channel
}

fn with_keys() -> Deployment {
    let deployment = Deployment::init(1);
    deployment.write("own.toml", "[[accounts]]\nid = \"shop\"\ntoken = \"own.token\"\n");
    deployment.write("own.token", TOKEN);
    deployment
}

struct World {
    switch: Process,
    caller: Caller,
    deployment: Deployment,
    example: Example,
}

impl World {
    fn start() -> Self {
        Self::with(&[WATCHED])
    }

    /// Starts with these replacements in the example's code.
    fn with(changes: &[(&str, &str)]) -> Self {
        let (example, deployment) = (Example::start(changes), with_keys());
        let add = |product, method| add_channel(&deployment, product, method, &example.url());
        // Waiting payments are not queried for an hour, so only a callback can report them as paid.
        let hour = [3_600_000];
        add("charge", CHARGE).set("authorise_max_h", 1);
        add("order", ORDER).set("payer_plan_ms", hour);
        add("charge", IRREVERSIBLE_CHARGE).set("reversible", false).set("payer_plan_ms", hour);
        add("order", IRREVERSIBLE_ORDER).set("reversible", false).set("payer_plan_ms", hour);
        add("charge", IMPATIENT_CHARGE).set("reverse_after_ms", 1_000);
        deployment.receive_callbacks();
        done(&deployment.check(1));
        let switch = deployment.serve_providers();
        done(&deployment.admin(&["account", "*", "http", "shop"]));
        Self { switch, caller: Caller::new(&deployment), deployment, example }
    }

    /// Sends a payment, with further or other fields.
    fn pay(&self, id: &str, method: &str, fields: Value) -> Value {
        let own = json!({ "method": method, "scene": "POS", "payer_token": "payer-4711" });
        self.caller.pay(id, with(own, fields))
    }

    /// Returns the method, path, request and response of each call that the provider received.
    fn calls(&self) -> Vec<Value> {
        let printed = self.example.printed();
        let lines = printed.lines().filter_map(|line| line.split_once("CALL "));
        lines.filter_map(|(_, call)| serde_json::from_str(call).ok()).collect()
    }

    /// The only charge of a payment, as the provider received it.
    fn charge(&self, id: &str) -> Value {
        let of_payment = || self.calls().into_iter().filter(|call| call[2]["out_trade_no"] == id);
        wait_until("the service has the charge", || of_payment().count() > 0);
        assert_eq!(of_payment().count(), 1, "{id} is charged once");
        of_payment().next().unwrap()
    }

    /// The state of a payment's charge at the provider.
    fn at_provider(&self, id: &str) -> Value {
        self.example.call("GET", self.charge(id)[1].as_str().unwrap(), "")
    }

    /// The responses to the calls with this method, below the path of a payment's charge.
    fn responses(&self, id: &str, method: &str, below: &str) -> Vec<Value> {
        let path = format!("{}/{below}", self.charge(id)[1].as_str().unwrap());
        let fits = |call: &Value| call[0] == method && call[1].as_str().unwrap().starts_with(&path);
        self.calls().into_iter().filter(fits).map(|mut call| call[3].take()).collect()
    }

    /// Refunds a part. The response is lost, so a query must find the refund.
    fn refunds(&self, id: &str) {
        let refund = format!("{id}/refunds/r-1");
        self.caller.send("PUT", &refund, r#"{"amount": 250, "currency": "CNY", "reason": "lost"}"#);
        let result = self.caller.reaches(&refund, "SUCCESS");
        let done = &self.responses(id, "PUT", "refunds")[0];
        assert_eq!((&done["amount"], &done["channel_ref"]), (&json!(250), &result["channel_ref"]));
        assert_eq!(self.caller.get(id)["refunded"], 250);
    }

    /// Closes a payment, and lets its payer pay all the same.
    fn is_paid_after_its_close(&self, id: &str) {
        assert_ne!(self.caller.impatient().post(&format!("{id}/close"))["state"], "CLOSED");
        assert_eq!(self.example.pay(&self.at_provider(id)["offer"]), "SUCCESS");
        self.caller.reaches(id, "CLOSED");
        let back = self.responses(id, "PUT", "refunds");
        assert_eq!((&back[0]["status"], &back[0]["amount"]), (&json!("SUCCESS"), &json!(1_250)));
        assert_eq!(self.responses(id, "POST", "reverse"), [] as [Value; 0]);
    }

    fn charges(&self) {
        self.pay("paid", CHARGE, json!({"tags": {"subject": "茶 50%"}, "client_ip": "192.0.2.7"}));
        let (result, charge) = (self.caller.reaches("paid", "PAID"), self.charge("paid"));
        assert_eq!(result["channel_ref"], charge[3]["channel_ref"]);
        let received = ["payer_token", "client_ip", "tags"].map(|field| &charge[2][field]);
        assert_eq!(json!(received), json!(["payer-4711", "192.0.2.7", {"subject": "茶 50%"}]));
        self.refunds("paid");

        self.pay("poor", CHARGE, json!({"payer_token": "poor"}));
        assert_eq!(self.caller.reaches("poor", "FAILED")["reason"], "INSUFFICIENT_FUNDS");
        self.pay("unanswered", CHARGE, json!({"device_id": "lost"}));
        assert_eq!(
            self.caller.reaches("unanswered", "PAID")["channel_ref"],
            self.at_provider("unanswered")["channel_ref"]
        );
        self.pay("given-up", IMPATIENT_CHARGE, json!({"payer_token": "slow"}));
        self.caller.reaches("given-up", "FAILED");
        assert_eq!(self.at_provider("given-up")["status"], "REVERSED");
    }

    fn authorisations(&self) {
        let manual = || json!({"capture": "manual"});
        let capture = |id: &str, amount: i64| {
            let body = json!({"amount": amount, "currency": "CNY"}).to_string();
            self.caller.send("POST", &format!("{id}/capture"), &body).json()
        };
        assert_eq!(self.pay("shipped", ORDER, manual())["code"], "NO_ROUTE");
        self.pay("shipped", CHARGE, json!({"capture": "manual", "device_id": "lost"}));
        self.caller.reaches("shipped", "AUTHORISED");
        assert_eq!(self.at_provider("shipped")["status"], "AUTHORISED");
        let explained = text(&self.deployment.admin(&["explain", "shipped"]));
        assert!(explained.contains("awaiting capture"), "{explained}");
        assert_eq!(capture("shipped", 1_251)["code"], "INVALID_AMOUNT");
        capture("shipped", 1_000);
        assert_eq!(self.caller.reaches("shipped", "PAID")["amount"], 1_000);
        assert_eq!(self.at_provider("shipped")["amount"], 1_000);
        assert_eq!(capture("shipped", 1_000)["replayed"], true);
        self.refunds("shipped");

        self.pay("voided", CHARGE, manual());
        self.caller.reaches("voided", "AUTHORISED");
        self.caller.post("voided/close");
        self.caller.reaches("voided", "CLOSED");
        assert_eq!(self.at_provider("voided")["status"], "REVERSED");
        assert_eq!(capture("voided", 1)["code"], "NOT_PAID");
    }

    fn closed_charge(&self) {
        std::thread::scope(|scope| {
            scope.spawn(|| self.pay("left", CHARGE, json!({"payer_token": "slow"})));
            let offer = &self.charge("left")[3]["offer"];
            self.caller.post("left/close");
            self.caller.reaches("left", "CLOSED");
            assert_eq!(self.example.pay(offer), "DECLINED");
        });
    }

    fn orders(&self) {
        self.pay("scanned", ORDER, Value::Null);
        let offer = &self.caller.reaches("scanned", "WAIT_PAYER")["offer"];
        assert_eq!(self.example.pay(offer), "SUCCESS");
        self.caller.reaches("scanned", "PAID");
        self.refunds("scanned");

        self.pay("closed", ORDER, Value::Null);
        let offer = &self.caller.reaches("closed", "WAIT_PAYER")["offer"];
        // A callback counts only with the token.
        let charge = self.charge("closed");
        let callback = charge[2]["notice"].as_str().unwrap().strip_prefix("http://").unwrap();
        let (address, path) = callback.split_at(callback.find('/').unwrap());
        let mut paid = charge[3].clone();
        paid["status"] = "SUCCESS".into();
        let wrong = [("Authorization", &*format!("Bearer {TOKEN}0"))];
        assert_eq!(send(address, "POST", path, &wrong, &paid.to_string()).unwrap().status, 401);
        self.caller.post("closed/close");
        self.caller.reaches("closed", "CLOSED");
        assert_eq!(self.responses("closed", "PUT", "refunds"), [] as [Value; 0]);
        assert_eq!(self.example.pay(offer), "DECLINED");

        self.pay("unseen", ORDER, json!({"device_id": "lost"}));
        self.caller.reaches("unseen", "FAILED");
        wait_until("both attempts are closed", || {
            let sent = self.calls().into_iter().filter(|call| call[2]["out_trade_no"] == "unseen");
            let paths = std::collections::BTreeSet::from_iter(
                sent.map(|call| call[1].as_str().unwrap().to_owned()),
            );
            paths.len() == 2
                && paths.iter().all(|it| self.example.call("GET", it, "")["status"] == "REVERSED")
        });
    }

    fn irreversible_charges(&self) {
        let slow = json!({"payer_token": "slow"});
        self.pay("confirmed", IRREVERSIBLE_CHARGE, slow.clone());
        assert_eq!(self.caller.reaches("confirmed", "WAIT_PAYER")["offer"], Value::Null);
        self.example.pay(&self.at_provider("confirmed")["offer"]);
        self.caller.reaches("confirmed", "PAID");

        self.pay("too-late", IRREVERSIBLE_CHARGE, slow);
        self.caller.reaches("too-late", "WAIT_PAYER");
        self.is_paid_after_its_close("too-late");

        let brief = json!({"payer_token": "slow", "time_expire": now_ms() + 3_000});
        self.pay("expired", IRREVERSIBLE_CHARGE, brief);
        assert_eq!(self.caller.reaches("expired", "CLOSED")["reason"], "EXPIRED");
        assert_eq!(self.responses("expired", "POST", "reverse"), [] as [Value; 0]);
    }

    fn irreversible_orders(&self) {
        self.pay("shown", IRREVERSIBLE_ORDER, Value::Null);
        self.caller.reaches("shown", "WAIT_PAYER");
        self.is_paid_after_its_close("shown");

        self.pay("abandoned", IRREVERSIBLE_ORDER, json!({"time_expire": now_ms() + 3_000}));
        self.caller.reaches("abandoned", "CLOSED");
        assert_eq!(self.at_provider("abandoned")["status"], "REVERSED");
    }

    /// Lets a third-party tool validate each call against the OpenAPI file.
    fn calls_are_as_published(&self) {
        let python = tests::python();
        let calls = self.deployment.file("calls.json");
        fs::write(&calls, json!(self.calls()).to_string()).unwrap();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("python/own_service.py");
        done(&Command::new(python).arg(script).arg(calls).output().unwrap());
    }
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn both_products_pay_query_refund_and_close_with_and_without_reversals() {
    let world = &World::start();
    std::thread::scope(|scope| {
        scope.spawn(|| world.charges());
        scope.spawn(|| world.authorisations());
        scope.spawn(|| world.closed_charge());
        scope.spawn(|| world.orders());
        scope.spawn(|| world.irreversible_charges());
        scope.spawn(|| world.irreversible_orders());
    });
    world.calls_are_as_published();
    let printed = world.switch.printed();
    assert!([TOKEN, "payer-4711", "/pay/"].iter().all(|it| !printed.contains(it)), "{printed}");
}

/// `payswitch check` connects to nothing.
#[test]
fn the_token_crosses_no_network_in_the_clear() {
    let deployment = with_keys();
    let channel = add_channel(&deployment, "charge", CHARGE, "http://pay.invalid");
    let rejected = deployment.check(1);
    assert!(
        !rejected.status.success() && text(&rejected).contains("access"),
        "{}",
        text(&rejected)
    );
    channel.set("access", ["https://pay.invalid"]);
    done(&deployment.check(1));
}

#[test]
fn only_an_http_channel_can_set_reversible() {
    let deployment = with_keys();
    let channel = add_channel(&deployment, "charge", CHARGE, "https://pay.invalid");
    channel.set("reversible", false);
    done(&deployment.check(1));
    let valid = deployment.read("site-1.toml");
    for (changes, rejection) in [
        (json!({ "reversible": "no" }), "boolean"),
        (json!({ "authorise_max_h": 1 }), "authorise_max_h"),
        (json!({ "fence_on_cancel": false }), "fence_on_cancel: not allowed for kind"),
        (json!({ "kind": "wechatpay", "product": "code" }), "reversible: not allowed for"),
    ] {
        for (key, value) in changes.as_object().unwrap() {
            channel.set(key, value.clone());
        }
        let result = text(&deployment.check(1));
        assert!(result.contains(rejection), "{result}");
        deployment.write("site-1.toml", &valid);
    }
}

#[test]
#[ignore = "needs Python and curl: .ci/run tests"]
fn the_manuals_commands_pay_and_examine() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let page = crate::documents::page("docs/providers/own-service.md");
    let blocks = || crate::documents::blocks(&page).into_iter();
    let commands: Vec<_> = blocks().filter(|(kind, _)| *kind == "sh").map(|(_, it)| it).collect();
    let (ports, folder) = (tests::Ports::reserve(), tempfile::tempdir().unwrap());
    let base = ports.base;
    let script = commands
        .join("\n")
        .replace("7406", "@FRONT")
        .replace("7495", &(base + 45).to_string())
        .replace("@FRONT", &(base + 6).to_string())
        .replace("init --dir", &format!("init --port-base {base} --dir"))
        .replace("/tmp/ps", folder.path().to_str().unwrap());
    let script = format!(
        "set -e\ntrap 'kill $(jobs -p) || true; wait' EXIT\nPATH={}:$PATH\n{script}",
        tests::binaries().display()
    );
    let mut bash = Command::new("timeout");
    let result =
        done(&bash.args(["120", "bash", "-c", &script]).current_dir(root).output().unwrap());
    assert!(result.contains(r#""state":"PAID""#), "{result}");
    let (_, shown) = blocks().find(|(_, text)| text.starts_with("All IDs")).unwrap();
    assert!(result.contains(shown.split_once('\n').unwrap().1), "{result}");
}

#[test]
#[ignore = "needs Python: .ci/run tests"]
fn a_long_id_finds_its_payment_and_a_bad_field_is_named() {
    const ID: &str = "3f2b8c1e-7a44-4d0b-9c55-0e6f1a2b3c4d";
    let changed = format!(
        "        said = json.loads(body)\n\
         \x20       if said.get('amount') == 1250: said |= dict(currency='cny', channel_ref='{ID}')\n\
         \x20       if said.get('amount') == 7: said |= dict(currency='yuan')\n\
         \x20       body = json.dumps(said).encode()\n{}",
        WATCHED.0
    );
    let world = World::with(&[(WATCHED.0, &changed)]);
    world.pay("with-uuid", CHARGE, Value::Null);
    world.caller.reaches("with-uuid", "PAID");
    let admin = |args: &[&str]| text(&world.deployment.admin(args));
    assert!(admin(&["explain", ID]).contains("with-uuid"));
    let found = || world.caller.send("GET", &format!("/v1/payments/M000001?ref={ID}"), "").body;
    wait_until("the books have it", || found().contains("with-uuid"));

    let longest = "7".repeat(32);
    world.pay(&longest, CHARGE, json!({ "amount": 7 }));
    world.switch.wait_log("the field `currency`");
    assert!(admin(&["explain", &longest]).contains("the field `currency`"));
    assert!(admin(&["explain", &format!("{longest}7")]).contains("not found"));
}
