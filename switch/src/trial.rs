//! Tests an account at its provider without moving money, in `payswitch try` or in a site.
//!
//! The transcript is meant for bug reports, so a provider's text reaches it only through a
//! [`Redactor`](crate::channel::redact::Redactor).

mod app_secret;
mod bill;
pub(crate) mod https;
mod order;
pub(crate) mod transcript;

use crate::channel::Adapter;
use crate::config::{ChannelSection, Config};
use crate::hex;
use crate::link::https::{host_time, nonce};
use crate::secret::User;
use protocol::channel::{ChannelRequest, NumberKind, charge_number, refund_number};
use protocol::id::OutTradeNo;
use protocol::money::{Amount, Currency};
use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};
use transcript::Transcript;

/// The total time limit for the checks that move no money.
pub(crate) const BUDGET: Duration = Duration::from_secs(55);
/// The time limit for one connection or response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The test order's lifetime. Wallets require at least a minute, the Shouqianba bridge five.
const ORDER_LIFE_MS: u64 = 300_000;
/// The prefix of test orders' IDs.
pub(crate) const ORDER_PREFIX: &str = "try-";
/// Appended to the error of a query that may only lack a sub-merchant.
pub(crate) const PARTNER_HINT: &str = "a partner's account is MCHID/SUB_MCHID";
/// The same at QFPay.
pub(crate) const AGENT_HINT: &str = "if QFPay has issued an mchid, the account is APP_CODE/MCHID";
/// The end of a test order's digest. Such an order is in no log. The simulators and the audit
/// recognise it.
const DIGEST_SUFFIX: &[u8; 8] = b"try-only";

/// Where the account's keys come from.
pub(crate) enum Keys {
    /// The site's files, with the user that runs it.
    Files(Option<User>),
    /// Files that no site reads.
    Sandbox,
    /// The adapter that a running site uses, or why it lacks the account's keys.
    Running(Result<Arc<dyn Adapter>, String>),
}

/// One test run: the account and channel under test, and its deadline.
pub(crate) struct Trial<'a> {
    pub(crate) config: &'a Config,
    /// The channel, with the sandbox's address and keys if they were given.
    pub(crate) channel: ChannelSection,
    /// The account under test. Empty at a native channel.
    pub(crate) account: &'a str,
    /// An Alipay seller's token; otherwise empty.
    pub(crate) grant: String,
    pub(crate) currency: Currency,
    pub(crate) keys: Keys,
    /// The random part of this run's IDs.
    pub(crate) seed: [u8; 16],
    pub(crate) started_ms: u64,
    pub(crate) deadline: Instant,
}

impl<'a> Trial<'a> {
    pub(crate) fn new(
        config: &'a Config,
        channel: ChannelSection,
        (account, grant): (&'a str, String),
        currency: Currency,
        keys: Keys,
    ) -> Result<Self, String> {
        let (seed, started_ms, deadline) = (random()?, host_time().0, Instant::now() + BUDGET);
        Ok(Self { config, channel, account, grant, currency, keys, seed, started_ms, deadline })
    }

    pub(crate) fn heading(&self) -> String {
        let ChannelSection { name, kind, product, .. } = &self.channel;
        let subject = format!("{kind} {product} {}", self.account);
        format!("payswitch {}, channel {name}: {}", env!("CARGO_PKG_VERSION"), subject.trim_end())
    }

    /// Runs the check `key files`. Root can read keys that the site cannot, so it also loads them
    /// as the site's user.
    pub(crate) fn load_keys<T>(
        &self,
        transcript: &mut Transcript<'_>,
        finding: &str,
        load: impl Fn() -> Result<T, String> + Sync,
    ) -> Option<T> {
        let mut result = load();
        if let (Keys::Files(Some(user)), Ok(_)) = (&self.keys, &result) {
            let name = &user.name;
            match user.run(|| load().err()) {
                Ok(None) => {}
                Ok(Some(why)) => {
                    result =
                        Err(format!("{why}; the site runs as {name}: `chown {name}` the file"));
                }
                Err(error) => transcript.detail(format!("not tested as user {name}: {error}")),
            }
        }
        transcript.report("key files", result, finding)
    }

    pub(crate) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    pub(crate) fn order_id(&self) -> OutTradeNo {
        let id = format!("{ORDER_PREFIX}{}", hex::encode(&self.seed[..8]));
        OutTradeNo::parse(id.as_bytes()).expect("20 letters, digits and hyphens")
    }

    /// Builds a request for one minor unit, under an ID that no payment has.
    pub(crate) fn request(&self, kind: u8) -> ChannelRequest {
        let mut digest = self.seed;
        digest[8..].copy_from_slice(DIGEST_SUFFIX);
        ChannelRequest {
            kind,
            charge_no: charge_number(&digest, 1),
            refund_no: (kind == protocol::channel::kind::QUERY_REFUND)
                .then(|| refund_number(&digest, NumberKind::Refund, 1)),
            amount: Amount::new(1).expect("it is positive"),
            currency: self.currency,
            time_expire_ms: host_time().0 + ORDER_LIFE_MS,
        }
    }
}

fn random() -> Result<[u8; 16], String> {
    nonce().ok_or_else(|| "the random number generator failed".to_owned())
}

pub(crate) fn text(error: impl Display) -> String {
    error.to_string()
}
