//! Receiving accounts that another merchant has, or that wait for a second operator.

use serde_json::{Value, json};
use tests::{Deployment, Provider, assert_fails, done, text};

const ACCOUNT: &str = "1900000109/1900001234";

fn run(deployment: &Deployment, who: &str, line: &str) -> std::process::Output {
    deployment.admin_as(who, &format!("--json {line}"))
}

#[track_caller]
fn admin(deployment: &Deployment, who: &str, line: &str) -> Value {
    serde_json::from_str(&done(&run(deployment, who, line))).unwrap()
}

#[test]
fn the_response_names_the_merchant_that_has_the_account() {
    let deployment = &Deployment::init(1);
    let _switch = deployment.serve();
    for (line, other) in [
        (format!("account M000001 wechatpay {ACCOUNT}"), None),
        (format!("account M000001 wechatpay {ACCOUNT}"), None),
        (format!("merchant create tea --account wechatpay={ACCOUNT}"), Some("M000001")),
        ("account M000001 wechatpay 1900000109".to_owned(), None),
        (format!("account M000001 wechatpay {ACCOUNT} --propose"), Some("tea")),
        (format!("account M000001 wechatpay {ACCOUNT}"), Some("tea")),
    ] {
        let response = admin(deployment, "admin", &line);
        assert_eq!(response["shared_with"], json!(other.map(|it| [it])), "{line}");
        assert!(response["done"].as_str().unwrap().ends_with(other.unwrap_or_default()));
    }
}

#[test]
fn commands_and_proposals_state_their_effect() {
    let deployment = &Deployment::init(1);
    let config = deployment.path("cards.toml");
    let listen = format!("--listen=127.0.0.1:{}", deployment.port_base() + 40);
    let printed =
        done(&deployment.loadgen(&["channel", "--config", &config, "--init=iso8583", &listen]));
    deployment.add(&printed[printed.find("[[channels]]").unwrap()..]);
    let _switch = deployment.serve();
    let prints = |line: &str, expected: &str| {
        let output = done(&deployment.admin_line(line));
        assert!(output.contains(expected), "{line}: {output}");
    };
    prints("account M000001 iso8583 SHOP2/T2/5411", "of M000001 go to SHOP2/T2/5411\n");
    prints("merchant create M000002", "created");
    prints("account M000002 iso8583 SHOP2/T2/5812", "also receives the payments of M000001");
    prints("account M000002 iso8583 ", "No iso8583 account takes new payments of M000002");
    prints("account * iso8583 SHOP2/T2/5999", "also receives the payments of M000001");
    prints("merchant create tea --account iso8583=SHOP2/T2/5411", "is the default account");
    prints("merchant create inn --account iso8583:b=SHOP2/T2/5411", "No iso8583 account takes");

    for line in ["account M000001 iso8583 ", "account M000001 iso8583  --propose"] {
        assert_fails(
            &deployment.admin_line(line),
            1,
            "would go to the default account SHOP2/T2/5999",
        );
    }
    done(&deployment.admin_line("merchant suspend M000001 --note left"));
    let fallback = "of M000001 go to SHOP2/T2/5999. Warning: SHOP2/T2/5999 is the default account";
    prints("account M000001 iso8583  --propose", fallback);
    prints("account M000001 iso8583  --propose", "Once approved: New iso8583 payments");
    prints("account-proposals", fallback);
    prints("account M000001 iso8583 ", fallback);
    prints("account M000001 iso8583 ", fallback);

    for owner in ["M000001", "*"] {
        let removal = format!("account {owner} iso8583:secnod ");
        for line in [&removal, &format!("{removal} --propose")] {
            assert_fails(&deployment.admin_line(line), 1, "no channel uses the account set");
        }
        prints(&format!("{removal}SHOP2/T2/5411"), "Warning: no channel uses the account set");
        prints(&removal, "go to SHOP2/T2/5999");
    }
}

#[test]
fn a_proposal_outlives_its_leader() {
    let deployment = &Deployment::init(1);
    let (switch, change) = (deployment.serve(), format!("account M000001 wechatpay {ACCOUNT}"));
    assert_eq!(admin(deployment, "admin", &format!("{change} --propose"))["pending"], true);
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    assert_eq!(admin(deployment, "admin-2", &format!("{change} --propose"))["pending"], false);
    assert_eq!(admin(deployment, "viewer", "account-proposals"), json!([]));
    let late = run(deployment, "admin", &format!("{change} --reject"));
    assert!(!late.status.success() && text(&late).contains("already in effect"));
}

#[test]
fn a_rejected_proposal_approves_nothing() {
    let deployment = &Deployment::init(1);
    let _switch = deployment.serve();
    let listed = || admin(deployment, "viewer", "account-proposals");
    for owner in ["M000001", "*"] {
        let change = format!("account {owner} wechatpay {ACCOUNT}");
        let propose = |who| admin(deployment, who, &format!("{change} --propose"));
        assert_eq!(propose("admin")["pending"], true);
        assert!(!run(deployment, "admin-2", &format!("{change}5 --reject")).status.success());
        assert_eq!(listed()[0]["operator"], "admin");
        admin(deployment, "admin-2", &format!("{change} --reject"));
        assert_eq!(listed(), json!([]));
        assert_eq!(propose("admin-2")["pending"], true);
        assert_eq!(propose("admin")["pending"], false);
        assert_eq!(listed(), json!([]));
    }
}

const GLOBAL: &str = "1900000200";

/// A site with a channel at each of WeChat Pay's APIs, and the keys of a global account. Nothing
/// listens at the provider's address.
pub(crate) fn with_global_account() -> Deployment {
    let deployment = Deployment::init(1);
    deployment.init_wallet(Provider::WeChat);
    deployment.receive_callbacks();
    let keys = deployment.read("channels/wechat.toml");
    let global = format!(
        "\n[[accounts]]\nmchid = \"{GLOBAL}\"\nglobal = true\ncertificate = \"apiclient_cert.pem\"\n\
         key = \"apiclient_key.pem\"\napi_key = \"apiclient_apiv3.key\"\n"
    );
    deployment.write("channels/wechat.toml", &(keys + &global));
    let url = format!("https://127.0.0.1:{}", deployment.port_base() + 40);
    for product in ["order", "global-order"] {
        let channel = deployment.add_channel(product, "wechatpay", product, &url);
        channel.set("keys", "channels/wechat.toml").set("ca", "channels/wechat-ca.pem");
    }
    deployment
}

#[test]
fn a_global_account_is_assigned_with_its_store_profile() {
    let deployment = &with_global_account();
    let switch = deployment.serve();
    let prints = |who: &str, line: &str, expected: &str| {
        let output = done(&deployment.admin_as(who, line));
        assert!(output.contains(expected), "{line}: {output}");
    };
    let change = format!("account M000001 wechatpay {GLOBAL}");
    let create = format!("merchant create tea --account wechatpay={GLOBAL}");
    for line in [&change, &format!("{change} --propose"), &create] {
        let output = deployment.admin_line(line);
        assert!(!output.status.success() && text(&output).contains("(--mcc)"), "{line}");
    }
    let mainland = deployment.admin_line("account M000001 wechatpay 1900000109 --mcc 5812");
    assert!(text(&mainland).contains("global = true") && !mainland.status.success());
    prints("admin", &format!("{create} --mcc 5812"), "takes no H5 payments");
    prints("admin", &format!("account * wechatpay {GLOBAL}/19 --mcc 5999"), "(MCC 5999)");
    prints("viewer", "merchant show M000001", "(default account), MCC 5999");

    // A proposal with another profile replaces the open one, and an approval may omit it.
    prints("admin", "policy account-approval on", "on");
    prints("admin-2", &format!("{change} --propose --mcc 5411"), "Once approved");
    let store = "--mcc 5812 --store-name Tea --store-address Kowloon";
    prints("admin", &format!("{change} --propose {store}"), "This replaces");
    prints("viewer", "account-proposals", "MCC 5812, store Tea at Kowloon");
    assert_eq!(admin(deployment, "admin-2", &format!("{change} --propose"))["pending"], false);
    prints("admin", &format!("account tea wechatpay {GLOBAL} --mcc 5814"), "MCC 5814");

    assert!(switch.stop().success());
    let _switch = deployment.serve();
    prints("viewer", "merchant show M000001", "MCC 5812, store Tea at Kowloon");
    prints("viewer", "merchant show tea", "MCC 5814");
}
