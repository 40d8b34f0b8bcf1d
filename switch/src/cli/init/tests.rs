use super::*;
use crate::config::Config;
use crate::init::FirstStart;
use clap::Parser;
use std::fs;
use std::os::unix::fs::PermissionsExt;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: InitArgs,
}

fn run_init(rest: &[&str], typed: &str) -> Result<String, Failure> {
    let start = ["init", "--production", "--dir"];
    let args = Command::try_parse_from([&start[..], rest].concat()).unwrap().args;
    let mut out = Vec::new();
    run(&mut out, &mut typed.as_bytes(), args)?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn init_prompts_for_missing_options_and_like_derives_other_sites() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let (first, second) = (path("1"), path("2"));
    let (data_dir, staff, ca) = (path("data"), path("staff"), path("staff/ca"));
    let given = [&first, "--site", "1", "--data-dir", &data_dir, "--hosts", "10.0.0.1,pay-2"];
    let given = [&given[..], &["--staff-dir", &staff]].concat();
    let missing = run_init(&given, "bank=10.0.9.1:7490\n").unwrap_err();
    assert_eq!(missing.message, "missing value: answer the prompt, or pass --gateways");
    assert!(!dir.path().join("1").exists());
    let wrong = run_init(&given, "bank=10.0.9.1\nshop\nalice,bob\n").unwrap_err();
    assert!(wrong.message.contains("expected IP:PORT"), "{}", wrong.message);
    assert!(!dir.path().join("1").exists());

    let output = run_init(&given, "bank=10.0.9.1:7490\nshop, till\nalice,bob\n").unwrap();
    for part in ["--site 2 --like", "till.gateway.payswitch", "bank.channel.payswitch"] {
        assert!(output.contains(part), "{part}: {output}");
    }
    run_init(&[&second, "--site", "2", "--like", &first, "--ca", &ca], "").unwrap();
    let none = run_init(&[&path("3"), "--site", "3", "--like", &first], "").unwrap_err();
    assert!(none.message.contains("the id of one of the 2 [[sites]]"), "{}", none.message);

    let read =
        |site: &str, name: &str| fs::read_to_string(dir.path().join(site).join(name)).unwrap();
    assert_eq!(read("1", "kek.key"), read("2", "kek.key"));
    assert_eq!(read("1", "receipt.key"), read("2", "receipt.key"));
    let [one, two] = ["1", "2"].map(|site| read(site, "site.toml"));
    assert_eq!(one.replace("\nsite = 1\n", "\nsite = 2\n"), two);
    assert!(!one.contains("[[tokens]]") && !one.contains("trust_certificate"), "{one}");
    for site in ["1", "2"] {
        let site = dir.path().join(site);
        let config = Config::load(&site.join("site.toml")).unwrap();
        assert_eq!(config.bootstrap.merchants, None);
        let mode = |name: &str| {
            let mode = fs::metadata(site.join(name)).unwrap().permissions().mode();
            mode & 0o777
        };
        assert_eq!(mode(""), 0o750);
        for key in ["kek.key", "receipt.key", "certs/site.key", "certs/local.key"] {
            assert_eq!(mode(key), 0o600, "{key}");
        }
        let mut out = Vec::new();
        crate::cli::check::check(&mut out, &site.join("site.toml")).unwrap();
    }
}

/// A directory for sites, which `@` stands for in commands.
struct Root(tempfile::TempDir);

impl Root {
    const NATIVE: &str = "--channel bank=127.0.0.1:1 --gateways shop";

    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn init(&self, line: &str, typed: &str) -> Result<String, String> {
        // The defaults are outside the root.
        let (option, dir) = if line.contains("--like") {
            ("--ca", "@/staff/ca")
        } else {
            ("--staff-dir", "@/staff")
        };
        let line =
            if line.contains(option) { line.into() } else { format!("{line} {option} {dir}") };
        let line = line.replace('@', self.0.path().to_str().unwrap());
        run_init(&Vec::from_iter(line.split_whitespace()), typed).map_err(|failure| failure.message)
    }

    fn first(&self, more: &str, typed: &str) -> Result<String, String> {
        let hosts = "127.0.0.1,127.0.0.2,127.0.0.3";
        self.init(&format!("@/1 --site 1 --data-dir @/data --hosts {hosts} {more}"), typed)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn edit(&self, name: &str, from: &str, to: &str) {
        fs::write(self.path(name), self.read(name).replace(from, to)).unwrap();
    }

    fn permit(&self, dir: &str) -> Option<FirstStart> {
        let config = Config::load(&self.path(dir).join("site.toml")).unwrap();
        FirstStart::find(&config, crate::clock::now().wall_us / 1_000_000)
    }

    /// Derives a site from site 1. Returns whether it may create a log.
    fn is_permitted(&self, site: u16, dir: &str) -> bool {
        let output = self.init(&format!("@/{dir} --site {site} --like @/1 --force"), "").unwrap();
        assert_eq!(output.contains("was set up before"), self.permit(dir).is_none(), "{output}");
        self.permit(dir).is_some()
    }
}

#[test]
fn providers_get_channels_routes_and_templates_whose_placeholders_check_lists() {
    let root = Root::new();
    root.first("", "wechatpay,alipay:order,unionpay,iso8583,http\nhttps://pay.example/\nal,bo\n")
        .unwrap();
    let path = root.path("1/site.toml");
    let config = Config::parse(&path, &root.read("1/site.toml")).unwrap();
    let route = |method: &str| {
        let route = config.routes.iter().find(|route| route.methods == [method]).unwrap();
        let name = |id: &u16| config.channels[usize::from(*id) - 1].name.clone();
        Vec::from_iter(route.channels.iter().map(name)).join(" ")
    };
    assert_eq!(route("MICROPAY"), "wechatpay-code unionpay-code http-charge");
    assert_eq!(route("QR_CODE"), "wechatpay-order alipay-order unionpay-order http-order");
    assert_eq!(route("CARD"), "iso8583-purchase http-charge");
    assert_eq!(config.channels[2].callback_url, "https://pay.example/notice/alipay-order");
    assert!(config.default_route.is_empty() && config.http.unwrap().listen.ip().is_loopback());

    let listed = crate::cli::check::check(&mut Vec::new(), &path).unwrap_err().message;
    for key in ["mchid", "appid", "app_id", "mer_id", "acquirer", "terminals", "vault", "access"] {
        assert!(listed.contains(&format!(", {key}: replace FILL_IN")), "{key}: {listed}");
    }
    assert!(Config::load(&path).unwrap_err().to_string().contains("replace FILL_IN"));
    assert_eq!(root.init("@/2 --site 2 --like @/1", ""), Err(listed));
}

#[test]
fn providers_without_an_account_of_the_platform_have_no_account_to_fill_in() {
    let init = |root: &Root, providers, no_account| {
        let options = format!("--provider {providers} --no-account {no_account}");
        root.first(&format!("{options} --public https://pay.example"), "al,bo\n")
    };
    for (providers, no_account, placeholders) in [
        ("wechatpay,wechatpay:global,alipay", "wechatpay,alipay", &[][..]),
        ("wechatpay:code-v2,alipay", "wechatpay", &["app_id", "server_ip"]),
        ("qfpay", "qfpay", &[]),
        ("wechatpay,alipay,qfpay", "wechatpay", &["app_id", "app_code"]),
    ] {
        let root = Root::new();
        let steps = init(&root, providers, no_account).unwrap();
        assert_eq!(steps.contains("payswitch try alipay-"), !placeholders.is_empty(), "{steps}");
        let checked = crate::cli::check::check(&mut Vec::new(), &root.path("1/site.toml"));
        let listed = checked.err().map(|it| it.message).unwrap_or_default();
        assert_eq!(listed.is_empty(), placeholders.is_empty(), "{listed}");
        assert_eq!(listed.matches("replace FILL_IN").count(), placeholders.len(), "{listed}");
        assert!(placeholders.iter().all(|it| listed.contains(it)), "{listed}");
    }
    for kind in ["alipay", "unionpay"] {
        let why = init(&Root::new(), "wechatpay,unionpay", kind).unwrap_err();
        assert!(why.starts_with(&format!("--no-account {kind}: expected")), "{why}");
    }
}

#[test]
fn wechat_api_v2_is_offered_and_replaces_the_barcodes_of_v3() {
    let init = |root: &Root, providers| {
        root.first(&format!("--provider {providers} --public https://pay.example"), "al,bo\n")
            .unwrap()
    };
    assert!(init(&Root::new(), "wechatpay").contains("add wechatpay:code-v2"));
    let root = Root::new();
    init(&root, "wechatpay,wechatpay:code-v2");
    let path = root.path("1/site.toml");
    let config = Config::load(&path).unwrap();
    assert_eq!(Vec::from_iter(config.channels.iter().map(|it| &it.product)), ["order", "code-v2"]);
    let v2 = &config.engine(0).channels[1];
    assert!(v2.in_doubt_alarm_us > 2 * v2.max_msg_life_us, "every reversal would raise an alarm");
    let listed = crate::cli::check::check(&mut Vec::new(), &path).unwrap_err().message;
    assert!(listed.contains("server_ip: replace FILL_IN"), "{listed}");
    assert!(root.read("1/channels/wechatpay.toml").contains("\napi_v2_key = "));
    root.edit("1/site.toml", "wechatpay-code-v2", &"n".repeat(30));
    assert!(Config::load(&path).unwrap_err().to_string().contains("at most 29 characters"));
}

#[test]
fn each_product_for_contracts_gets_the_v2_key_and_only_charges_have_a_rate() {
    for (product, rate) in [("agreement", Some(100)), ("sign", None)] {
        let root = Root::new();
        root.first(
            &format!("--provider wechatpay:{product} --public https://pay.example"),
            "al,bo\n",
        )
        .unwrap();
        let config = Config::load(&root.path("1/site.toml")).unwrap();
        assert_eq!(config.channels[0].charges_per_second, rate);
        assert!(config.callbacks.is_some());
        let keys = root.read("1/channels/wechatpay.toml");
        assert!(keys.contains("\napi_v2_key = ") && keys.contains("\nserver_ip = "), "{keys}");
    }
}

#[test]
fn a_native_channel_beside_providers_is_the_default_route() {
    let root = Root::new();
    root.first(&format!("{} --provider alipay:code", Root::NATIVE), "al,bo\n").unwrap();
    let config = Config::load(&root.path("1/site.toml")).unwrap();
    assert_eq!((&config.default_route, &config.routes[0].channels), (&vec![1], &vec![2]));
    let trusted = config.gateways.iter().map(|it| (it.name.as_str(), it.trust_certificate));
    assert_eq!(Vec::from_iter(trusted), [("shop", false), ("http", true)]);
}

#[test]
fn only_the_checkout_option_enables_the_portal_and_all_sites_share_its_key() {
    let provider = "--provider alipay:code --staff al,bo";
    let root = Root::new();
    root.first(provider, "").unwrap();
    assert!(!root.read("1/site.toml").contains("portal") && !root.path("1/portal.key").exists());

    for proxy in ["", "--plain-from 10.0.0.9"] {
        let root = Root::new();
        root.first(&format!("{provider} --checkout https://qr.example {proxy}"), "").unwrap();
        fs::write(root.path("1/channels/alipay.toml"), "").unwrap();
        root.init("@/2 --site 2 --like @/1", "").unwrap();
        let checkout = Config::load(&root.path("2/site.toml")).unwrap().checkout.unwrap();
        assert_eq!(checkout.listen.ip().is_loopback(), proxy.is_empty());
        let key = checkout.portal_key.unwrap();
        assert_eq!(fs::metadata(&key).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_to_string(key).unwrap(), root.read("1/portal.key"));
        assert_ne!(root.read("2/portal.key"), root.read("2/link.key"));
    }
}

#[test]
fn a_wrong_choice_is_named_and_writes_nothing() {
    let root = Root::new();
    for (more, typed, named) in [
        ("", "wechat\n", "allowed: wechatpay, alipay"),
        ("", "alipay:qr\n", "alipay has: code, order"),
        ("--provider alipay", "", "pass --public"),
        ("--provider alipay:code --checkout qr.example", "al,bo\n", "expected https://HOST"),
        ("--channel bank=127.0.0.1:1 --checkout https://qr.example", "", "needs --provider"),
        ("--provider alipay --public http://pay.example", "al,bo\n", "public"),
        ("--provider alipay --public pay.example", "al,bo\n", "--public: expected"),
        ("--provider alipay --public https://pay.example/notice/", "al,bo\n", "without /notice"),
        ("--provider alipay:code --plain-from proxy", "al,bo\n", "plain_from"),
        ("--provider alipay:code --port-base 65500", "al,bo\n", "--port-base"),
        (Root::NATIVE, "", "pass --staff"),
        (Root::NATIVE, "al\n", "--staff: "),
        (Root::NATIVE, "al,ca\n", "ca is reserved"),
    ] {
        let error = root.first(more, typed).unwrap_err();
        assert!(error.contains(named) && !root.path("1").exists(), "{named}: {error}");
    }
}

#[test]
fn hosts_that_tolerate_no_failure_by_mistake_get_a_warning() {
    let cases = [("a", None), ("a,b,c", None), ("a,b", Some("either")), ("a,b,a", Some("a twice"))];
    for (hosts, warning) in cases {
        let line = format!("@/1 --site 1 --data-dir @/data --hosts {hosts} {}", Root::NATIVE);
        let output = Root::new().init(&line, "al,bo\n").unwrap();
        assert_eq!(output.contains(warning.unwrap_or("warning")), warning.is_some(), "{output}");
    }
}

#[test]
fn a_host_name_may_have_an_address_of_either_family() {
    let has_v6 = std::net::UdpSocket::bind("[::1]:0").is_ok();
    for (hosts, is_v6) in [("site-1.test", has_v6), ("10.0.0.1", false), ("2001:db8::1", true)] {
        let root = Root::new();
        let line = format!("@/1 --site 1 --data-dir @/data --hosts {hosts} {}", Root::NATIVE);
        root.init(&line, "al,bo\n").unwrap();
        let config = Config::load(&root.path("1/site.toml")).unwrap();
        for listen in [config.gateway.listen, config.admin.tls_listen.unwrap()] {
            assert!(listen.ip().is_unspecified() && listen.is_ipv6() == is_v6, "{hosts}: {listen}");
        }
    }
}

#[test]
fn like_names_the_step_that_is_missing_and_writes_nothing() {
    let root = Root::new();
    root.first(Root::NATIVE, "al,bo\n").unwrap();
    fs::remove_file(root.path("staff/ca/ca.key")).unwrap();
    for (site, step) in [(4, "1/site.toml. Append"), (2, "from your secret store")] {
        let error = root.init(&format!("@/new --site {site} --like @/1"), "").unwrap_err();
        assert!(error.contains(step) && !root.path("new").exists(), "{error}");
    }
}

#[test]
fn like_copies_the_credentials_that_are_in_use_and_checks_the_result() {
    let root = Root::new();
    root.first("--provider http:charge", "al,bo\n").unwrap();
    root.edit("1/site.toml", "FILL_IN", "127.0.0.1");
    root.edit("1/channels/http.toml", "FILL_IN", "shop");
    let output = root.init("@/2 --site 2 --like @/1", "").unwrap();
    assert!(
        output.contains("service.token was not copied") && output.contains("check` fails"),
        "{output}"
    );

    for name in ["1/channels/service.token", "1/channels/unused.token", "outside.token"] {
        crate::secret::replace(&root.path(name), b"0123456789abcdef", true).unwrap();
    }
    let output = root.init("@/2 --site 2 --like @/1 --force", "").unwrap();
    assert!(output.contains("are valid") && !output.contains("warning"), "{output}");
    assert_ne!(root.read("1/certs/http.key"), root.read("2/certs/http.key"));
    for name in ["enable-timers", "http.token", "merchants.toml", "channels/unused.token"] {
        assert!(
            root.path("1").join(name).exists() && !root.path("2").join(name).exists(),
            "{name}"
        );
    }

    root.edit("1/channels/http.toml", "service.token", "../../outside.token");
    let output = root.init("@/far/3 --site 3 --like @/1", "").unwrap();
    assert!(
        output.contains("copy it yourself") && !root.path("far/outside.token").exists(),
        "{output}"
    );
}

#[test]
fn like_permits_a_new_log_once_for_each_site() {
    let root = Root::new();
    root.first(Root::NATIVE, "al,bo\n").unwrap();
    assert!(root.is_permitted(2, "2"));
    assert!(root.is_permitted(2, "2"), "an unused permit stays");
    root.permit("2").unwrap().revoke().unwrap();
    assert!(!root.is_permitted(2, "2") && !root.is_permitted(2, "new-2"));

    root.permit("1").unwrap().revoke().unwrap();
    assert!(!root.is_permitted(1, "new-1"));
    assert!(root.is_permitted(3, "3"), "a founder may come late");
}

#[test]
fn without_the_register_only_sites_that_cannot_have_run_are_permitted() {
    let root = Root::new();
    root.first(Root::NATIVE, "al,bo\n").unwrap();
    root.edit("1/site.toml", "id = 3\n", "id = 3\nvoter = false\n");
    let lose_register = || fs::remove_file(root.path("1/issued-sites")).unwrap();
    lose_register();
    assert!(root.is_permitted(2, "2"));
    lose_register();
    root.permit("2").unwrap().revoke().unwrap();
    assert!(!root.is_permitted(2, "2"));

    fs::create_dir_all(root.path("data/history")).unwrap();
    assert!(root.is_permitted(3, "3") && !root.is_permitted(2, "new-2"));
}

#[test]
fn a_certificates_host_has_no_port_and_is_no_identity() {
    let hosts = ["pay-1", "::1", "pay-1:7403", "al.admin.payswitch"];
    assert_eq!(hosts.map(|text| host(text).is_ok()), [true, true, false, false]);
}

#[test]
fn staff_needs_two_operators_and_a_directory_of_its_own() {
    for list in
        ["al", "al,AL", "al,bo=viewer", "al,bo,x=boss", "al,local", "al,ca", "al,../bo", "al,"]
    {
        assert!(crate::init::parse_staff(list).is_err(), "{list}");
    }
    let root = Root::new();
    let first =
        |dir: &str| root.first(&format!("{} --staff al,bo --staff-dir {dir}", Root::NATIVE), "");
    assert!(first("@/x/../1/staff").unwrap_err().contains("outside --dir"));
    assert!(!root.path("1").exists());
    assert!(first("@/staff").unwrap().contains("staff/ca/ca.key"));
    for key in ["staff/ca/ca.key", "staff/al/al.key"] {
        assert_eq!(fs::metadata(root.path(key)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    assert!(root.init("@/2 --site 2 --like @/1 --ca @/1/certs", "").unwrap_err().contains("--ca"));
    // Another cluster must not replace this one's CA.
    fs::remove_dir_all(root.path("1")).unwrap();
    assert!(first("@/staff").unwrap_err().contains("exists"));
}
