mod cards;
mod console;
mod fee_rates;
mod qfpay;
mod reference;
mod risk;
mod routes;

use super::*;
use crate::init::{InitOptions, init};

/// The file `init` writes for site 1 of two.
fn valid_file() -> String {
    let dir = tempfile::tempdir().unwrap();
    let options = InitOptions::for_test(dir.path(), 2);
    init(&options).unwrap();
    std::fs::read_to_string(dir.path().join("site-1.toml")).unwrap()
}

fn parse(text: &str) -> Result<Config, String> {
    Config::parse(Path::new("/etc/payswitch/site-1.toml"), text).map_err(|error| error.to_string())
}

/// Replaces `from`, which must occur, with `to`, and returns the resulting error.
fn error_with(good: &str, from: &str, to: &str) -> String {
    assert!(good.contains(from), "{from}");
    parse(&good.replacen(from, to, 1)).expect_err(to)
}

#[test]
fn resolves_paths_units_and_defaults() {
    let config = parse(&valid_file()).unwrap();
    assert_eq!(config.data_dir, Path::new("/etc/payswitch/data/site-1"));
    assert_eq!(config.gateway.in_flight_max, 4096);
    assert_eq!(config.this_site().server_name, "site-1.site.payswitch");
    let engine = config.engine(7);
    assert_eq!((engine.shard, engine.sync_wait_us), (7, 2_000_000));
    assert_eq!(engine.channels[0].reply_timeout_us, 1_000_000);
    assert_eq!(engine.channels[0].query_plan_us[0], 200_000);
    assert_eq!(engine.default_route, [1]);
    assert_eq!(engine.channels[0].max_msg_life_us, 0, "no guarantee stays none");
    let bounded = valid_file()
        .replace("fence_on_cancel = true", "fence_on_cancel = true\nmax_msg_life_ms = 1500");
    let engine = parse(&bounded).unwrap().engine(7);
    // With this reply_timeout_ms, a request may wait one second for the link's writer.
    let own_us = 1_440_000 + LEASE_WAIT_US + 1_000_000;
    assert_eq!(engine.channels[0].max_msg_life_us, 1_500_000 + own_us, "of several sites");
}

#[test]
fn missing_keys_have_the_values_that_init_writes() {
    let keys = ["card_like_tokens", "card_like_texts", "hashed_refund_numbers", "first_level"];
    let silent = keys.iter().fold(valid_file(), |text, key| text.replace(key, "#"));
    let config = parse(&silent).unwrap();
    assert!(!config.gateway.card_like_tokens && !config.gateway.card_like_texts);
    assert!(config.engine(0).channels[0].rules.hashed_refund_ids);
    assert!(!config.log.create && config.levels().namespace.is_set());
}

#[test]
fn a_new_log_lacks_a_namespace_only_on_request() {
    let has_namespace = |keys: &str| {
        let text = valid_file().replace("first_level", &format!("{keys} #"));
        parse(&text).ok().map(|config| config.levels().namespace.is_set())
    };
    let keys = ["first_level = 8", "namespace = true", "namespace = false"];
    assert_eq!(keys.map(has_namespace), [Some(true), Some(true), Some(false)]);
}

#[test]
fn a_first_level_below_the_floor_means_the_floor() {
    let config = parse(&valid_file().replace("first_level", "first_level = 1 #")).unwrap();
    assert_eq!(config.levels().first, crate::engine::Level::FLOOR);
}

/// For every valid configuration, the lease ends before any site starts an election, and outlasts a
/// round trip plus one lost heartbeat.
#[test]
fn time_outs_follow_from_the_round_trip() {
    let good = valid_file();
    let timing = |text: &str| {
        let text = good.replacen("[replication]", &format!("[replication]\n{text}"), 1);
        parse(&text).unwrap().timing()
    };
    let (near, far) = (timing(""), timing("round_trip_ms = 60"));
    assert_eq!(near, crate::replica::Timing::default());
    assert_eq!((near.heartbeat_us(), near.lease_us()), (15_000, 72_000));
    assert_eq!((far.heartbeat_us(), far.election_us()), (90_000, 480_000));
    assert_eq!(far.lease_us(), 432_000);
    assert_eq!(timing("round_trip_ms = 3"), near, "pauses do not become shorter");
    assert_eq!(timing("election_ms = 240").election_us(), 240_000);
    for election_ms in [60, 61, 63, 87, 999, 9_999, 10_000] {
        let actual = timing(&format!("election_ms = {election_ms}")).election_us() / 1_000;
        assert_eq!(actual, election_ms, "as it is compared between sites, and printed");
    }
    for round_trip_ms in 1..=200 {
        let own = timing(&format!("round_trip_ms = {round_trip_ms}"));
        let least = (round_trip_ms * 6).max(50);
        let least = timing(&format!("round_trip_ms = {round_trip_ms}\nelection_ms = {least}"));
        for timing in [own, least] {
            let needs = round_trip_ms * 1_000 + 2 * timing.heartbeat_us();
            assert!(needs < timing.lease_us(), "{round_trip_ms}: {timing:?}");
            assert!(timing.lease_us() < timing.election_us(), "{round_trip_ms}: {timing:?}");
        }
    }
}

#[test]
fn network_delay_does_not_count_as_queueing() {
    let waits_ms = |round_trip_ms: u64, sites: usize| {
        let mut config = parse(&valid_file()).unwrap();
        config.replication.round_trip_ms = round_trip_ms;
        config.sites.truncate(sites);
        config.queue_delay_max_us() / 1_000
    };
    assert_eq!([waits_ms(10, 3), waits_ms(60, 3), waits_ms(60, 1)], [100, 300, 100]);
}

#[test]
fn the_lease_is_added_to_the_message_lifetime() {
    let text = valid_file().replacen("[replication]", "[replication]\nelection_ms = 2000", 1);
    let text =
        text.replace("fence_on_cancel = true", "fence_on_cancel = true\nmax_msg_life_ms = 60000");
    let life_us = parse(&text).unwrap().engine(0).channels[0].max_msg_life_us;
    assert_eq!(life_us, 60_000_000 + 1_800_000 + LEASE_WAIT_US + 1_000_000);
}

#[test]
fn every_bad_value_is_named_with_what_is_allowed() {
    let good = valid_file();
    let cases = [
        ("site = 1\n", "site = 3\n", "site: 3; allowed: the id of one of the 2 [[sites]]"),
        ("[books]", "[books]\nkeep_days = 0", "books.keep_days: 0; allowed: 1 to 36500"),
        (
            "[books]",
            "[books]\ndir = \"data\"",
            "books.dir: \"data\"; allowed: a separate directory",
        ),
        ("\"+00:00\"", "\"+8\"", "\"+8\"; allowed: a UTC offset"),
        ("receipt_key", "# receipt_key", "books: missing field `receipt_key`"),
        ("shards = 12", "shards = 0", "shards: 0; allowed: 1 to 900"),
        ("shards = 12", "cell = 1", "cell: 1; this cluster is cell 0"),
        ("shards = 12", "shards = 1000", "shards: 1000"),
        ("shards = 12", "shards = \"12\"", "shards: invalid type"),
        ("shards = 12", "shards = -1", "shards: invalid value"),
        ("shards = 12", "shard = 12", "shard: unknown key"),
        (
            "default_route = [1]",
            "default_route = [2]",
            "default_route: 2; allowed: the `number` of",
        ),
        ("default_route = [1]", "default_route = []", "default_route: []"),
        ("default_route = [1]", "default_route = [1, 1]", "each channel once"),
        ("default_route = [1]", "", "at least one channel ID, unless there are [[routes]]"),
        ("id = 2", "id = 3", "sites[1].id: 3"),
        ("id = 2", "voter = \"no\"\nid = 2", "sites[1]: invalid type"),
        ("peer = \"127.0.0.1:7401\"", "peer = \"127.0.0.1:7400\"", "sites[0].peer"),
        (
            "peer = \"127.0.0.1:7401\"",
            "peer = \"here\"",
            "sites[0]: \"here\" is not an address; expected IP:PORT or NAME:PORT",
        ),
        ("\"site-2.site.payswitch\"", "\"a b\"", "sites[1].server_name: \"a b\""),
        ("[log]", "[log]\nspeed = 1", "log: unknown field `speed`"),
        ("[log]", "[log]\nsegment_mib = 0", "log.segment_mib: 0; allowed: 1 to 4096"),
        ("[log]", "[log]\nbatch_max_kib = 16388", "log.batch_max_kib: 16388; allowed: 64 to 16384"),
        ("[gateway]", "[gateway]\nstreams_max = 1025", "streams_max: 1025; allowed: 1 to 1024"),
        (
            "[log]",
            "[log]\nbatch_max_kib = 65536",
            "log.batch_max_kib: 65536; allowed: at most half",
        ),
        (
            "keep_mib = 1024",
            "keep_mib = 1\ncheckpoint_mib = 0",
            "log.keep_mib: 1; allowed: only 0 while",
        ),
        (
            "keep_mib = 1024",
            "keep_mib = 0",
            "log.archive_mib: 16384; allowed: only with log.keep_mib",
        ),
        ("[log]", "[log]\nbackend = \"fast\"", "log: unknown variant `fast`"),
        ("[messages]", "[messages]\nformat = \"xml\"", "messages: unknown variant `xml`"),
        (
            "[log]",
            "[log]\nbatch_max_kib = 1026",
            "log.batch_max_kib: 1026; allowed: a multiple of 4",
        ),
        (
            "[worker]",
            "[worker]\nblock_max_bytes = 4194304",
            "worker.block_max_bytes: 4194304; allowed: 32768 to 4190208",
        ),
        (
            "[replication]",
            "[replication]\nround_trip_ms = 0",
            "replication.round_trip_ms: 0; allowed: 1 to 200",
        ),
        ("[replication]", "[replication]\nround_trip_ms = 201", "replication.round_trip_ms: 201"),
        ("[replication]", "[replication]\nelection_ms = 49", "replication.election_ms: 49"),
        (
            "[replication]",
            "[replication]\nelection_ms = 59",
            "election_ms: 59; allowed: 0, or at least 60",
        ),
        (
            "[replication]",
            "[replication]\nround_trip_ms = 60\nelection_ms = 359",
            "election_ms: 359; allowed: 0, or at least 360: with less, sites 60 ms",
        ),
        ("[replication]", "[replication]\nlease_ms = 100", "replication: unknown field `lease_ms`"),
        ("[worker]", "[worker]\nblock_max_bytes = 1", "worker.block_max_bytes: 1"),
        ("[worker]", "[worker]\nqueue_delay_max_ms = 0", "worker.queue_delay_max_ms: 0"),
        ("[engine]", "[engine]\nsync_wait_ms = 1", "engine.sync_wait_ms: 1"),
        ("[engine]", "[engine]\nexpire_max_h = 169", "engine.expire_max_h: 169; allowed: 1 to 168"),
        (
            "\n[[channels]]\n",
            "\n[[channels]]\nqueue_budget_ms = 600001\n",
            "queue_budget_ms: 600001",
        ),
        ("\n[[channels]]\n", "\n[[channels]]\nqueue_budget_ms = 2\n", "queue_budget_ms: 2;"),
        ("[gateway]", "[gateway]\nin_flight_max = 0", "gateway.in_flight_max: 0"),
        ("[gateway]", "[gateway]\nkeep_alive_ms = 2999", "gateway.keep_alive_ms: 2999"),
        ("[gateway]", "[gateway]\ninitial_mtu = 100", "gateway.initial_mtu: 100"),
        ("[gateway]", "[gateway]\nreceive_window_kib = 128", "gateway.receive_window_kib: 128"),
        (
            "listen = \"127.0.0.1:7402\"",
            "listen = \"10.0.0.1:7402\"",
            "admin.listen: 10.0.0.1:7402; allowed: a loopback address",
        ),
        ("admin_key =", "# admin_key =", "admin.admin_cert"),
        (
            "127.0.0.1:7403\"    ",
            "127.0.0.1:7402\"    ",
            "admin.tls_listen: 127.0.0.1:7402; allowed",
        ),
        ("shards = 12", "shard = 12", "shard: unknown key; expected one of `cluster`, `site`"),
        ("kind = \"native\"", "kind = \"telex\"", "channels[0]: unknown variant `telex`"),
        ("queryable = true ", "# ", "channels[0]: missing field `queryable`"),
        ("name = \"native-1\"", "name = \"\"", "channels[0].name: \"\""),
        ("number = 1", "number = 4", "channels[0].number: 4"),
        (
            "fence_on_cancel = true",
            "fence_on_cancel = true\nmax_msg_life_ms = 999",
            "channels[0].max_msg_life_ms: 999; allowed: 0, or 1000 to 604800000: it must cover",
        ),
        (
            "reply_timeout_ms = 1000",
            "max_msg_life_ms = 2999\nreply_timeout_ms = 60000",
            "channels[0].max_msg_life_ms: 2999; allowed: 0, or 3000",
        ),
        ("reply_timeout_ms = 1000", "reply_timeout_ms = 0", "channels[0].reply_timeout_ms: 0"),
        ("query_plan_ms = [200,", "query_plan_ms = [1,", "channels[0].query_plan_ms[0]: 1"),
        (
            "fence_on_cancel = true",
            "fence_on_cancel = true\nmanual_after_ms = 5",
            "channels[0].manual_after_ms: 5",
        ),
        ("name = \"gw-1\"", "name = \"GW\"", "gateways[0].name: \"GW\""),
        ("[keys]", "[key]", "keys: missing"),
        ("[[channels]]", "[channels]", "channels: is a table; expected [[channels]]"),
    ];
    for (from, to, expected) in cases {
        let error = error_with(&good, from, to);
        assert!(error.contains(expected), "{to}\n  gave: {error}\n  expected: {expected}");
    }
}

#[test]
fn the_cluster_is_a_number_in_hex() {
    let good = valid_file();
    let line = good.lines().find(|line| line.starts_with("cluster")).unwrap();
    for bad in ["\"\"", "\"0\"", "\"xyz\"", "\"+1\"", "\"12345678123456781\"", "7"] {
        let error = error_with(&good, line, &format!("cluster = {bad}"));
        assert!(error.contains("cluster: "), "{bad}: {error}");
    }
    let config = parse(&good.replacen(line, "cluster = \"00ff\"", 1)).unwrap();
    assert_eq!(config.cluster, 255);
}

#[test]
fn routes_are_checked() {
    let good = valid_file();
    let with = |route: &str| parse(&format!("{good}\n[[routes]]\n{route}\n"));
    let config = with("methods = [\"QR_CODE\"]\ncurrencies = [\"CNY\"]\nchannels = [1]").unwrap();
    let rule = &config.engine(0).routes[0];
    assert_eq!((rule.methods.len(), rule.currencies.len()), (1, 1));
    let cases = [
        ("methods = [\"CASH\"]\nchannels = [1]", "routes[0].methods: \"CASH\"; allowed: WALLET"),
        ("currencies = [\"cny\"]\nchannels = [1]", "routes[0].currencies: \"cny\""),
        ("merchants = [\"a b\"]\nchannels = [1]", "routes[0].merchants: \"a b\""),
        ("amount_min = 5\namount_max = 4\nchannels = [1]", "routes[0].amount_max: 4"),
        ("channels = [9]", "routes[0].channels: 9"),
        ("channel = [1]", "routes[0]: unknown field `channel`"),
    ];
    for (route, expected) in cases {
        let error = with(route).expect_err(route);
        assert!(error.contains(expected), "{route}: {error}");
    }
}

#[test]
fn a_channel_that_cannot_prove_failure_cannot_fail_over() {
    let good = valid_file();
    let start = good.find("[[channels]]").unwrap();
    let end = good.find("[[gateways]]").unwrap();
    let second = good[start..end]
        .replace("number = 1", "number = 2")
        .replace("name = \"native-1\"", "name = \"blind\"")
        .replace("idempotent_pay = true", "idempotent_pay = false")
        .replace("queryable = true", "queryable = false")
        .replace("reversible = true", "reversible = false");
    let text = format!("{good}\n{second}");
    assert!(parse(&text.replace("default_route = [1]", "default_route = [1, 2]")).is_ok());
    let error = parse(&text.replace("default_route = [1]", "default_route = [2, 1]")).unwrap_err();
    assert!(error.contains("default_route: 2; allowed: only as the last"), "{error}");
}

#[test]
fn an_adapter_channel_needs_a_product_keys_and_addresses() {
    let entry = r#"
[[channels]]
number = 2
name = "wechat-code"
kind = "wechatpay"
product = "code"
keys = "channels/wechat.toml"
access = ["https://api.mch.weixin.qq.com"]

[[routes]]
methods = ["MICROPAY"]
channels = [2]
"#;
    let text = valid_file() + entry;
    let config = parse(&text).unwrap();
    assert_eq!(config.channels[1].keys, Path::new("/etc/payswitch/channels/wechat.toml"));
    let channel = &config.engine(0).channels[1];
    assert!(channel.provider.is_some() && !channel.idempotent_pay && channel.queryable);
    assert_eq!(channel.reverse_after_us, 45_000_000);
    assert!(!channel.rules.offers);
    let stated = parse(&text.replace("product =", "connections = 7\nproduct =")).unwrap();
    for (open_files, each) in [(1_024, 256), (8_000, 1_000), (u64::MAX, 2_048)] {
        let mut channels =
            [&config.channels[..], &config.channels[1..], &stated.channels[1..]].concat();
        super::providers::size_pools(&mut channels, open_files);
        assert_eq!(Vec::from_iter(channels.iter().map(|it| it.connections)), [1, each, each, 7]);
    }
    let callbacks =
        "[notices]\nlisten = \"127.0.0.1:7480\"\npublic = \"https://pay.example.com\"\n";
    let orders = text.replace("\"code\"", "\"order\"").replace("MICROPAY", "QR_CODE");
    let stated = orders.replace("product =", "payer_plan_ms = [10000, 30000]\nproduct =");
    assert_eq!(parse(&(stated + callbacks)).unwrap().engine(0).channels[1].slow_poll_us, 0);
    let channel = &parse(&(orders + callbacks)).unwrap().engine(0).channels[1];
    assert!(channel.rules.offers);
    assert_eq!(channel.payer_plan_us, [10_000_000, 30_000_000]);
    assert_eq!(channel.slow_poll_us, 300_000_000);
    let cases = [
        ("\"code\"", "\"refund\"", "channels[1]: product: \"refund\"; allowed: code, order"),
        ("\"code\"", "\"order\"", "notices: missing; channel \"wechat-code\" with product"),
        ("\"code\"", "\"order\"", "routes[0].channels: 2; allowed: only in"),
        ("product = \"code\"\n", "", "channels[1]: missing key product"),
        (
            "product =",
            "queryable = true\nproduct =",
            "channels[1]: queryable: not allowed for kind",
        ),
        ("https://", "http://", "channels[1].access: \"http://api.mch.weixin.qq.com\"; allowed:"),
        ("[\"MICROPAY\"]", "[\"MICROPAY\", \"CARD\"]", "routes[0].channels: 2; allowed: only in"),
        ("default_route = [1]", "default_route = [2]", "default_route: 2; allowed: only in"),
        ("\"wechatpay\"", "\"abacus\"", "unknown variant `abacus`"),
        ("\"code\"\n", "\"code\"\nauthorise_max_h = 1\n", "channels[1].authorise_max_h: 1"),
        ("\n[[channels]]\n", "\n[[channels]]\nsharing = true\n", "channels[0].sharing: true"),
    ];
    let error = error_with(&text, "product =", "executes_within_ms = 5000\nproduct =");
    assert!(error.contains("executes_within_ms: 5000; allowed: only on"), "{error}");
    let renewals = text.replace("\"code\"", "\"agreement\"").replace("MICROPAY", "WALLET");
    let renewals =
        renewals.replace("product =", "executes_within_ms = 5000\nproduct =") + callbacks;
    assert_eq!(parse(&renewals).unwrap().engine(0).channels[1].rules.executes_within_us, 5_000_000);
    let error = error_with(&renewals, "executes_within_ms = 5000", "executes_within_ms = 0");
    assert!(error.contains("executes_within_ms: 0; allowed: 1000 to 259200000"), "{error}");
    let sharing = text.replace("\"code\"\n", "\"code\"\nsharing = true\n");
    assert!(parse(&sharing).unwrap().engine(0).channels[1].sharing);
    let error = error_with(&sharing, "\n[engine]\n", "\n[engine]\nrefunds_per_order_max = 75\n");
    assert!(error.contains("at most 74"), "{error}");
    for (from, to, expected) in cases {
        let error = error_with(&text, from, to);
        assert!(error.contains(expected), "{to}: {error}");
    }
}

#[test]
fn callbacks_have_an_address_that_providers_can_reach() {
    let section = r#"
[notices]
listen = "0.0.0.0:7480"
cert = "certs/notices.pem"
key = "certs/notices.key"
public = "https://pay.example.com/notice/"
"#;
    let text = valid_file() + section;
    let config = parse(&text).unwrap();
    assert_eq!(config.channels[0].callback_url, "https://pay.example.com/notice/native-1");
    let callbacks = config.callbacks.unwrap();
    assert_eq!(callbacks.cert.unwrap(), Path::new("/etc/payswitch/certs/notices.pem"));
    let long = format!("notice/{}", "x".repeat(200));
    let cases = [
        (
            "cert = \"certs/notices.pem\"\n",
            "",
            "notices.cert: set both notices.cert and notices.key",
        ),
        ("https://pay", "http://pay", "notices: url: expected https://HOST/PATH"),
        ("notice/", "notice?a=1", "notices.public: https://pay.example.com/notice?a=1; allowed:"),
        ("notice/", &long, "allowed: at most 200 characters"),
    ];
    for (from, to, expected) in cases {
        let error = error_with(&text, from, to);
        assert!(error.contains(expected), "{to}: {error}");
    }
    let plain = text.replace("cert = \"certs/notices.pem\"\nkey = \"certs/notices.key\"\n", "");
    let error = parse(&plain).unwrap_err();
    assert!(error.contains("notices.listen: 0.0.0.0:7480; allowed: a loopback"), "{error}");
    assert!(parse(&plain.replace("0.0.0.0:7480", "127.0.0.1:7480")).is_ok());
}

#[test]
fn all_problems_are_listed_at_once() {
    let text = valid_file()
        .replace("shards = 12", "shards = 0")
        .replace("[log]", "[log]\nsegment_mib = 0")
        .replace("name = \"gw-1\"", "name = \"\"");
    let error = parse(&text).unwrap_err();
    assert!(error.contains("3 problems"), "{error}");
    let text = text.replace("[worker]", "[worker]\nx = 1").replace("[engine]", "[engine]\ny = 1");
    let error = parse(&text).unwrap_err();
    assert!(
        error.contains("2 problems") && error.contains("`x`") && error.contains("`y`"),
        "{error}"
    );
}

#[test]
fn unreadable_files_are_named() {
    let missing = Config::load(Path::new("/nonexistent/site.toml")).unwrap_err().to_string();
    assert!(missing.contains("/nonexistent/site.toml"), "{missing}");
    let error = parse("site = ").unwrap_err();
    assert!(error.contains("not valid TOML") && error.contains("line 1"), "{error}");
}

#[test]
fn a_view_validates_only_its_own_sections() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("site.toml");
    let broken =
        valid_file().replace("shards = 12", "shards = 0\nunknown = 1") + "[[channels]]\n[http]\n";
    std::fs::write(&path, &broken).unwrap();
    Config::load(&path).unwrap_err();
    assert_eq!(AdminView::load(&path).unwrap().admin.ca, dir.path().join("certs/ca.pem"));
    let books = BooksView::load(&path).unwrap().books.unwrap();
    assert_eq!(books.dir, dir.path().join("data/site-1/books"));
    for (from, to, named) in [("site = 1", "site = 9", "site: 9"), ("tls_listen", "tls", "admin: ")]
    {
        std::fs::write(&path, broken.replace(from, to)).unwrap();
        let error = AdminView::load(&path).unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("shards"), "{error}");
    }
}

#[test]
fn plain_http_beyond_loopback_needs_plain_from() {
    const PLAIN: &str = "plain_from = ['10.0.0.0/8']";
    for (section, rest) in [
        ("http", "gateway_cert = 'a'\ngateway_key = 'b'"),
        ("notices", "public = 'https://pay.example'"),
    ] {
        let text = valid_file() + &format!("[{section}]\nlisten = '0.0.0.0:1'\n{PLAIN}\n{rest}");
        let config = parse(&text).unwrap();
        let port = config.http.or(config.callbacks.map(|callbacks| callbacks.port())).unwrap();
        let peers =
            ["10.0.0.0/8", "127.0.0.0/8", "::1"].map(|it| merchants::parse_range(it).unwrap());
        assert_eq!((port.plain_from.peers(), port.proxies), (Some(peers.to_vec()), Vec::new()));
        for (to, named) in [
            ("plain_from = []", ".listen: 0.0.0.0:1"),
            ("plain_from = ['proxy']", "expected addresses"),
            ("plain_from = ['::1']\ncert = 'c'\nkey = 'k'", ".plain_from: cannot be combined"),
        ] {
            let error = error_with(&text, PLAIN, to);
            assert!(error.contains(named), "{error}");
        }
    }
}

#[test]
fn limits_of_callbacks_and_webhooks_have_ranges() {
    let secret = format!("whsec_{}", "A".repeat(32));
    let text = format!(
        "{}\n[notices]\nlisten = '127.0.0.1:1'\npublic = 'http://127.0.0.1:1'\n\
         [http]\nlisten = '127.0.0.1:2'\ngateway_cert = 'a'\ngateway_key = 'b'\n\
         [[webhooks]]\nname = 'a'\nurl = 'http://127.0.0.1:3'\nsecret = '{secret}'\n\
         merchants = ['*']\n",
        valid_file()
    );
    let with = parse(&text).unwrap().site_connections();
    let without = parse(&valid_file()).unwrap().site_connections();
    assert_eq!(with - without, crate::open_files::for_callbacks(4_096) as u64);
    for (table, key) in [
        ("[notices]", "threads"),
        ("[notices]", "connections_max"),
        ("[http]", "webhook_requests_max"),
        ("[http]", "webhook_connections_max"),
        ("[[webhooks]]", "requests_max"),
    ] {
        for value in [0, 65_537] {
            let (from, to) = (format!("\n{table}\n"), format!("\n{table}\n{key} = {value}\n"));
            let error = error_with(&text, &from, &to);
            assert!(error.contains(&format!(".{key}: {value}; allowed: ")), "{error}");
        }
    }
}
