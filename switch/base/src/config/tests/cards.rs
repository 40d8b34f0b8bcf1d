//! The entries of card channels.

use super::*;
use crate::engine::config::{CardRefunds, TracePeriod};

pub(super) fn with_channels(terminals: &[&str]) -> String {
    let entry = |(number, terminal): (u8, &&str)| {
        format!(
            r#"
[[channels]]
number = {number}
name = "cards-{number}"
kind = "iso8583"
product = "purchase"
keys = "acquirer.toml"
access = ["tls://host.invalid:5000"]
terminals = ["{terminal}"]
currencies = {{ EUR = 978 }}
refunds = "advice"
vault = {{ access = "https://vault.invalid", cert = "vault.pem", key = "vault.key" }}
"#
        )
    };
    valid_file() + &(2..).zip(terminals).map(entry).collect::<String>()
}

#[test]
fn an_entry_sets_the_acquirers_contract() {
    let plain = with_channels(&["M/T"]);
    let stated =
        plain.replace("\"advice\"", "false\nfence_on_cancel = true\ntrace_unique = \"hour\"");
    for (text, expected) in [
        (plain, (false, CardRefunds::Advice, TracePeriod::Day)),
        (stated, (true, CardRefunds::Off, TracePeriod::Hour)),
    ] {
        let config = parse(&text).unwrap();
        let channel = &config.engine(0).channels[1];
        let cards = channel.cards().unwrap();
        assert_eq!((channel.fence_on_cancel, cards.refunds, cards.period), expected);
        assert_eq!((channel.reply_timeout_us, channel.queryable), (30_000_000, false));
        assert_eq!(format!("{:?}", config.routing().filters[1].currencies), "[EUR]");
        let vault = &config.channels[1].cards.as_ref().unwrap().vault;
        assert_eq!(vault.key, Path::new("/etc/payswitch/vault.key"));
    }
}

#[test]
fn channels_never_share_a_terminal() {
    for shared in [["M/T", "M/T"], ["M/*", "M/T"], ["M/T1*", "M*"], ["*", "*"]] {
        let error = parse(&with_channels(&shared)).unwrap_err();
        assert!(error.contains("is also used by channel cards-2"), "{error}");
    }
    for apart in [["M/T", "M/T1"], ["M/T", "M/T1*"], ["M/*", "M2/*"]] {
        parse(&with_channels(&apart)).unwrap();
    }
}

#[test]
fn a_faulty_key_is_named() {
    let good = with_channels(&["M/T"]);
    for (from, to, named) in [
        ("tls://host", "tcp://host", "tcp:// on loopback"),
        ("invalid:5000", "invalid", "tls://NAME:PORT"),
        ("https://vault", "http://vault", "vault.access"),
        (", cert = \"vault.pem\"", "", "needs cert and key"),
        ("M/T", "M/T/5411", "terminals"),
        ("M/T", "*/T", "terminals"),
        ("\"advice\"", "false\naccount_set = 'a:b'", "account_set"),
        ("cards-2\"", "cards-of-the-second-acquirer\"\naccount_set = 'second'", "at most 25"),
        ("\"advice\"", "false\ntrace_range = [0, 20000]", "trace_range"),
        ("\"advice\"", "false\ntrace_range = [1, 9999]", "trace_range"),
        ("\"advice\"", "false\ntrace_range = [30000, 1]", "trace_range"),
        ("\"advice\"", "false\ntrace_range = [1, 990001]", "trace_range"),
        ("EUR = 978", "EUX = 978", "currencies"),
        ("\"advice\"", "true", "refunds"),
        ("refunds = \"advice\"", "", "refunds"),
        ("\"advice\"", "false\nqueryable = true", "queryable: not allowed for kind"),
        ("\"advice\"", "false\nmax_msg_life_ms = 0", "requires a value above 0"),
        ("kind = \"native\"", "kind = \"native\"\nrefunds = false", "refunds"),
    ] {
        let error = error_with(&good, from, to);
        assert!(error.contains(named), "{to}: {error}");
    }
}
