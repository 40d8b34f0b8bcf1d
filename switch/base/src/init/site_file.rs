//! The text of a production site's `site.toml`.

use super::files;
use super::staff::LOCAL;
use super::{NewCluster, Ports, http};
use crate::config::http::API_SERVER_NAME;
use crate::engine::Level;
use crate::tls::Role;
use std::fmt::Write;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};

/// The offset of the callback listener's port from the base port.
pub(super) const CALLBACKS_PORT: u16 = 80;
/// That of the checkout's listener.
const CHECKOUT_PORT: u16 = 5;

/// The site's file. It is the same at all sites but for `site`. With providers, it enables the
/// HTTP API.
pub(super) fn site_toml(
    site: u16,
    cluster_id: u64,
    cluster: &NewCluster,
    token: Option<&str>,
) -> String {
    let identity = files::cluster_lines(cluster_id);
    let data_dir = quoted(&cluster.data_dir.to_string_lossy());
    let mut text = format!(
        r#"# payswitch. The same at all sites, except for `site`. Paths are relative to this file.
# docs/reference/configuration.md has the other keys; `payswitch check` validates them.
{identity}
site = {site}
data_dir = {data_dir}
shards = 12                         # cannot change after the first start
"#
    );
    if cluster.native.is_some() {
        text += "default_route = [1]                 # channel IDs, in order of preference\n";
    }
    let [gateway, peer, admin, admin_tls] = [0, 1, 2, 3].map(|port| cluster.port_base + port);
    for (id, host) in (1..).zip(&cluster.hosts) {
        let at = |port| match host.parse::<IpAddr>() {
            Ok(ip) => quoted(&SocketAddr::new(ip, port).to_string()),
            Err(_) => quoted(&format!("{host}:{port}")),
        };
        let [gateway, peer, admin] = [gateway, peer, admin_tls].map(at);
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            r#"
[[sites]]
id = {id}
gateway = {gateway}
peer = {peer}
admin = {admin}
server_name = "site-{id}.site.payswitch"
"#
        );
    }
    let any = any_address(cluster);
    let first_staff = cluster.staff.toml();
    // The wallets' bills use Beijing days.
    let books = files::books("+08:00");
    let native = cluster.native.as_ref().map(|(name, address)| native_channel(name, address));
    let providers = cluster.providers.tables(1 + u16::from(native.is_some()));
    let channels = native.unwrap_or_default() + &providers;
    let first_level = Level::NEWEST.number();
    let _ = write!(
        text,
        r#"
[gateway]
listen = "{any}:{gateway}"
cert = "certs/site.pem"
key = "certs/site.key"
ca = "certs/ca.pem"
card_like_tokens = false            # true: a payer_token may look like a card number
card_like_texts = false             # true: so may a card payment's tags and refund reasons

[admin]
listen = "127.0.0.1:{admin}"           # plain HTTP for this machine: /ready, /status, /metrics
tls_listen = "{any}:{admin_tls}"         # for operators and monitoring, with a certificate
cert = "certs/site.pem"
key = "certs/site.key"
ca = "certs/ca.pem"
admin_cert = "certs/{LOCAL}.pem"      # the identity of commands on this machine
admin_key = "certs/{LOCAL}.key"
{first_staff}
[log]
create = false                      # never start on an empty volume, except for the first time
first_level = {first_level}                     # format level of a new log
namespace = true                    # a new log gets provider IDs that no other deployment has
keep_mib = 1024                     # uncompressed log, for restarts and lagging sites
archive_mib = 16384                 # compressed log; the oldest is deleted first. 0: keep all
[history]
filter_mib = 4096                   # memory for used order IDs; older ones are looked up on disk
[replication]
round_trip_ms = 10                  # between the two sites farthest apart, rounded up
{channels}
{books}
[keys]
kek = "kek.key"                     # encrypts merchants' secrets; the same at all sites
"#
    );
    let has_http = !cluster.providers.is_empty();
    text += &gateways(&cluster.gateways, has_http);
    text.extend(cluster.public.as_ref().map(|public| callbacks(cluster, public)));
    text.extend(cluster.checkout.as_ref().map(|url| checkout(cluster, url)));
    text.extend(has_http.then(|| api_server(cluster, token)));
    text
}

pub(super) fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

/// `[::]` accepts both families. A name may have either, now or later.
fn any_address(cluster: &NewCluster) -> &'static str {
    let has_v6 = || UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let may_be_v6 =
        |host: &String| host.parse::<IpAddr>().map_or_else(|_| has_v6(), |ip| ip.is_ipv6());
    if cluster.hosts.iter().any(may_be_v6) { "[::]" } else { "0.0.0.0" }
}

fn native_channel(name: &str, address: &str) -> String {
    let [name, address, server_name] =
        [quoted(name), quoted(address), quoted(&Role::Channel.of(name).to_string())];
    format!(
        r#"
[[channels]]
number = 1                          # channel ID: never reuse it for another provider
name = {name}
kind = "native"
address = {address}
server_name = {server_name}
cert = "certs/site.pem"
key = "certs/site.key"
ca = "certs/ca.pem"
# Enable only guarantees that the provider confirms in writing: a wrong one can charge twice.
idempotent_pay = false              # a retry with the same charge ID never charges twice
queryable = false                   # charges can be queried
reversible = false                  # charges can be reversed
fence_on_cancel = false             # a reversed charge ID can never be charged later
# Set this to false if the provider accepts only 29-character IDs.
hashed_refund_numbers = true        # 32-character refund IDs, safe after a restore
"#
    )
}

fn gateways(names: &[String], has_http: bool) -> String {
    let is_listed = names.iter().any(|name| name == API_SERVER_NAME);
    let server = (has_http && !is_listed).then_some(API_SERVER_NAME);
    let mut text = String::new();
    for (id, name) in (1..).zip(names.iter().map(String::as_str).chain(server)) {
        let _ = write!(text, "\n[[gateways]]\nnumber = {id}\nname = {}\n", quoted(name));
        if name == API_SERVER_NAME {
            text += "trust_caller_address = true         # apply IP allowlists to HTTP clients\n";
        }
        if name == API_SERVER_NAME && has_http {
            text += "trust_certificate = true            # its key can pay for every merchant\n";
            text += "front = true                        # it delivers stored webhooks\n";
        }
    }
    text
}

/// The keys of a listener behind a proxy that terminates TLS.
fn listener(cluster: &NewCluster, port: u16) -> String {
    if cluster.plain_from.is_empty() {
        let other = "other addresses need plain_from, or cert and key";
        return format!("listen = \"127.0.0.1:{port}\"           # {other}");
    }
    let (any, ranges) = (any_address(cluster), toml::Value::from(cluster.plain_from.clone()));
    format!("listen = \"{any}:{port}\"\nplain_from = {ranges}")
}

fn callbacks(cluster: &NewCluster, public: &str) -> String {
    let listener = listener(cluster, cluster.port_base + CALLBACKS_PORT);
    let public = quoted(&format!("{}/notice", public.trim_end_matches('/')));
    format!(
        r#"
# Providers' callbacks. `public` must lead to `listen` at any site.
[notices]
{listener}
public = {public}
"#
    )
}

fn checkout(cluster: &NewCluster, url: &str) -> String {
    let (listener, url) = (listener(cluster, cluster.port_base + CHECKOUT_PORT), quoted(url));
    let proxies = match cluster.plain_from.is_empty() {
        true => toml::Value::from(vec!["127.0.0.1"]),
        false => toml::Value::from(cluster.plain_from.clone()),
    };
    format!(
        r#"
# The hosted checkout (docs/operate/http-server.md), and the merchant portal at /m/.
[checkout]
{listener}
proxies = {proxies}
url = {url}
link_key = "link.key"
portal_key = "portal.key"           # can act for every merchant; without it, there is no portal
"#
    )
}

fn api_server(cluster: &NewCluster, token: Option<&str>) -> String {
    let listener = listener(cluster, Ports { base: cluster.port_base }.http());
    let (threads, callers) = (http::threads(), token.map(http::callers).unwrap_or_default());
    format!(
        r#"
# The HTTP API (docs/operate/http-server.md).
[http]
{listener}
# proxies = ["10.0.0.9"]            # trust X-Forwarded-For from these addresses
threads = {threads}
gateway_cert = "certs/http.pem"
gateway_key = "certs/http.key"
{callers}"#
    )
}
