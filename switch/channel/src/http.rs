//! The adapter for your own provider: five JSON calls (`docs/providers/own-service.md`).
//!
//! There are two products: `charge` takes the money at once, and `order` returns an offer. Nothing
//! is signed: the connection authenticates responses, and a bearer token authenticates requests and
//! callbacks.

mod keys_file;
mod request;
mod response;
#[cfg(test)]
mod tests;

use super::bill::Downloads;
use super::{
    Adapter, Call, Callback, CallbackReply, Contract, HostTime, HttpMessage, HttpRequest,
    ProbeError, Product, Provider, ProviderCall, ProviderReply, Remark, Unsent, Unverified,
};
use crate::adapter::gather;
use crate::setup::Setup;
use keys_file::Token;
use protocol::channel::kind;
use protocol::code::Method;
use std::collections::BTreeMap;
use switch_contract::Rules;
use switch_contract::payer::PayerDetails;

/// Any provider that implements the five calls.
pub static PROVIDER: Provider = Provider {
    kind: "http",
    brand: None,
    bill: None,
    products: &[&CHARGE, &IRREVERSIBLE_CHARGE, &ORDER, &IRREVERSIBLE_ORDER],
    setup: Setup {
        entry: r#"access = ["https://FILL_IN"]"#,
        keys_file: include_str!("http/keys_template.toml"),
    },
    is_account: keys_file::is_id,
    is_same_account: |named, account| named == account,
    load: keys_file::load,
    callback_reply,
};

/// A provider must not start a charge later than this after its `sent_at`.
const AGE_MAX_MS: u64 = 60_000;
/// How far the provider's clock may differ from the host's.
const SKEW_MS: u64 = 15_000;

/// The provider takes the money at once, and a reversal returns it.
pub static CHARGE: Product = Product {
    name: "charge",
    contract: Contract {
        // The payer's token may work only once, and only at this provider.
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
        // Only the first request has the payer's details, so a charge cannot be resent.
        idempotent: false,
        queryable: true,
        reversible: true,
        fences: true,
        defers_outcomes: false,
        max_msg_life_ms: AGE_MAX_MS + SKEW_MS,
        reverse_after_ms: 45_000,
        query_plan_ms: &[5_000],
        payer_plan_ms: Contract::PAYER_PLAN_MS,
        refund_plan_ms: &[10_000, 60_000, 300_000, 1_800_000],
        rules: Rules {
            offers: true,
            final_by_state: true,
            // The response to a repeated refund is its state, never a rejection.
            rejected_repeat_counts: false,
            hides_rejected_reversals: false,
            may_miss_refunds: false,
            repeats_unconfirmed_refunds: false,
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
            executes_within_us: 0,
        },
    },
    methods: Method::ALL,
    currencies: &[],
    wallet: None,
    payer_prefixes: &[],
    check_payer: |_| Ok(()),
};

/// `charge` with `reversible = false`: a charge stays open until the provider ends it, and the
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

/// The adapter for one product, with this site's accounts.
#[derive(Clone)]
struct OwnProvider {
    product: &'static Product,
    /// The base URL for callbacks, or empty without `[notices]`.
    callbacks: String,
    tokens: BTreeMap<String, Token>,
}

impl OwnProvider {
    fn token(&self, account: &str) -> Result<&Token, Unsent> {
        self.tokens.get(account).ok_or(Unsent::NoKeys)
    }
}

impl Adapter for OwnProvider {
    fn product(&self) -> &'static Product {
        self.product
    }

    fn with_accounts(&self, sources: &[(&str, &dyn Adapter)]) -> Box<dyn Adapter> {
        let tokens = gather(sources, |from: &Self, id| from.tokens.get(id));
        Box::new(Self { tokens, callbacks: self.callbacks.clone(), ..*self })
    }

    fn accounts(&self) -> Vec<String> {
        self.tokens.keys().cloned().collect()
    }

    fn fits(&self, _: &str, _: &PayerDetails<'_>) -> Result<(), &'static str> {
        Ok(())
    }

    fn request(
        &self,
        call: &ProviderCall<'_>,
        now: HostTime,
        _: &[u8; 16],
    ) -> Result<Call, Unsent> {
        let token = self.token(call.account)?;
        if call.request.kind == kind::REVERSE && !self.product.contract.reversible {
            // The engine still tries to close the order, but the provider may lack this call.
            return Ok(Call::Reply(ProviderReply::inconclusive(call.request.currency)));
        }
        request::write(self, token, call, now).map(Call::Send)
    }

    fn response(
        &self,
        call: &ProviderCall<'_>,
        response: &HttpMessage<'_>,
        _: HostTime,
        _: &[u8; 16],
    ) -> ProviderReply {
        response::read(&self.product.contract, &call.request, response)
    }

    fn remark(&self, response: &HttpMessage<'_>) -> Remark {
        response::remark(response)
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

    fn check_probe(
        &self,
        _: &str,
        response: &HttpMessage<'_>,
        now: HostTime,
    ) -> Result<(), ProbeError> {
        response::check_probe(response, now)
    }

    fn callback(&self, callback: &HttpMessage<'_>, _: HostTime) -> Result<Callback, Unverified> {
        let presented = callback.header("authorization").and_then(Token::from_header);
        let presented = presented.ok_or(Unverified::Unsigned)?;
        let found = self.tokens.iter().find(|(_, token)| token.matches(&presented));
        let (account, _) = found.ok_or(Unverified::Forged)?;
        response::callback(account, callback.body).ok_or(Unverified::Unreadable)
    }

    fn bills(&self) -> Option<&dyn Downloads> {
        None
    }
}

fn callback_reply(outcome: Result<(), (u16, &str)>) -> CallbackReply {
    let (status, why) = outcome.err().unwrap_or((204, ""));
    CallbackReply { status, content_type: "text/plain", body: why.to_owned() }
}
