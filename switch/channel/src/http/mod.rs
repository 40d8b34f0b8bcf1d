//! A service of your own: five calls in JSON, with a bearer token (docs/providers/own-service.md).
//!
//! Two products: `charge` takes the money at once, and `order` brings an offer. Nothing is signed:
//! the connection vouches for answers, and the token for requests and notices. Tested here by
//! messages, and by the system tests against the example service.

mod answer;
mod keys_file;
mod request;
#[cfg(test)]
mod tests;

use super::bill::Downloads;
use super::{
    Adapter, Call, Contract, HostTime, HttpMessage, HttpRequest, Notice, NoticeReply, Product,
    Remark, Service, ServiceCall, ServiceReply, Unproven, Unsent, Unverified,
};
use crate::adapter::gather;
use crate::setup::Setup;
use keys_file::Token;
use protocol::channel::kind;
use protocol::code::Method;
use std::collections::BTreeMap;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

/// Any service that answers the five calls.
pub static SERVICE: Service = Service {
    kind: "http",
    brand: None,
    bill: None,
    products: &[&CHARGE, &IRREVERSIBLE_CHARGE, &ORDER, &IRREVERSIBLE_ORDER],
    setup: Setup {
        entry: r#"access = ["https://FILL_IN"]"#,
        keys_file: include_str!("keys_template.toml"),
    },
    is_account: keys_file::is_id,
    is_same_account: |named, account| named == account,
    load: keys_file::load,
    notice_reply,
};

/// A service starts no charge later than this after its `sent_at`.
const FRESH_MS: u64 = 60_000;
/// How far the service's clock may differ from the host's.
const SKEW_MS: u64 = 15_000;

/// The service takes the money at once, and its reversal gives it back.
pub static CHARGE: Product = Product {
    name: "charge",
    contract: Contract {
        // The payer's token may work only once, and only at this service.
        rules: Rules { offers: false, may_fail_over: false, ..ORDER.contract.rules },
        ..ORDER.contract
    },
    ..ORDER
};

/// The payer acts on an offer, and a reversal closes only what is unpaid.
pub static ORDER: Product = Product {
    kind: "http",
    name: "order",
    contract: Contract {
        // A repeated charge could not carry the payer's details.
        idempotent: false,
        queryable: true,
        reversible: true,
        fences: true,
        defers_outcomes: false,
        max_msg_life_ms: FRESH_MS + SKEW_MS,
        reverse_after_ms: 45_000,
        query_plan_ms: &[5_000],
        payer_plan_ms: Contract::PAYER_PLAN_MS,
        refund_plan_ms: &[10_000, 60_000, 300_000, 1_800_000],
        rules: Rules {
            offers: true,
            final_by_state: true,
            // A repeated refund is answered with its state, never refused.
            rejected_repeat_counts: false,
            hides_rejected_reversals: false,
            may_miss_refunds: false,
            may_miss_shares: false,
            first_query_waits: true,
            may_fail_over: true,
            reverse_not_before_us: 0,
            refund_spacing_us: 0,
            share_spacing_us: 0,
            hashed_refund_ids: true,
            held_after_restore: false,
            needs_own_account: false,
            recalls_reversals: false,
        },
    },
    methods: Method::ALL,
    currencies: &[],
    wallet: None,
    payer_prefixes: &[],
    fits: |_| Ok(()),
};

/// `charge` with `reversible = false`: a charge stays open until the service ends it, and the
/// success of a cancelled payment is refunded.
pub static IRREVERSIBLE_CHARGE: Product = irreversible(&CHARGE);

/// `order` with `reversible = false`: an offer can be paid until `time_expire`.
pub static IRREVERSIBLE_ORDER: Product = irreversible(&ORDER);

const fn irreversible(product: &Product) -> Product {
    Product {
        contract: Contract { reversible: false, fences: false, ..product.contract },
        ..*product
    }
}

/// A product with the accounts of a site.
#[derive(Clone)]
struct OwnService {
    product: &'static Product,
    /// Base URL for notices; empty without `[notices]`.
    notices: String,
    tokens: BTreeMap<String, Token>,
}

impl OwnService {
    fn token(&self, account: &str) -> Result<&Token, Unsent> {
        self.tokens.get(account).ok_or(Unsent::NoKeys)
    }
}

impl Adapter for OwnService {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let tokens = gather(sources, |from: &Self, id| from.tokens.get(id));
        Box::new(Self { tokens, notices: self.notices.clone(), ..*self })
    }

    fn accounts(&self) -> Vec<String> {
        self.tokens.keys().cloned().collect()
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn request(&self, call: &ServiceCall<'_>, now: HostTime, _: &[u8; 16]) -> Result<Call, Unsent> {
        let token = self.token(call.account)?;
        if call.request.kind == kind::REVERSE && !self.product.contract.reversible {
            // The engine tries to close even such an order. The service need not have the call.
            return Ok(Call::Reply(ServiceReply::nothing(call.request.currency)));
        }
        request::write(self, token, call, now).map(Call::Send)
    }

    fn answer(
        &self,
        call: &ServiceCall<'_>,
        answer: &HttpMessage<'_>,
        _: HostTime,
        _: &[u8; 16],
    ) -> ServiceReply {
        answer::read(&self.product.contract, &call.request, answer)
    }

    fn remark(&self, answer: &HttpMessage<'_>) -> Remark {
        answer::remark(answer)
    }

    fn keys_request(&self, _: &str, _: HostTime, _: &[u8; 16]) -> Option<HttpRequest> {
        None
    }

    fn decrypts(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<bool> {
        None
    }

    fn signer_request(&self, _: &str, _: &HttpMessage<'_>, _: HostTime) -> Option<HttpRequest> {
        None
    }

    fn with_keys(
        &self,
        _: &str,
        _: &HttpMessage<'_>,
        _: HostTime,
    ) -> Result<Box<dyn Adapter>, String> {
        Err("this provider has no keys to download".into())
    }

    fn probe(&self, account: &str, _: HostTime, _: &[u8; 16]) -> Result<HttpRequest, Unsent> {
        self.token(account).map(request::probe)
    }

    fn proves(&self, _: &str, answer: &HttpMessage<'_>, now: HostTime) -> Result<(), Unproven> {
        answer::proves(answer, now)
    }

    fn notice(&self, notice: &HttpMessage<'_>, _: HostTime) -> Result<Notice, Unverified> {
        let shown = notice.header("authorization").and_then(Token::of_header);
        let shown = shown.ok_or(Unverified::Unsigned)?;
        let found = self.tokens.iter().find(|(_, token)| token.is(&shown));
        let (account, _) = found.ok_or(Unverified::Forged)?;
        answer::notice(account, notice.body).ok_or(Unverified::Unreadable)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        None
    }
}

fn notice_reply(outcome: Result<(), (u16, &str)>) -> NoticeReply {
    let (status, why) = outcome.err().unwrap_or((204, ""));
    NoticeReply { status, content_type: "text/plain", body: why.to_owned() }
}
