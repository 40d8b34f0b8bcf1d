mod alarms;

use super::*;
use std::path::Path;

pub(super) fn run(arguments: &[&str]) -> Result<String, Failure> {
    let cli = Cli::try_parse_from(std::iter::once(&"payswitch").chain(arguments))
        .map_err(|error| Failure::new(Exit::Usage, error))?;
    let mut out = Vec::new();
    cli.run(&mut out, |path| {
        let config = crate::config::Config::load(path)?;
        Err(Failure::new(Exit::Environment, format_args!("asked to serve site {}", config.site)))
    })?;
    Ok(String::from_utf8(out).unwrap())
}

pub(super) fn deployment(dir: &Path) -> String {
    let dir = dir.to_str().unwrap();
    run(&["init", "--dir", dir, "--sites", "2", "--merchants", "3", "--port-base", "7400"])
        .unwrap();
    format!("{dir}/site-2.toml")
}

#[test]
fn the_parser_is_sound() {
    Cli::command().debug_assert();
}

#[test]
fn what_init_writes_passes_check_and_reaches_serve() {
    let dir = tempfile::tempdir().unwrap();
    let config = deployment(dir.path());
    let summary = run(&["check", "--config", &config]).unwrap();
    for part in ["2 of 2", "127.0.0.1:7410 (QUIC)", "native-1 at 127.0.0.1:7490", "3 to bootstrap"]
    {
        assert!(summary.contains(part), "{part}: {summary}");
    }
    let served = run(&["serve", "--config", &config]).unwrap_err();
    assert_eq!(served, Failure::new(Exit::Environment, "asked to serve site 2"));
}

#[test]
fn check_validates_the_referenced_files() {
    let dir = tempfile::tempdir().unwrap();
    let config = deployment(dir.path());
    let broken = |file: &str, content: &str| {
        let path = dir.path().join(file);
        let good = std::fs::read(&path).unwrap();
        std::fs::write(&path, content).unwrap();
        let failure = run(&["check", "--config", &config]).unwrap_err();
        std::fs::write(&path, good).unwrap();
        assert_eq!(failure.exit, Exit::Usage);
        failure.message
    };
    assert!(broken("kek.key", "00").contains("64 hex digits"));
    assert!(broken("merchants.toml", "[[merchants]]\nid = \"/\"").contains("merchants[0].id"));
    let merchants = dir.path().join("merchants.toml");
    let good = std::fs::read(&merchants).unwrap();
    std::fs::write(&merchants, "[[merchants]]\nid = \"M\"\ngateways = [\"gw-77\"]").unwrap();
    let warned = run(&["check", "--config", &config]).unwrap();
    assert!(
        warned.contains("gateway gw-77 is not in [[gateways]], but merchant M refers"),
        "{warned}"
    );
    std::fs::write(&merchants, good).unwrap();
    assert!(broken("certs/site-2.pem", "").contains("contains no certificate"));
    assert!(broken("certs/site-2.key", "").contains("private key"));
    assert!(broken("certs/ca.pem", "x").contains("ca.pem"));
    assert!(run(&["check", "--config", &config]).is_ok());
}

#[test]
fn a_file_saved_on_windows_is_read_or_clearly_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let config = deployment(dir.path());
    let good = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, format!("\u{feff}{}", good.replace('\n', "\r\n"))).unwrap();
    assert!(run(&["check", "--config", &config]).unwrap().ends_with("valid\n"));
    let utf16 = |start: &[u16]| -> Vec<u8> {
        let units = start.iter().copied().chain(good.encode_utf16());
        units.flat_map(u16::to_le_bytes).collect()
    };
    for bytes in [utf16(&[0xfeff]), utf16(&[])] {
        std::fs::write(&config, bytes).unwrap();
        let rejected = run(&["check", "--config", &config]).unwrap_err();
        assert_eq!(rejected.exit, Exit::Usage);
        assert!(rejected.message.contains("save it as UTF-8"), "{}", rejected.message);
    }
}

#[test]
fn check_accepts_the_file_of_an_http_api_server() {
    let dir = tempfile::tempdir().unwrap();
    deployment(dir.path());
    let file = dir.path().join("http.toml");
    let file = file.to_str().unwrap();
    let text = std::fs::read_to_string(file).unwrap();
    let hook = "[[webhooks]]\nname = \"shop\"\nurl = \"https://shop.example/secret\"\n\
         secret = \"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\"\nmerchants = [\"*\"]\n";
    std::fs::write(file, format!("{text}\n{hook}")).unwrap();
    let output = run(&["check", "--config", file]).unwrap();
    let webhook = "webhook      shop at shop.example for all merchants\n";
    let payments = "127.0.0.1:7406 (HTTP), 1 configured client\n";
    for part in [payments, webhook, "http.pem for the sites, until", "valid\n"] {
        assert!(output.contains(part), "{part}: {output}");
    }
    std::fs::copy(dir.path().join("certs/gw-1.key"), dir.path().join("certs/http.key")).unwrap();
    let rejected = run(&["check", "--config", file]).unwrap_err();
    assert!(rejected.message.contains("belongs to another certificate"), "{}", rejected.message);
}

#[test]
fn failures_name_what_is_wrong_and_their_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let config = deployment(dir.path());
    let again = run(&["init", "--dir", dir.path().to_str().unwrap()]).unwrap_err();
    assert_eq!(again.exit, Exit::Usage);
    assert!(again.message.contains("--force"), "{}", again.message);
    let missing = run(&["serve", "--config", "/nonexistent.toml"]).unwrap_err();
    assert_eq!(missing.exit, Exit::Usage);
    assert!(missing.message.contains("/nonexistent.toml"), "{}", missing.message);
    // Nothing listens on loopback port 1.
    let text = std::fs::read_to_string(&config).unwrap();
    let text = text.replace("tls_listen = \"127.0.0.1:7413\"", "tls_listen = \"127.0.0.1:1\"");
    std::fs::write(&config, text).unwrap();
    let unreachable = run(&["admin", "--config", &config, "status"]).unwrap_err();
    assert_eq!(unreachable.exit, Exit::Environment);
    assert!(unreachable.message.contains("is the site running?"), "{}", unreachable.message);
}

#[test]
fn wrong_usage_is_rejected_by_the_parser() {
    let admin = ["admin", "--config", "x"];
    let with = |rest: &[&'static str]| [&admin[..], rest].concat();
    for bad in [
        vec!["init"],
        with(&["limit", "set", "M1"]),
        with(&["--cert", "x", "status"]),
        with(&["decide", "M1", "1", "--note", "n"]),
        with(&["decide", "M1", "1", "--moved", "--not-moved", "--note", "n"]),
        with(&["decide", "M1", "--moved", "--note", "n"]),
        with(&["decide", "M1", "1", "--file", "x"]),
        with(&["decide", "--file", "x", "--moved"]),
        with(&["merchant", "suspend", "M1"]),
        with(&["merchant", "put", "x", "--replace", "--only-if-absent"]),
    ] {
        assert!(Cli::try_parse_from([&["payswitch"], &bad[..]].concat()).is_err(), "{bad:?}");
    }
    for good in [
        with(&["limit", "set", "M1", "--burst", "3"]),
        with(&["status", "--json"]),
        vec!["--config", "x", "admin", "status"],
        vec!["admin", "status", "--config", "x"],
        vec!["admin", "merchant", "show", "M1", "--config", "x"],
        vec!["serve"],
        with(&["decide", "--file", "x", "--note", "n"]),
        with(&["decide", "M1", "1", "--not-moved", "--note", "n"]),
    ] {
        assert!(Cli::try_parse_from([&["payswitch"], &good[..]].concat()).is_ok(), "{good:?}");
    }
}

#[test]
fn the_configuration_has_a_default_path() {
    let file = |named: Option<&str>, variable: Option<&str>| {
        config_file(named.map(Into::into), variable.map(Into::into))
    };
    assert_eq!(file(Some("a"), Some("b")), Ok("a".into()));
    assert_eq!(file(None, Some("b")), Ok("b".into()));
    for nobody in [file(None, None), file(None, Some(""))] {
        match nobody {
            Ok(path) => assert!(path == Path::new(CONFIG_FILE) && path.exists()),
            Err(failure) => {
                assert_eq!(failure.exit, Exit::Usage);
                assert!(failure.message.contains("--config FILE or PAYSWITCH_CONFIG"));
            }
        }
    }
}

#[test]
fn operators_work_from_the_command_line() {
    let site = crate::admin::testing::site();
    let config = site.config_file();
    let admin = |rest: &[&str]| run(&[&["admin", "--config", &config], rest].concat());

    let status = admin(&["status"]).unwrap();
    assert!(status.starts_with("site 1: ") && status.lines().count() > 12, "{status}");
    let json: serde_json::Value =
        serde_json::from_str(&admin(&["status", "--json"]).unwrap()).unwrap();
    assert_eq!(json["shards"].as_array().unwrap().len(), 12);

    for anywhere in
        [["--config", &config, "admin", "status"], ["admin", "status", "--config", &config]]
    {
        assert!(run(&anywhere).unwrap().starts_with("site 1: up, leads 12 shards\n"));
    }

    let merchants = site.dir.path().join("merchants.toml");
    let put = admin(&["merchant", "put", merchants.to_str().unwrap(), "--only-if-absent"]);
    assert_eq!(put.unwrap(), "done so\n");
    let empty = site.dir.path().join("empty.toml");
    std::fs::write(&empty, "# nobody\n").unwrap();
    let rejected = admin(&["merchant", "put", empty.to_str().unwrap()]).unwrap_err();
    assert!(rejected.exit == Exit::Usage && rejected.message.contains("has no [[merchants]]"));
    let shown = admin(&["merchant", "show", "M000001"]).unwrap();
    assert!(shown.contains("1 (hmac-sha256)") && shown.contains("100000000"), "{shown}");
    assert_eq!(admin(&["limit", "set", "M000001", "--burst", "3"]).unwrap(), "done so\n");

    let doubts = admin(&["in-doubt", "--limit", "2"]).unwrap();
    assert!(doubts.starts_with("merchant") && doubts.lines().count() == 4, "{doubts}");
    assert!(doubts.ends_with("showing the oldest 2; raise --limit for more\n"), "{doubts}");
    assert!(admin(&["explain", "M1", "A|1*"]).unwrap().starts_with("merchant M1, order A|1* "));
    let missing = admin(&["explain", "M404", "1"]).unwrap_err();
    assert!(
        missing.exit == Exit::Failed && missing.message.starts_with("not found"),
        "{missing:?}"
    );
    let missing = admin(&["--json", "explain", "M404", "1"]).unwrap_err();
    assert_eq!(missing, Failure::new(Exit::Failed, "not found (not_found)"));
    let decide = ["decide", "M1", "1", "--moved", "--note", "t"];
    assert!(admin(&decide).unwrap().starts_with("proposed by admin"));
    let file = |name: &str| site.dir.path().join("certs").join(name).to_str().unwrap().to_owned();
    let second = ["--cert", &file("admin-2.pem"), "--key", &file("admin-2.key")];
    assert_eq!(admin(&[&decide[..], &second].concat()).unwrap(), "done so\n");

    // The same with a table: a rejected row blocks the others.
    let table = site.dir.path().join("decisions.csv");
    let lines = "\u{feff}Merchant;out_trade_no;decision\r\nM1;404;moved\r\nM1;2;moved\r\n";
    std::fs::write(&table, lines).unwrap();
    let decide = ["decide", "--file", table.to_str().unwrap(), "--note", "t"];
    for operator in [&[][..], &second] {
        let rejected = admin(&[&decide[..], operator].concat()).unwrap_err();
        assert_eq!(rejected.exit, Exit::Failed);
        let expected = "1 of 2 decisions were rejected:\n  M1 404: no such payment";
        assert!(rejected.message.starts_with(expected), "{}", rejected.message);
    }
    assert_eq!(site.commands(), 3, "no line of the table counts");
}

#[test]
fn flags_named_after_a_unit_accept_whole_multiples_of_it() {
    let parsed = |flag: &str, value: &str| {
        let cli = Cli::try_parse_from(format!("payswitch {flag}={value}").split(' '));
        cli.map(|cli| format!("{cli:?}")).map_err(|error| error.to_string())
    };
    for (flag, bare, with_unit, rejected) in [
        ("admin console --hours", "2", "120m", ["0h", "25", "2d", "90m"]),
        ("admin restore bills --offer-minutes", "90", "1h30m", ["90s", "60.5s", "-1m", "x"]),
        ("backup prune --keep-days", "14", "14d", ["6m", "6mo", "36h", "65536"]),
    ] {
        let expected = parsed(flag, bare).unwrap();
        assert!(expected.contains(bare), "{expected}");
        assert_eq!(parsed(flag, with_unit), Ok(expected));
        for value in rejected {
            assert!(parsed(flag, value).unwrap_err().contains(" whole "), "{flag} {value}");
        }
    }
}
