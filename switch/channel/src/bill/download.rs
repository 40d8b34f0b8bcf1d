//! What a download asks of an adapter.

use crate::{HostTime, HttpMessage, HttpRequest, Unsent};
use books::Day;

/// The part of an adapter that gets bills. `signer` is one of [`Holder::signers`].
pub trait Downloads {
    /// Whose bills the adapter has keys for.
    fn holders(&self) -> Vec<Holder>;

    /// Builds the request for a day's bill. `grant` is a seller's authorisation, or empty.
    ///
    /// # Errors
    /// [`Unsent`].
    fn ask(
        &self,
        signer: &str,
        grant: &str,
        day: Day,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent>;

    /// How the answer leads to the file.
    fn delivery(&self) -> Delivery<'_>;
}

/// How a service delivers a bill.
pub enum Delivery<'a> {
    /// The answer names a short-lived address, and a second request fetches the file from there.
    Ticket(&'a dyn Tickets),
    /// The answer holds the file.
    Enclosed(&'a dyn Enclosures),
}

/// The steps of [`Delivery::Enclosed`].
pub trait Enclosures {
    /// The address that is asked, in place of the channel's.
    fn url(&self) -> &str;

    /// Verifies the body of the answer to [`Downloads::ask`], then takes the file out.
    ///
    /// # Errors
    /// [`NoTicket`].
    fn file(&self, signer: &str, answer: &[u8], now: HostTime) -> Result<Vec<u8>, NoTicket>;
}

/// The steps of [`Delivery::Ticket`].
pub trait Tickets {
    /// Verifies the answer to [`Downloads::ask`], then reads it.
    ///
    /// # Errors
    /// [`NoTicket`].
    fn ticket(
        &self,
        signer: &str,
        answer: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Ticket, NoTicket>;

    /// Builds the request for the file; `path` is the path and query of [`Ticket::url`].
    ///
    /// # Errors
    /// [`Unsent`].
    fn fetch(
        &self,
        signer: &str,
        path: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent>;
}

/// Somebody who gets one bill a day.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    /// A merchant's number at WeChat Pay or UnionPay. At Alipay a seller's id, or the `app_id` of
    /// an account that names none.
    pub name: String,
    /// The accounts of the keys file whose payments stand in that bill.
    pub signers: Vec<String>,
}

/// Where a bill waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The address. It opens the bill, so it is never printed.
    pub url: String,
    /// The SHA-1 of the unpacked file.
    pub sha1: Option<Vec<u8>>,
    /// The ends of the host names that the service may send to, besides the channel's own.
    pub domains: &'static [&'static str],
}

/// Why an answer leads to no bill.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoTicket {
    /// The service has no bill: nothing moved that day, or it has not begun to write it.
    Absent,
    /// The service is still writing it.
    Unfinished,
    /// Anything else, in words for operators.
    Refused(String),
}
