//! The templates of the configuration files that `init` writes.

use super::Ports;
use crate::engine::{Cell, Level};
use std::fmt::Write;

/// The demo merchants' limits, far above what a load test needs.
pub(super) const DEMO_LIMITS: &str = "{ pay_per_minute = 100_000_000, query_per_minute = 100_000_000, \
     refund_per_minute = 100_000_000, burst = 10_000_000 }";

pub(super) const MERCHANTS_HEAD: &str = "\
# Merchants that are created at the first start (bootstrap.merchants).
# Editing this file does not change a merchant that already exists:
# use `payswitch admin merchant put` for that.
#
";

pub(super) const MERCHANT_KEYS: &str = "\
# id         1 to 32 of 0-9 A-Z a-z _ -
# status     active (default), limited, suspended, dormant
# keys       one or two signing keys: key_id (from 1), kind
#              hmac-sha256  secret: 32 to 128 hex digits
#              ed25519      public_key: 64 hex digits
# gateways   names of the allowed gateways; empty: all
# addresses  allowed IP address ranges, such as 10.0.0.0/8; empty: all
# limits     pay_per_minute 100, query_per_minute 300, refund_per_minute 50,
#            burst 20; daily_cap, single_max, second_signature_from in minor
#            units of each currency, 0: none; utc_offset: time zone, as in [books];
#            currency.KWD = { single_max = 5000 }: for one currency
";

pub(super) const GATEWAY_MERCHANTS_HEAD: &str = "\
# The demo merchants' signing keys, for `loadgen`. payswitch never reads this file.
# secret: the shared secret (hmac-sha256) or the private seed (ed25519), hex.
";

pub(super) fn books(utc_offset: &str) -> String {
    format!(
        r#"# Lists, totals and receipts (docs/back-office/reports.md).
[books]
receipt_key = "receipt.key"         # signs receipts; the same at all sites
utc_offset = "{utc_offset}"               # time zone of daily totals and of new merchants
"#
    )
}

/// The number of sites. Those numbered above `serving` are witnesses.
#[derive(Clone, Copy)]
pub(super) struct Sites {
    pub(super) serving: u16,
    pub(super) all: u16,
}

/// The `cluster` and `cell` lines of a site's file.
pub(super) fn cluster_lines(cluster: u64) -> String {
    let id = format!(
        "cluster = \"{cluster:016x}\"        # cluster ID; must match the data in data_dir"
    );
    match Cell::of_cluster(cluster).id() {
        0 => id,
        cell => format!("{id}\ncell = {cell:<29}# cannot change after the first start"),
    }
}

/// `site-N.toml`: the keys that an operator must decide. Everything else has a default.
pub(super) fn site(site: u16, sites: Sites, cluster: u64, ports: Ports) -> String {
    let identity = cluster_lines(cluster);
    let mut text = format!(
        r#"# payswitch, site {site}. Paths are relative to this file.
# docs/reference/configuration.md has the other keys; `payswitch check` validates them.
{identity}
site = {site}
data_dir = "data/site-{site}"
shards = 12                         # cannot change after the first start
default_route = [1]                 # channel IDs, in order of preference
"#
    );
    for other in 1..=sites.all {
        let (gateway, peer) = (ports.gateway(other), ports.peer(other));
        let admin = ports.admin_tls(other);
        let _ = write!(
            text,
            r#"
[[sites]]
id = {other}
gateway = "127.0.0.1:{gateway}"          # IP:PORT or NAME:PORT
peer = "127.0.0.1:{peer}"
admin = "127.0.0.1:{admin}"
server_name = "site-{other}.site.payswitch"
"#
        );
        if other > sites.serving {
            text += "witness = true                      # votes and keeps the log, never leads\n";
        }
    }
    let (gateway, admin, admin_tls) =
        (ports.gateway(site), ports.admin(site), ports.admin_tls(site));
    let (channel, first_level) = (ports.channel(), Level::NEWEST.number());
    let books = books("+00:00");
    let _ = write!(
        text,
        r#"
[gateway]
listen = "127.0.0.1:{gateway}"
cert = "certs/site-{site}.pem"
key = "certs/site-{site}.key"
ca = "certs/ca.pem"
card_like_tokens = false            # true: a payer_token may look like a card number
card_like_texts = false             # true: so may a card payment's tags and refund reasons

[admin]
listen = "127.0.0.1:{admin}"           # plain HTTP for this machine: /ready, /status, /metrics
tls_listen = "127.0.0.1:{admin_tls}"       # for operators with a certificate
cert = "certs/site-{site}.pem"
key = "certs/site-{site}.key"
ca = "certs/ca.pem"
admin_cert = "certs/admin.pem"      # client certificate of `payswitch admin`
admin_key = "certs/admin.key"

[log]
first_level = {first_level}                     # format level of a new log
keep_mib = 1024                     # uncompressed log, for restarts and lagging sites
archive_mib = 16384                 # compressed log; the oldest is deleted first. 0: keep all
[history]
filter_mib = 4096                   # memory for used order IDs; older ones are looked up on disk
[replication]
[worker]
[engine]
[messages]

[[channels]]
number = 1                          # channel ID: never reuse it for another provider
name = "native-1"
kind = "native"
address = "127.0.0.1:{channel}"
server_name = "native-1.channel.payswitch"
cert = "certs/site-{site}.pem"
key = "certs/site-{site}.key"
ca = "certs/ca.pem"
idempotent_pay = true               # a retry with the same charge ID never charges twice
queryable = true                    # charges can be queried
reversible = true                   # charges can be reversed
fence_on_cancel = true              # a reversed charge ID can never be charged later
hashed_refund_numbers = true        # 32-character refund IDs, safe after a restore
reply_timeout_ms = 1000
first_query_after_ms = 100
query_plan_ms = [200, 400, 800, 1500, 3000, 6000, 15000, 60000]
resolver_per_second = 5000

[[gateways]]
number = 1
name = "gw-1"                       # its certificate is issued to gw-1.gateway.payswitch
trust_certificate = false           # true: merchants' signatures are not needed
[[gateways]]
number = 2
name = "http"                       # the HTTP API server, which authenticates its own clients
trust_certificate = true
trust_caller_address = true         # apply IP allowlists to HTTP clients
front = true                        # it delivers the merchants' stored webhooks

{books}
[keys]
kek = "kek.key"                     # encrypts merchants' secrets; the same at all sites
[bootstrap]
merchants = "merchants.toml"        # created at the first start
"#
    );
    text
}

/// `gateway.toml`, for `loadgen run`.
pub(super) fn gateway(sites: u16, ports: Ports) -> String {
    let mut text = String::from(
        r#"# The gateway that `loadgen run` simulates. Paths are relative to this file.
name = "gw-1"
cert = "certs/gw-1.pem"
key = "certs/gw-1.key"
ca = "certs/ca.pem"
# Must match the sites' configuration.
shards = 12
# The merchants' signing keys.
merchants = "gateway-merchants.toml"
# Where the simulated channel keeps its ledger, for the audit.
channel_ledger_dir = "data/channel"
"#,
    );
    text += &gateway_sites(sites, ports);
    text
}

/// The `[[sites]]` tables of a gateway's file.
pub(super) fn gateway_sites(sites: u16, ports: Ports) -> String {
    let mut text = String::new();
    for site in 1..=sites {
        let (gateway, admin) = (ports.gateway(site), ports.admin(site));
        let _ = write!(
            text,
            r#"
[[sites]]
id = {site}
address = "127.0.0.1:{gateway}"
server_name = "site-{site}.site.payswitch"
admin = "127.0.0.1:{admin}"
"#
        );
    }
    text
}

/// `channel.toml`, for `loadgen channel`.
pub(super) fn channel(ports: Ports) -> String {
    let port = ports.channel();
    format!(
        r#"# The simulated native channel, `loadgen channel`. Paths are relative to this file.
name = "native-1"
listen = "127.0.0.1:{port}"
cert = "certs/native-1.pem"
key = "certs/native-1.key"
# The CAs that issue the sites' certificates.
ca = "certs/ca.pem"
# The ledger of charges and refunds, which survives restarts.
ledger_dir = "data/channel"
"#
    )
}
