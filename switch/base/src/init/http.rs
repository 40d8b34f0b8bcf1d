//! The templates that configure the HTTP API server: inside the file of a deployment's only site,
//! or as `http.toml` if there are several sites.

use super::Ports;
use super::files::gateway_sites;
use crate::hex;
use aws_lc_rs::digest;

/// The tables of a site's file.
pub(super) fn of_site(ports: Ports, token: &str) -> String {
    let listen = listen(ports);
    format!(
        r#"
# Payments over HTTP (docs/operate/http-server.md).
{listen}
# The HTTP API server connects to the sites as a gateway, with this certificate.
gateway_cert = "certs/http.pem"
gateway_key = "certs/http.key"
{}"#,
        callers(token)
    )
}

/// `http.toml`, for `payswitch http`.
pub(super) fn standalone(sites: u16, ports: Ports, token: &str) -> String {
    let listen = listen(ports);
    let books = (1..=sites).map(|site| {
        let (port, name) = (ports.admin_tls(site), format!("site-{site}.site.payswitch"));
        format!("    {{ address = \"127.0.0.1:{port}\", server_name = \"{name}\" }},\n")
    });
    let books: String = books.collect();
    format!(
        r#"# Payments over HTTP (docs/operate/http-server.md).
# Run any number of `payswitch http --config http.toml`. Paths are relative to this file.

{listen}
# Lists, totals and receipts come from the first of these sites that responds.
books = [
{books}]

# The HTTP API server connects to the sites as a gateway, with this certificate.
[gateway]
cert = "certs/http.pem"
key = "certs/http.key"
ca = "certs/ca.pem"
{}{}"#,
        gateway_sites(sites, ports),
        callers(token)
    )
}

fn listen(ports: Ports) -> String {
    let port = ports.http();
    let threads = threads();
    format!(
        r#"[http]
# Without cert and key this is plain HTTP, so use a loopback address.
listen = "127.0.0.1:{port}"
threads = {threads}                         # each keeps a connection to every site
# connections_max = 16384           # client connections; further ones are closed
# cert = "certs/public.pem"
# key = "certs/public.key"
# ca = "certs/callers.pem"          # clients may present a certificate instead of a token
# proxies = ["127.0.0.1"]           # trust X-Forwarded-For from these addresses
# deadline_ms = 30000               # after this time, respond with OUTCOME_UNKNOWN"#
    )
}

pub(super) fn threads() -> usize {
    threads_for(std::thread::available_parallelism().map_or(1, usize::from))
}

pub(super) fn threads_for(cores: usize) -> usize {
    (cores / 2).clamp(1, 8)
}

pub(super) fn callers(token: &str) -> String {
    let hash = hex::encode(digest::digest(&digest::SHA256, token.as_bytes()).as_ref());
    format!(
        r#"
# API tokens, and the merchants that each may act for ("*": all).
[[tokens]]
name = "first"
sha256 = "{hash}"
merchants = ["*"]

# Webhooks that receive payment and refund results (docs/integrate/webhooks.md).
# [[webhooks]]
# name = "shop"
# url = "https://shop.example/payswitch"
# secret = "..."                    # docs/integrate/webhooks.md shows how to generate one
# merchants = ["*"]
"#
    )
}
