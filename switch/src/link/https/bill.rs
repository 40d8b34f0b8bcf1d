//! Downloads a bill with a channel's keys, addresses, CAs and proxy. It blocks.

use super::{Client, HttpResponse, host_time, nonce};
use crate::channel::bill::{Delivery, NoBill, Ticket, printable};
use crate::channel::{Adapter, HttpRequest};
use crate::config::{AccessUrl, ChannelSection};
use books::Day;
use std::fmt::Display;
use std::io::Write;
use std::time::Duration;

/// The maximum size of a bill's file, in bytes.
pub const BYTES_MAX: u64 = 16 << 30;
/// The maximum size in bytes of a response that contains the file. It is verified in memory.
const ENCLOSING_MAX: u64 = 256 << 20;
/// How long to wait for a connection, a response or the next piece of a file.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// Writes the file into `sink`, and returns the SHA-1 that it must have when unpacked.
///
/// # Errors
/// [`NoBill`]; a part of the file may have been written.
pub fn download(
    client: &Client,
    channel: &ChannelSection,
    adapter: &dyn Adapter,
    signer: &str,
    grant: &str,
    day: Day,
    sink: &mut dyn Write,
) -> Result<Option<Vec<u8>>, NoBill> {
    let own: Vec<_> = channel.access.iter().filter_map(|url| AccessUrl::parse(url)).collect();
    let send = |request: &HttpRequest| {
        send_to_any(client, &own, request).map_err(|why| {
            rejected(format_args!("channel {} cannot reach its provider: {why}", channel.name))
        })
    };
    let nonce = || nonce().ok_or_else(|| rejected("the random number generator failed"));
    let renewed = current_keys(&send, adapter, crate::engine::signer(signer).as_str(), &nonce()?)?;
    let bills = renewed.as_deref().unwrap_or(adapter).bills();
    let bills = bills.ok_or_else(|| rejected("this provider has no bills"))?;
    let request =
        bills.bill_request(signer, grant, day, host_time(), &nonce()?).map_err(rejected)?;
    match bills.delivery() {
        Delivery::Ticket(tickets) => {
            let response = send(&request)?;
            let ticket = response.view(|it| tickets.ticket(signer, it, host_time()))?;
            let (access, path) = destination(&ticket, &own).map_err(rejected)?;
            let request =
                tickets.file_request(signer, path, host_time(), &nonce()?).map_err(rejected)?;
            client.download(&access, &request, BYTES_MAX, sink).map_err(rejected)?;
            Ok(ticket.sha1)
        }
        Delivery::Enclosed(enclosures) => {
            let (url, mut response) = (enclosures.url(), Vec::new());
            let invalid =
                || rejected(format_args!("{url}: expected https://NAME or https://NAME:PORT"));
            let access = AccessUrl::parse(url).ok_or_else(invalid)?;
            client.download(&access, &request, ENCLOSING_MAX, &mut response).map_err(rejected)?;
            sink.write_all(&enclosures.file(signer, &response, host_time())?).map_err(rejected)?;
            Ok(None)
        }
    }
}

/// Returns a copy of the adapter with the provider's current keys, or `None` if it has them.
fn current_keys(
    send: &dyn Fn(&HttpRequest) -> Result<HttpResponse, NoBill>,
    adapter: &dyn Adapter,
    signer: &str,
    nonce: &[u8; 16],
) -> Result<Option<Box<dyn Adapter>>, NoBill> {
    let mut request = adapter.keys_request(signer, host_time(), nonce);
    if request.is_none()
        && let Ok(probe) = adapter.probe(signer, host_time(), nonce)
        // Bills may come from another host, which may be the only one that works.
        && let Ok(response) = send(&probe)
    {
        request = response.view(|it| adapter.signer_request(signer, it, host_time()));
    }
    let Some(request) = request else { return Ok(None) };
    let keys = send(&request)?;
    keys.view(|it| adapter.with_keys(signer, it, host_time())).map(Some).map_err(rejected)
}

fn rejected(why: impl Display) -> NoBill {
    NoBill::Rejected(why.to_string())
}

/// Sends a request to the first address that responds. These requests change nothing.
fn send_to_any(
    client: &Client,
    addresses: &[AccessUrl],
    request: &HttpRequest,
) -> Result<HttpResponse, String> {
    let mut why = String::new();
    for access in addresses {
        why = match client.exchange(access, request) {
            Ok(response) if response.is_served() => return Ok(response),
            Ok(response) => format!("{access}: HTTP {}", response.status),
            Err(why) => why,
        };
    }
    Err(why)
}

/// Returns a ticket's address and path. The address must be one of the channel's, or a host in one
/// of the provider's domains. Such a host is contacted over TLS, whatever the ticket says.
fn destination<'a>(ticket: &'a Ticket, own: &[AccessUrl]) -> Result<(AccessUrl, &'a str), String> {
    let rest = ["https://", "http://"].iter().find_map(|scheme| ticket.url.strip_prefix(scheme));
    let parts = rest.and_then(|rest| Some(rest.split_at(rest.find('/')?)));
    let (host_port, path) = parts.ok_or("the bill's download URL is invalid")?;
    let named = AccessUrl::parse(&format!("https://{host_port}"));
    let is_in_domain =
        |it: &AccessUrl| it.port == 443 && ticket.domains.iter().any(|end| it.host.ends_with(end));
    let listed = own.iter().find(|it| it.to_string() == host_port || Some(*it) == named.as_ref());
    match listed.cloned().or(named.filter(is_in_domain)) {
        Some(access) => Ok((access, path)),
        None => Err(format!(
            "the bill is hosted at {}, which is not in the channel's `access` list",
            printable(host_port.as_bytes())
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_leads_only_to_the_provider() {
        let own = ["https://api.pay.invalid", "http://127.0.0.1:81"]
            .map(|it| AccessUrl::parse(it).unwrap());
        let leads = |url: &str| {
            let ticket = Ticket { url: url.to_owned(), sha1: None, domains: &[".bills.invalid"] };
            let (access, path) = destination(&ticket, &own).ok()?;
            Some(format!("{} {access} {path}", if access.is_plain { "plain" } else { "tls" }))
        };
        for (url, expected) in [
            ("https://api.pay.invalid/f?a=b/c", Some("tls api.pay.invalid /f?a=b/c")),
            ("https://api.pay.invalid:443/f", Some("tls api.pay.invalid /f")),
            ("http://api.pay.invalid/f", Some("tls api.pay.invalid /f")),
            ("http://127.0.0.1:81/f", Some("plain 127.0.0.1:81 /f")),
            ("http://dw.bills.invalid/f", Some("tls dw.bills.invalid /f")),
            ("https://dw.bills.invalid:8443/f", None),
            ("https://api.pay.invalid:8443/f", None),
            ("https://otherbills.invalid/f", None),
            ("https://other.invalid?.bills.invalid/f", None),
            ("https://api.pay.invalid@other.invalid/f", None),
            ("http://127.0.0.1:82/f", None),
            ("file:///f", None),
        ] {
            assert_eq!(leads(url).as_deref(), expected, "{url}");
        }
    }
}
