//! Cards through an acquirer's host, in ISO 8583:1987 or 1993 (docs/providers/cards.md).
//!
//! | file | what |
//! |---|---|
//! | `framing`, `codec`, `fields` | frames on a stream; messages as bytes; the table of fields |
//! | `profile`, `template` | a host's dialect; the content of each message's fields |
//! | `request`, `response` | the messages that we send; the meaning of the host's responses |
//! | `types`, `codes`, `currencies` | message types; response codes; numeric currency codes |
//! | `network` | sign-on and echo; our responses to the host's own messages |
//! | `mistakes`, `authorisations` | settings that would move the wrong money |
//! | `card` | the request to the vault, and its response |
//!
//! No error contains the content of a field.

mod authorisations;
mod card;
mod codec;
mod codes;
mod currencies;
mod fields;
mod framing;
mod mistakes;
mod network;
mod profile;
mod request;
mod response;
mod template;
pub mod testing;
#[cfg(test)]
mod tests;
mod types;

pub use card::Card;
pub use codec::{CodecError, Message};
pub use currencies::currency_number;
pub use framing::{FRAME_MAX, Frame};
pub use mistakes::Mistake;
pub use network::Function;
pub use profile::Profile;
pub use request::{Acquirer, Call, EncodeError, Stamp, Wire};
pub use response::{MatchKey, declined};
pub use types::Incoming;

use super::{Contract, Product};
use protocol::code::Method;
use switch_contract::Rules;

/// The `kind` of a card channel.
pub const KIND: &str = "iso8583";
/// The longest terminal name in any dialect.
const TERMINAL_MAX: usize = 16;

/// Single-message, card-not-present purchases. A channel may override `fences` and
/// `max_msg_life_ms` to match its host.
pub static PURCHASE: Product = Product {
    kind: KIND,
    name: "purchase",
    contract: Contract {
        idempotent: false,
        queryable: false,
        reversible: true,
        fences: false,
        defers_outcomes: false,
        max_msg_life_ms: 30_000,
        // There are no queries, so a purchase in doubt is reversed at once.
        reverse_after_ms: 0,
        query_plan_ms: &[30_000],
        payer_plan_ms: Contract::PAYER_PLAN_MS,
        refund_plan_ms: &[30_000],
        rules: Rules {
            offers: false,
            final_by_state: false,
            rejected_repeat_counts: false,
            hides_rejected_reversals: false,
            may_miss_refunds: false,
            repeats_unconfirmed_refunds: false,
            may_miss_shares: false,
            first_query_waits: false,
            may_fail_over: false,
            reverse_not_before_us: 0,
            refund_spacing_us: 0,
            share_spacing_us: 0,
            hashed_refund_ids: false,
            held_after_restore: true,
            needs_own_account: false,
            recalls_reversals: false,
            executes_within_us: 0,
        },
    },
    methods: &[Method::Card],
    currencies: &[],
    wallet: None,
    payer_prefixes: &[],
    check_payer: |payer| if payer.payer_token.is_empty() { Err("payer_token") } else { Ok(()) },
};

/// Whether a text is `MERCHANT/TERMINAL/CATEGORY`: fields 42, 41 and 18.
pub fn is_account(text: &str) -> bool {
    text.rsplit_once('/')
        .is_some_and(|(terminal, category)| is_terminal(terminal) && is_digits(category, 4..=4))
}

/// Whether a text is `MERCHANT/TERMINAL`.
pub fn is_terminal(text: &str) -> bool {
    let is_id = |id: &str, max| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        (1..=max).contains(&id.len()) && id.bytes().all(is_allowed)
    };
    text.split_once('/')
        .is_some_and(|(merchant, terminal)| is_id(merchant, 15) && is_id(terminal, TERMINAL_MAX))
}

/// Strips the padding of a fixed-length field.
fn unpadded(value: &str) -> &str {
    value.trim_end().trim_start_matches('0')
}

fn is_digits(text: &str, count: std::ops::RangeInclusive<usize>) -> bool {
    count.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}
