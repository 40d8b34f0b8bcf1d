//! Maps offers (QR codes and links) to orders, because a payer's app knows only the offer's text.

use crate::web::base::SimBase;
use crate::web::bill::yuan;
use crate::web::book::Terms;
use crate::web::hash64;
use crate::web::message::Reply;
use loadgen_common::outbound_id::OutboundId;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// The path that opens the offer in the request's body. It is outside the providers' protocols.
pub(crate) const OPEN: &str = "/payer/open";
/// The path that signs the agreement whose offer is the request's body.
pub(crate) const SIGN: &str = "/payer/sign";
/// The header that identifies the user of a wallet's app.
pub(crate) const PAYER: &str = "payer-id";
const OFFERS_MAX: usize = 65_536;

/// The newest offers: the hash of the text, the order, and the expiry in Unix milliseconds.
#[derive(Default)]
pub(crate) struct Offers(VecDeque<(u64, u32, u64)>);

impl Offers {
    pub(crate) fn add(&mut self, text: &str, order: u32, until_ms: u64) {
        self.0.truncate(OFFERS_MAX - 1);
        self.0.push_front((hash64(text.as_bytes()), order, until_ms));
    }

    /// The order of an offer that has not expired.
    pub(crate) fn find(&self, text: &[u8], now_ms: u64) -> Option<u32> {
        let hash = hash64(text);
        self.0.iter().find(|it| it.0 == hash && now_ms < it.2).map(|it| it.1)
    }
}

/// What a wallet shows before the payer confirms.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cashier {
    /// The order's ID at the wallet.
    pub number: String,
    /// The amount, in yuan.
    pub amount: String,
    /// Where the browser goes after a payment.
    pub(crate) back: Option<String>,
    /// Where it goes if the payer leaves without paying.
    pub(crate) quit: Option<String>,
    /// What the payer would sign, if the offer is for an agreement without a payment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    agreement: Option<String>,
}

impl Cashier {
    fn reply(&self) -> Reply {
        Reply::new(200, "application/json", serde_json::to_vec(self).unwrap_or_default())
    }
}

/// Shows the terms of an agreement that is signed without a payment.
pub(crate) fn signing_sheet(terms: String) -> Reply {
    Cashier { agreement: Some(terms), ..Cashier::default() }.reply()
}

impl<T: Terms> SimBase<T> {
    pub(crate) fn cashier(&self, order: u32, back: Option<&str>, quit: Option<&str>) -> Reply {
        let terms = &self.book.order(order).terms;
        let [back, quit] = [back, quit].map(|url| url.map(str::to_owned));
        let (number, amount) = (terms.id().to_owned(), yuan(terms.total_fen()));
        Cashier { number, amount, back, quit, agreement: None }.reply()
    }

    /// Whether a simulated payer acts on an order with this remark from its merchant. For a payment
    /// link's try, the remark is the try's order ID.
    pub(crate) fn has_automatic_payer(&self, terms: &T, remark: Option<&str>) -> bool {
        let is_try = matches!(remark.unwrap_or_default().as_bytes(), [.., b'*', b'1'..=b'9']);
        let is_trial =
            OutboundId::parse_text(terms.id().as_bytes()).is_some_and(|it| it.is_trial());
        !(is_trial || self.plan.manual_payers && is_try)
    }
}
