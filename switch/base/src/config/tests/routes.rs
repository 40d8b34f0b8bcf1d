use super::*;
use crate::engine::routing::AgreementRole;
use protocol::code::Scene;

const BARCODE: &str = r#"
[[channels]]
number = 2
name = "wechat-code"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
access = ["https://api.mch.weixin.qq.com"]

[[routes]]
methods = ["MICROPAY"]
scenes = ["POS"]
channels = [2, 1]
weights = [1, 0]
"#;
const PRODUCT: &str = "product = \"code\"";
const NATIVE: &str = "kind = \"native\"";

#[test]
fn a_channel_has_its_products_wallet_and_prefixes_unless_the_file_names_others() {
    let text = valid_file() + BARCODE;
    let routes = parse(&text).unwrap().routing();
    let (rule, takes) = (&routes.rules[0], &routes.filters);
    assert_eq!((&rule.scenes[..], &rule.weights[..]), (&[Scene::Pos][..], &[1, 0][..]));
    assert_eq!((takes[0].wallet, takes[1].wallet.unwrap().as_str()), (None, "wechatpay"));
    assert_eq!(takes[1].payer_prefixes, ["10", "11", "12", "13", "14", "15"]);

    let text = text
        .replace(PRODUCT, &format!("{PRODUCT}\nwallet = \"\"\npayer_prefixes = []"))
        .replace(NATIVE, &format!("{NATIVE}\ndetails = true\nwallet = \"ecny\""));
    let takes = parse(&text).unwrap().routing().filters;
    assert_eq!((takes[0].wallet.unwrap().as_str(), takes[1].wallet), ("ecny", None));
    assert!(takes[1].payer_prefixes.is_empty());
}

#[test]
fn only_the_products_for_agreements_have_a_role_in_them() {
    let callbacks =
        "[notices]\nlisten = \"127.0.0.1:7480\"\npublic = \"https://pay.example.com\"\n";
    let text = valid_file() + BARCODE.split_once("[[routes]]").unwrap().0 + callbacks;
    for (product, role) in [
        ("code", AgreementRole::None),
        ("sign", AgreementRole::Signs),
        ("agreement", AgreementRole::Charges),
    ] {
        let config = parse(&text.replace(PRODUCT, &format!("product = \"{product}\""))).unwrap();
        assert_eq!(config.routing().filters[1].agreement_role, role, "{product}");
    }
}

#[test]
fn wrong_keys_of_routes_are_named() {
    let text = valid_file() + BARCODE;
    for (after, added, expected) in [
        ("scenes = [", "\"TILL\", ", "routes[0].scenes: \"TILL\"; allowed: POS, "),
        ("weights = [", "5, ", "routes[0].weights: [5, 1, 0]; allowed: one for each channel"),
        (PRODUCT, "\nwallet = \"-pay\"", "channels[1].wallet: \"-pay\"; allowed: up to 32"),
        (PRODUCT, "\npayer_prefixes = [\"\"]", "channels[1].payer_prefixes: [\"\"]; allowed: up"),
        (NATIVE, "\nwallet = \"ecny\"", "channels[0].wallet: \"ecny\"; allowed: only with"),
        (NATIVE, "\npayer_prefixes = [\"01\"]", "payer_prefixes: [\"01\"]; allowed: only with"),
    ] {
        let error = error_with(&text, after, &format!("{after}{added}"));
        assert!(error.contains(expected), "{added}: {error}");
    }
}

#[test]
fn new_routes_are_checked_against_the_running_channels() {
    let text = valid_file();
    let (running, fresh) = (parse(&text).unwrap(), parse(&(text.clone() + BARCODE)).unwrap());
    let error = running.with_routes_of(&fresh).unwrap_err().to_string();
    assert!(error.contains("was not started with wechat-code as channel 2"), "{error}");

    // A new channel that no route names is ignored until the restart.
    let unrouted = parse(&(text + BARCODE.split("[[routes]]").next().unwrap())).unwrap();
    let same = running.with_routes_of(&unrouted).unwrap();
    assert_eq!((same.routes_digest(), same.channels.len()), (running.routes_digest(), 1));
    assert!(running.fixed_keys.changed(&unrouted.fixed_keys).contains(&"channels[1].name".into()));

    let routed = unrouted.with_routes_of(&fresh).unwrap();
    assert_eq!(routed.routes_digest(), fresh.routes_digest());
    assert_ne!(routed.routes_digest(), unrouted.routes_digest());
    assert!(unrouted.fixed_keys.changed(&fresh.fixed_keys).is_empty());
}

#[test]
fn rules_make_the_default_route_optional() {
    let text = valid_file() + BARCODE;
    for default in ["", "default_route = []"] {
        let fresh = parse(&text.replace("default_route = [1]", default)).unwrap();
        let reloaded = parse(&text).unwrap().with_routes_of(&fresh).unwrap();
        assert!(reloaded.routing().default_route.channels.is_empty());
    }
}

#[test]
fn only_native_channels_are_simulated_and_only_for_listed_merchants() {
    let listed = "merchants = [\"drill-1\"]";
    let text =
        (valid_file() + BARCODE + listed).replace(NATIVE, &format!("{NATIVE}\nsimulated = true"));
    let text = text.replace("default_route = [1]", "default_route = []");
    assert!(parse(&text).unwrap().routing().filters[0].is_simulated);
    for (old, new, expected) in [
        (listed, "", "routes[0].channels: 1; allowed: a simulated"),
        ("default_route = []", "default_route = [1]", "default_route: 1; allowed: a simulated"),
        (PRODUCT, "product = \"code\"\nsimulated = true", "simulated: not allowed"),
    ] {
        let error = error_with(&text, old, new);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn offers_expect_callbacks_unless_a_provider_that_is_no_wallet_has_a_polling_plan() {
    const PLAN: &str = "payer_plan_ms = [3000]";
    for (kind, product, plan, expected) in [
        ("wechatpay", "code", "", false),
        ("wechatpay", "order", PLAN, true),
        ("http", "order", "", true),
        ("http", "order", PLAN, false),
    ] {
        let entry = format!(
            "number = 2\nname = 'a'\nkind = '{kind}'\nproduct = '{product}'\nkeys = 'a.toml'\n\
             access = ['https://pay.example']\n{plan}"
        );
        let channel: crate::config::ChannelSection = toml::from_str(&entry).unwrap();
        assert_eq!(channel.expects_callbacks(), expected, "{entry}");
    }
}

#[test]
fn reports_name_a_channels_wallet_even_if_routing_ignores_it() {
    let names = |text: &str| {
        Vec::from_iter(parse(text).unwrap().channels.iter().map(|it| it.report_name()))
    };
    let text = valid_file() + BARCODE;
    assert_eq!(names(&text), ["other", "wechatpay"]);
    let text = text
        .replace(PRODUCT, &format!("{PRODUCT}\nwallet = \"\""))
        .replace(NATIVE, &format!("{NATIVE}\ndetails = true\nwallet = \"ecny\""));
    assert_eq!(names(&text), ["ecny", "wechatpay"]);
}

#[test]
fn csv_bills_cover_a_wallets_channel_only_if_it_is_global() {
    let bill = "[[bills]]\nname = 'hk'\nchannels = [2]\ncurrencies = ['HKD']\n\
                from = '2027-01-01'\nclearing_days = 0\n";
    let mainland = valid_file() + BARCODE;
    assert_eq!(parse(&mainland).unwrap().billed_channels(), [2]);
    let error = parse(&(mainland.clone() + bill)).unwrap_err();
    assert!(error.contains("bills[0].channels"), "{error}");
    let global = mainland.replace(PRODUCT, "product = 'global-code'") + bill;
    assert!(parse(&global).unwrap().billed_channels().is_empty());
}

#[test]
fn a_global_channel_has_no_profit_sharing() {
    let global = BARCODE.replace(PRODUCT, "product = 'global-code'\nsharing = true");
    let error = parse(&(valid_file() + &global)).unwrap_err();
    assert!(error.contains("channels[1].sharing"), "{error}");
}

/// Otherwise each channel would miss the keys of the other's accounts, and no site could stay leader.
#[test]
fn mainland_and_global_channels_of_one_account_set_share_their_keys_file() {
    let with = |lines: &str| {
        let global = "[[channels]]\nnumber = 3\nname = 'hk'\nkind = 'wechatpay'\n\
                      product = 'global-code'\naccess = ['https://127.0.0.1']\n";
        parse(&format!("{}{BARCODE}{global}{lines}", valid_file())).map(drop)
    };
    assert_eq!(with("keys = 'channels/wechat.toml'"), Ok(()));
    assert_eq!(with("keys = 'channels/hk.toml'\naccount_set = 'hk'"), Ok(()));
    let error = with("keys = 'channels/hk.toml'").unwrap_err();
    assert!(error.contains("channels[2].keys") && error.contains("wechat-code"), "{error}");
}

#[test]
fn a_providers_sandbox_needs_its_key() {
    for host in [
        "openapi-sandbox.dl.alipaydev.com",
        "OpenAPI.AlipayDev.com.:443/",
        "gateway.test.95516.com",
    ] {
        let text =
            valid_file() + &BARCODE.replace(".com\"]", &format!(".com\", 'https://{host}']"));
        let error = parse(&text).unwrap_err();
        assert!(
            error.contains("channels[1].access") && error.contains("sandbox = true"),
            "{error}"
        );
        parse(&text.replace(PRODUCT, &format!("{PRODUCT}\nsandbox = true"))).unwrap();
    }
    for host in ["openapi.alipay.com", "gateway.95516.com"] {
        parse(&(valid_file() + &BARCODE.replace("api.mch.weixin.qq.com", host))).unwrap();
    }
}

#[test]
fn a_route_whose_condition_has_lost_its_last_value_is_rejected() {
    let text = valid_file() + &BARCODE.replace("scenes = [\"POS\"]", "merchants = []");
    let error = parse(&text).unwrap_err();
    assert!(error.contains("an empty list would match every payment"), "{error}");
}
