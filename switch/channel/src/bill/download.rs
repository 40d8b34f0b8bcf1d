//! The traits that an adapter implements so that its provider's bills can be downloaded.

use crate::{HostTime, HttpMessage, HttpRequest, Unsent};
use books::Day;

/// The part of an adapter that downloads bills. `signer` is one of [`Holder::signers`].
pub trait Downloads {
    /// Returns the holders whose bills the adapter has keys for.
    fn holders(&self) -> Vec<Holder>;

    /// Builds the request for a day's bill. `grant` is a seller's authorisation, or empty.
    ///
    /// # Errors
    /// [`Unsent`].
    fn bill_request(
        &self,
        signer: &str,
        grant: &str,
        day: Day,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent>;

    /// Returns how the provider delivers the file.
    fn delivery(&self) -> Delivery<'_>;
}

/// How a provider delivers a bill.
pub enum Delivery<'a> {
    /// The response has a short-lived URL, from which a second request fetches the file.
    Ticket(&'a dyn TicketDelivery),
    /// The response contains the file.
    Enclosed(&'a dyn EnclosedDelivery),
}

/// The steps of [`Delivery::Enclosed`].
pub trait EnclosedDelivery {
    /// Returns the URL to send the request to, instead of the channel's.
    fn url(&self) -> &str;

    /// Verifies the body of the response to [`Downloads::bill_request`], then extracts the file.
    ///
    /// # Errors
    /// [`NoBill`].
    fn file(&self, signer: &str, response: &[u8], now: HostTime) -> Result<Vec<u8>, NoBill>;
}

/// The steps of [`Delivery::Ticket`].
pub trait TicketDelivery {
    /// Verifies and parses the response to [`Downloads::bill_request`].
    ///
    /// # Errors
    /// [`NoBill`].
    fn ticket(
        &self,
        signer: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<Ticket, NoBill>;

    /// Builds the request for the file; `path` is the path and query of [`Ticket::url`].
    ///
    /// # Errors
    /// [`Unsent`].
    fn file_request(
        &self,
        signer: &str,
        path: &str,
        now: HostTime,
        nonce: &[u8; 16],
    ) -> Result<HttpRequest, Unsent>;
}

/// An account holder for whom the provider issues one bill a day.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    /// The merchant ID at WeChat Pay or UnionPay. At Alipay it is the seller ID, or the `app_id` of
    /// an account that has none.
    pub name: String,
    /// The accounts of the keys file whose payments appear in this holder's bill.
    pub signers: Vec<String>,
}

/// The location from which a bill can be downloaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// The download URL. It grants access to the bill, so it is never printed.
    pub url: String,
    /// The SHA-1 of the unpacked file.
    pub sha1: Option<Vec<u8>>,
    /// The domain suffixes that are allowed in the URL, besides the channel's own host.
    pub domains: &'static [&'static str],
}

/// Why a response does not lead to a bill.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoBill {
    /// The provider has no bill: no money moved that day, or it has not begun to generate one.
    Absent,
    /// The provider is still generating the bill.
    Unfinished,
    /// Any other failure, with a message for operators.
    #[serde(rename = "Refused")]
    Rejected(String),
}
