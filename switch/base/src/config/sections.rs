//! The sections of the configuration file: every key with its unit in its name, its default and its
//! purpose. The allowed ranges are in `super::check`.

use super::Address;
use crate::channel::Product;
use serde::Deserialize;
use serde::de::{Deserializer, Error as _};
use std::net::SocketAddr;
use std::path::PathBuf;

pub(super) fn address<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(|_| {
        D::Error::custom(format!(
            "{text:?} is not an address; expected IP:PORT, for example 127.0.0.1:7400"
        ))
    })
}

fn address_option<'de, D: Deserializer<'de>>(d: D) -> Result<Option<SocketAddr>, D::Error> {
    address(d).map(Some)
}

/// `[[sites]]`: one data centre.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteConfig {
    /// The site ID. IDs are consecutive, starting at 1.
    pub id: u16,
    /// Where gateways reach it (QUIC).
    pub gateway: Address,
    /// Where other sites reach it (QUIC). The site itself listens there, or on all of its
    /// addresses when this is a name.
    pub peer: Address,
    /// The site's `admin.tls_listen`, which `payswitch admin` uses to reach a shard's leader.
    #[serde(default)]
    pub admin: Option<Address>,
    /// Name in its certificate, for example `site-1.site.payswitch`.
    pub server_name: String,
    /// Whether the site is one of the cluster's founding members. `false` for a site that joins
    /// later, with `payswitch admin member add`. Never changed afterwards: the log records the
    /// current members.
    #[serde(default = "defaults::voter")]
    pub voter: bool,
    /// Whether the site only votes and stores the log. A witness never leads or serves gateways.
    #[serde(default)]
    pub witness: bool,
    /// The healthy sites with the highest priority share the shards. Each site reads only its own
    /// entry, and announces it to the others.
    #[serde(default)]
    pub leader_priority: u8,
}

/// `[gateway]`: the QUIC listener for gateways.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    /// UDP address to listen on.
    #[serde(deserialize_with = "address")]
    pub listen: SocketAddr,
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// The CAs of gateways' certificates, PEM.
    pub ca: PathBuf,
    /// The maximum number of connections.
    #[serde(default = "defaults::connections_max")]
    pub connections_max: u32,
    /// The connection limit per certificate name. See [`Self::connections_of`].
    #[serde(default)]
    pub connections_per_identity_max: Option<u32>,
    /// The maximum number of open streams per connection.
    #[serde(default = "defaults::streams_max")]
    pub streams_max: u32,
    /// The maximum number of outstanding requests per connection.
    #[serde(default = "defaults::in_flight_max")]
    pub in_flight_max: u32,
    /// The limit on handshakes in progress, above which new connections are rejected. From half of
    /// it, addresses must be validated (QUIC Retry). One host may use a quarter of it.
    #[serde(default = "defaults::handshakes_max")]
    pub handshakes_max: u32,
    /// The time-out of a handshake.
    #[serde(default = "defaults::handshake_timeout_ms")]
    pub handshake_timeout_ms: u64,
    /// Unread bytes allowed per stream, KiB.
    #[serde(default = "defaults::stream_receive_window_kib")]
    pub stream_receive_window_kib: u32,
    /// Unread bytes allowed per connection, KiB.
    #[serde(default = "defaults::receive_window_kib")]
    pub receive_window_kib: u32,
    /// Unacknowledged bytes sent per connection, KiB.
    #[serde(default = "defaults::send_window_kib")]
    pub send_window_kib: u32,
    /// A connection is closed after this long without a packet.
    #[serde(default = "defaults::idle_timeout_ms")]
    pub idle_timeout_ms: u64,
    /// The interval of keep-alive packets, or 0 to leave them to the peer.
    #[serde(default = "defaults::keep_alive_ms")]
    pub keep_alive_ms: u64,
    /// Packets the peer may receive before it acknowledges (QUIC ACK frequency), or 0 to turn the
    /// extension off.
    #[serde(default = "defaults::ack_eliciting_threshold")]
    pub ack_eliciting_threshold: u32,
    /// Longest delay of an acknowledgement when the extension is on.
    #[serde(default = "defaults::max_ack_delay_ms")]
    pub max_ack_delay_ms: u64,
    /// UDP payload assumed before discovery, bytes.
    #[serde(default = "defaults::initial_mtu")]
    pub initial_mtu: u16,
    /// Socket buffers, KiB.
    #[serde(default = "defaults::udp_buffer_kib")]
    pub udp_buffer_kib: u32,
    /// Accepted distance between a request's timestamp and our clock.
    #[serde(default = "defaults::timestamp_window_s")]
    pub timestamp_window_s: u64,
    /// The time-out for receiving the rest of a partial frame.
    #[serde(default = "defaults::frame_timeout_ms")]
    pub frame_timeout_ms: u64,
    /// The age in hours at which a gateway is requested to reconnect, before it is disconnected.
    #[serde(default = "defaults::connection_age_h")]
    pub connection_age_h: u64,
    /// Card payments may come with tokens that have the form of a card number, as card
    /// networks issue them.
    #[serde(default)]
    pub card_like_tokens: bool,
    /// The tags and refund reasons of card payments may contain what looks like a card number.
    #[serde(default)]
    pub card_like_texts: bool,
}

/// `[admin]`: the operators' HTTP server, and the client's credentials for it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AdminConfig {
    /// Plain HTTP on a loopback address: the console, `/ready`, `/status`, `/alarms`, `/metrics`.
    #[serde(deserialize_with = "address")]
    pub listen: SocketAddr,
    /// HTTPS for the whole admin API, with client certificates of the role admin.
    #[serde(default, deserialize_with = "address_option")]
    pub tls_listen: Option<SocketAddr>,
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// The CAs of operators' certificates, PEM.
    pub ca: PathBuf,
    /// The certificate chain that `payswitch admin` presents, PEM.
    #[serde(default)]
    pub admin_cert: Option<PathBuf>,
    /// Private key `payswitch admin` uses, PEM.
    #[serde(default)]
    pub admin_key: Option<PathBuf>,
    /// The initial staff list, used while the log lists nobody.
    #[serde(default)]
    pub first_staff: Option<super::FirstStaff>,
    /// HTTPS without client certificates: the console, for browsers on other machines.
    #[serde(default, deserialize_with = "address_option")]
    pub console_listen: Option<SocketAddr>,
    /// Certificate chain that browsers see there, PEM.
    #[serde(default)]
    pub console_cert: Option<PathBuf>,
    /// Its private key, PEM.
    #[serde(default)]
    pub console_key: Option<PathBuf>,
    /// The console's addresses at all sites, for host checks, passkeys and login links.
    #[serde(default)]
    pub console_urls: Vec<String>,
    /// The console's reverse proxies. Their `X-Forwarded-For` names the client.
    #[serde(default, deserialize_with = "super::http::proxies")]
    pub console_proxies: Vec<crate::engine::merchant::AddressRange>,
    /// The domain that passkeys belong to (their RP ID); by default each origin's host.
    #[serde(default)]
    pub passkey_domain: Option<String>,
    /// The URL in collection codes; by default `checkout.url`.
    #[serde(default)]
    pub checkout_url: Option<super::checkout::CheckoutUrl>,
    /// The key for payment links that staff create; by default `checkout.link_key`.
    #[serde(default)]
    pub link_key: Option<PathBuf>,
}

/// How the log reaches the disk.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogBackend {
    /// A writer thread with blocking writes, or io_uring if no thread can be started. The site
    /// reports its choice at start.
    #[default]
    Auto,
    /// io_uring; its absence is an error.
    Uring,
    /// A thread of its own that writes with pwrite and `O_DSYNC`.
    Blocking,
}

/// `[log]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// `auto`, `uring` or `blocking`.
    pub backend: LogBackend,
    /// Size of one segment file, MiB.
    pub segment_mib: u32,
    /// Largest batch written and synced at once, KiB.
    pub batch_max_kib: u32,
    /// Disk space kept free: below it no new payment is admitted, MiB.
    pub reserve_mib: u32,
    /// Without traffic the last batch is sealed after this time.
    pub idle_seal_ms: u64,
    /// Minimum average time between two log writes, in microseconds, or 0 for none. While writes
    /// are slow it grows to 1.5 times their duration, or 4 times with several sites. The first few
    /// writes after a pause are not delayed.
    pub commit_interval_us: u64,
    /// Roughly how much log a restart replays, in MiB, which sets the checkpoint interval; 0 turns
    /// checkpoints off. They are written less often if the state is larger than this.
    pub checkpoint_mib: u32,
    /// How much log is kept although checkpoints cover it, in MiB, or 0 to keep all. Older segments
    /// are compressed or deleted.
    pub keep_mib: u32,
    /// How much compressed log is kept, in MiB, or 0 to keep all. The oldest is deleted first, also
    /// when the disk is full. With `None`, older segments are deleted, not compressed.
    pub archive_mib: Option<u32>,
    /// The age in days at which archives are deleted. With `None`, only their size counts.
    pub archive_days: Option<u32>,
    /// A new log begins at this format level (`payswitch admin level`), or at the lowest one at
    /// which a site leads. Nothing changes for a log that has begun.
    pub first_level: u16,
    /// Whether a new log gets a random namespace for its provider IDs. An existing log never
    /// changes.
    pub namespace: bool,
    /// Whether `serve` creates a missing log. A new log accepts used order IDs again.
    pub create: bool,
    /// Whether an alarm is raised even if no backup was ever attempted.
    pub expect_backups: bool,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            backend: LogBackend::Auto,
            segment_mib: 64,
            batch_max_kib: 4096,
            reserve_mib: 256,
            idle_seal_ms: 100,
            commit_interval_us: 450,
            checkpoint_mib: 1024,
            keep_mib: 0,
            archive_mib: None,
            archive_days: None,
            first_level: crate::engine::Level::NEWEST.number(),
            namespace: true,
            create: false,
            expect_backups: true,
        }
    }
}

/// `[replication]`: the timing between sites.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ReplicationConfig {
    /// Measured round trip between the two sites that are farthest apart, rounded
    /// up. Heartbeats, election time-outs and the lease for sending follow from it.
    pub round_trip_ms: u64,
    /// Minimum time without a message from the leader before an election starts, or 0 for eight
    /// round trips but at least 80 ms.
    pub election_ms: u64,
    /// For how many hours all sites must continuously support a higher format level before it is
    /// raised, or 0 to leave that to an operator.
    pub level_after_h: u64,
}

impl Default for ReplicationConfig {
    fn default() -> Self {
        Self { round_trip_ms: 10, election_ms: 0, level_after_h: 24 }
    }
}

/// `[worker]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkerConfig {
    /// The inbox's capacity in batches. When it is full, requests get OVERLOADED.
    pub inbox_batches: u32,
    /// A request is rejected if it would wait longer than this in the switch itself, not counting
    /// the time at its provider or payer.
    pub queue_delay_max_ms: u64,
    /// Largest block of one shard, bytes.
    pub block_max_bytes: u32,
    /// The limit on outstanding requests over all connections, above which new ones are shed. With
    /// several gateways, each may use at most half.
    pub outstanding_max: u32,
    /// Requests per second from which idle cores are kept awake, or 0 for never. A log write counts
    /// as eight requests.
    pub awake_from_rate: u32,
    /// Runs the connections to other sites on their own thread instead of the worker's.
    pub peer_thread: bool,
}

impl Default for WorkerConfig {
    fn default() -> Self {
        Self {
            inbox_batches: 1024,
            queue_delay_max_ms: 100,
            block_max_bytes: 1 << 20,
            outstanding_max: 65_536,
            awake_from_rate: 5_000,
            peer_thread: false,
        }
    }
}

/// `[engine]`: see `engine::config::EngineConfig`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct EngineSection {
    /// How long a request waits for its outcome before it gets the response PROCESSING.
    pub sync_wait_ms: u64,
    /// The maximum number of payments in one shard's memory.
    pub orders_max_per_shard: u64,
    /// The maximum number of requests that wait for one payment.
    pub waiters_per_order_max: u8,
    /// The maximum number of refunds of one payment.
    pub refunds_per_order_max: u8,
    /// How long after payment refunds are accepted, hours.
    pub refund_window_h: u64,
    /// How long after payment a reversal is accepted, hours.
    pub reverse_window_h: u64,
    /// How far in the future `time_expire` may be, in hours.
    pub expire_max_h: u64,
    /// Undelivered events one shard holds.
    pub outbox_max_per_shard: u32,
    /// The delay before an unacknowledged event is delivered again. By default it starts at 15 s
    /// and doubles up to 30 min.
    pub event_retry_ms: Option<u64>,
    /// The delivery attempts before an event is given up. By default it is given up after 24 h.
    pub event_tries_max: Option<u8>,
}

impl Default for EngineSection {
    fn default() -> Self {
        Self {
            sync_wait_ms: 2_000,
            orders_max_per_shard: 2_000_000,
            waiters_per_order_max: 8,
            refunds_per_order_max: 50,
            refund_window_h: 8_760,
            reverse_window_h: 24,
            expire_max_h: 168,
            outbox_max_per_shard: 100_000,
            event_retry_ms: None,
            event_tries_max: None,
        }
    }
}

/// `[[channels]]`: a connection to a provider, and the guarantees that the provider gives.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, remote = "Self")]
pub struct ChannelSection {
    /// The channel ID. IDs are consecutive from 1, stored in the log and never reused.
    #[serde(rename = "number")]
    pub id: u16,
    /// Name for people and metrics.
    pub name: String,
    /// `native`, or the name of an adapter: the built-in support for one provider's API.
    pub kind: String,
    /// Adapters only: the provider's product.
    #[serde(default)]
    pub product: String,
    /// Adapters only: the file with the accounts and keys.
    #[serde(default)]
    pub keys: PathBuf,
    /// Adapters only: the set of merchants' accounts to use, or `None` for the kind's default.
    #[serde(default)]
    pub account_set: Option<String>,
    /// Adapters only: the provider's URLs, in order of preference.
    #[serde(default)]
    pub access: Vec<String>,
    /// Adapters only: whether `access` may name a provider's sandbox, which moves no money.
    #[serde(default)]
    pub sandbox: bool,
    /// Adapters only: the HTTP proxy that connections go through.
    #[serde(default)]
    pub proxy: Option<super::Proxy>,
    /// Adapters only: the callback URL, derived from `[notices]`.
    #[serde(skip)]
    pub callback_url: String,
    /// The settings that only a card channel has.
    #[serde(skip)]
    pub cards: Option<super::cards::CardSection>,
    /// The address of a native channel's provider.
    pub address: Address,
    /// The name in that provider's certificate.
    pub server_name: String,
    /// Our certificate chain, PEM.
    pub cert: PathBuf,
    /// Our private key, PEM.
    pub key: PathBuf,
    /// The CAs of the provider's certificate, PEM.
    pub ca: PathBuf,
    /// Parallel connections.
    #[serde(default = "defaults::channel_connections")]
    pub connections: u16,
    /// Adapters only: whether the file omits `connections`.
    #[serde(skip)]
    pub has_default_pool: bool,
    /// The limit on new payments per second, for the whole cluster.
    #[serde(default)]
    pub charges_per_second: Option<u32>,
    /// The work that may be open at a provider that queues; 0 removes that limit.
    #[serde(default)]
    pub queue_budget_ms: Option<u64>,
    /// The maximum number of outstanding operations per shard.
    #[serde(default = "defaults::channel_in_flight_max")]
    pub in_flight_max: u32,
    /// For how many hours the provider reserves an amount, or 0 if it has no authorisations.
    #[serde(default)]
    pub authorise_max_h: u64,
    /// Whether the channel accepts payments tagged `profit_sharing=true`, and freezes their money.
    #[serde(default)]
    pub sharing: bool,
    /// How long after a payment the provider takes shares.
    #[serde(default = "defaults::channel_share_after_ms")]
    pub share_after_ms: u64,
    /// Only for delayed charges: for how long one may execute. The default is the product's.
    #[serde(default)]
    pub executes_within_ms: Option<u64>,
    /// Native only: whether a charge carries the payer's details, and so is sent only once.
    #[serde(default)]
    pub details: bool,
    /// The wallet app that the payer needs, or empty for none. The default is the product's. Only
    /// for channels that receive the payer's details.
    #[serde(default)]
    pub wallet: Option<String>,
    /// The prefixes of the payer tokens that the channel accepts, or empty for all. The default is
    /// the product's. Only for channels that receive the payer's details.
    #[serde(default)]
    pub payer_prefixes: Option<Vec<String>>,
    /// Native only: whether the provider accepts refund IDs of 32 characters. They are derived from
    /// the merchant's refund ID, and so keep their meaning after a restore.
    #[serde(rename = "hashed_refund_numbers", default = "defaults::hashed_refund_ids")]
    pub hashed_refund_ids: bool,
    /// Native only: whether no money moves, so that a restore need not find lost payments.
    #[serde(default)]
    pub simulated: bool,
    /// A repeated charge with the same ID does not charge twice.
    pub idempotent_pay: bool,
    /// Charges can be queried.
    pub queryable: bool,
    /// Charges can be reversed.
    pub reversible: bool,
    /// After a confirmed reversal the charge ID can never be charged.
    pub fence_on_cancel: bool,
    /// The longest that a request may be in transit, including its wait in the channel's link, or 0
    /// if there is no guarantee.
    #[serde(default)]
    pub max_msg_life_ms: u64,
    /// Time to wait for a reply.
    #[serde(default = "defaults::reply_timeout_ms")]
    pub reply_timeout_ms: u64,
    /// The last part of a wallet's default timeout, in which a response is overdue but still used.
    #[serde(skip)]
    pub reply_grace_ms: u64,
    /// The delay between a time-out and the first query.
    #[serde(default = "defaults::first_query_after_ms")]
    pub first_query_after_ms: u64,
    /// Delays between queries; the last repeats.
    #[serde(default = "defaults::query_plan_ms")]
    pub query_plan_ms: Vec<u64>,
    /// Delays between queries while the payer must act; the last repeats.
    #[serde(default = "defaults::payer_plan_ms")]
    pub payer_plan_ms: Vec<u64>,
    /// Adapters only: whether the file sets `payer_plan_ms`.
    #[serde(skip)]
    pub sets_payer_plan: bool,
    /// Adapters only: delays between queries about a refund; the last repeats.
    #[serde(default)]
    pub refund_plan_ms: Vec<u64>,
    /// The time after which an in-doubt attempt is reversed, or 0 to wait for its expiry.
    #[serde(default = "defaults::reverse_after_ms")]
    pub reverse_after_ms: u64,
    /// Time between the probes of an idle provider or card vault.
    #[serde(default = "defaults::idle_probe_ms")]
    pub idle_probe_ms: u64,
    /// The time in doubt after which an alarm is raised.
    #[serde(default = "defaults::in_doubt_alarm_ms")]
    pub in_doubt_alarm_ms: u64,
    /// The time in doubt after which an operator must decide.
    #[serde(default = "defaults::manual_after_ms")]
    pub manual_after_ms: u64,
    /// Queries, reversals and re-sends per second and shard.
    #[serde(default = "defaults::resolver_per_second")]
    pub resolver_per_second: u32,
}

impl<'de> Deserialize<'de> for ChannelSection {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut entry = toml::Table::deserialize(deserializer)?;
        let has_adapter = entry.contains_key("product");
        let sets_payer_plan = has_adapter && entry.contains_key("payer_plan_ms");
        let cards = super::cards::extract(&mut entry).map_err(D::Error::custom)?;
        let has_default_pool = has_adapter && !entry.contains_key("connections");
        super::providers::complete(&mut entry).map_err(D::Error::custom)?;
        let sets_timeout = entry.contains_key("reply_timeout_ms");
        let mut section = Self::deserialize(toml::Value::Table(entry))
            .map_err(|error| D::Error::custom(error.message()))?;
        if !sets_timeout && section.product().is_some_and(super::providers::reaches_wallets) {
            section.reply_grace_ms = super::providers::WALLET_GRACE_MS;
            section.reply_timeout_ms += section.reply_grace_ms;
        }
        Ok(Self { cards, sets_payer_plan, has_default_pool, ..section })
    }
}

impl ChannelSection {
    /// The provider's product, or `None` for a native channel.
    pub fn product(&self) -> Option<&'static Product> {
        super::providers::product_for(&self.kind, &self.product, self.reversible)
    }

    /// The name by which the log recognises the channel.
    pub fn logged_name(&self) -> String {
        use crate::channel::wechatpay::{AGREEMENT, BARCODE_V2, SIGN_ORDER};
        use crate::engine::ChannelName;
        let marker = match self.product() {
            Some(it) if *it == BARCODE_V2 => ChannelName::V2_MARKER,
            Some(it) if *it == AGREEMENT => ChannelName::RECURRING_MARKER,
            Some(it) if *it == SIGN_ORDER => ChannelName::SIGN_MARKER,
            Some(it) if it.is_global() => ChannelName::GLOBAL_MARKER,
            _ => "",
        };
        self.with_set(&self.name) + marker
    }

    /// The key of merchants' accounts for this channel: `KIND` or `KIND:SET`.
    pub fn accounts_key(&self) -> String {
        self.with_set(&self.kind)
    }

    fn with_set(&self, name: &str) -> String {
        self.account_set.as_ref().map_or_else(|| name.to_owned(), |set| format!("{name}:{set}"))
    }

    /// A link is dropped when it receives nothing, or accepts no request, for this long. Until then
    /// a request may wait in it, and may still arrive after its leader was replaced.
    pub fn link_idle_ms(&self) -> u64 {
        self.reply_timeout_ms.clamp(1_000, 3_000)
    }
}

/// Reads a route's condition. Removing its last value must not send every payment there.
fn condition<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    let why = "an empty list would match every payment: remove the key, or the rule";
    let values = Vec::deserialize(deserializer)?;
    if values.is_empty() { Err(D::Error::custom(why)) } else { Ok(values) }
}

/// `[[routes]]`: the first rule that matches gives the channels in order. An
/// absent key matches everything.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteSection {
    /// `WALLET`, `CARD`, `BANK`, `MICROPAY`, `QR_CODE`.
    #[serde(default, deserialize_with = "condition")]
    pub methods: Vec<String>,
    /// `POS`, `WEB`, `APP`, `UNATTENDED`, `RECURRING`.
    #[serde(default, deserialize_with = "condition")]
    pub scenes: Vec<String>,
    /// ISO 4217 codes.
    #[serde(default, deserialize_with = "condition")]
    pub currencies: Vec<String>,
    /// Smallest amount, minor units.
    #[serde(default)]
    pub amount_min: i64,
    /// The largest amount in minor units, or 0 for no limit.
    #[serde(default)]
    pub amount_max: i64,
    /// Merchants.
    #[serde(default, deserialize_with = "condition")]
    pub merchants: Vec<String>,
    /// Channel IDs in order of preference.
    pub channels: Vec<u16>,
    /// Each channel's share of the traffic, in the same order. A weight of 0 marks a stand-by.
    #[serde(default)]
    pub weights: Vec<u16>,
    /// The callers show the payer which wallet a QR code is for, so any wallet may serve.
    #[serde(default)]
    pub any_wallet: bool,
}

/// `[[gateways]]`: a caller that may connect.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayEntry {
    /// The gateway ID. IDs are consecutive, starting at 1.
    #[serde(rename = "number")]
    pub id: u16,
    /// Name: the certificate holds `NAME.gateway.payswitch`.
    pub name: String,
    /// Whether the gateway may send requests without a merchant's signature.
    #[serde(default)]
    pub trust_certificate: bool,
    /// Whether merchants' `addresses` apply to the caller that the gateway names, not to itself.
    #[serde(default)]
    pub trust_caller_address: bool,
    /// Whether this is an HTTP API server, which receives stored webhooks' URLs and secrets.
    #[serde(rename = "front", default)]
    pub api_server: bool,
    /// Whether the gateway subscribes to its merchants' payment link and collection code events.
    #[serde(default)]
    pub checkout_events: bool,
}

impl GatewayEntry {
    /// Whether this is an HTTP API server. Older generated files mark it only by its name.
    pub fn is_http_server(&self) -> bool {
        self.api_server || self.name == super::http::API_SERVER_NAME
    }
}

impl GatewayConfig {
    /// The connection limit per certificate name. HTTP API servers get more by default, because
    /// they share one name and each thread connects, twice during a reload.
    pub fn connections_of(&self, is_http_server: bool) -> u32 {
        let share = if is_http_server { self.connections_max / 4 } else { 0 };
        self.connections_per_identity_max.unwrap_or(share.max(16))
    }
}

/// `[keys]`
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeysConfig {
    /// File with the key-encryption key: 64 hex digits, mode 0600.
    pub kek: PathBuf,
}

/// `[bootstrap]`
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct BootstrapConfig {
    /// Merchants put into the log when they are not in it yet.
    pub merchants: Option<PathBuf>,
}

/// How messages are written.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum MessageFormat {
    /// Time, level, text and fields.
    #[default]
    Text,
    /// An object per line.
    Json,
}

/// `[messages]`: the log messages that the site writes to its standard output and error.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct MessagesConfig {
    /// `text` or `json`.
    pub format: MessageFormat,
}

mod defaults {
    macro_rules! defaults {
        ($($name:ident: $type:ty = $value:expr;)*) => {
            $(pub(super) fn $name() -> $type { $value })*
        };
    }
    defaults! {
        voter: bool = true;
        connections_max: u32 = 1024;
        streams_max: u32 = 64;
        in_flight_max: u32 = 4096;
        handshakes_max: u32 = 64;
        handshake_timeout_ms: u64 = 2_000;
        stream_receive_window_kib: u32 = 256;
        receive_window_kib: u32 = 2_048;
        send_window_kib: u32 = 4_096;
        idle_timeout_ms: u64 = 3_000;
        keep_alive_ms: u64 = 750;
        ack_eliciting_threshold: u32 = 10;
        max_ack_delay_ms: u64 = 5;
        initial_mtu: u16 = 1200;
        udp_buffer_kib: u32 = 4_096;
        timestamp_window_s: u64 = 300;
        frame_timeout_ms: u64 = 5_000;
        connection_age_h: u64 = 24;
        hashed_refund_ids: bool = true;
        channel_connections: u16 = 1;
        channel_in_flight_max: u32 = 65_536;
        channel_share_after_ms: u64 = 60_000;
        reply_timeout_ms: u64 = 5_000;
        first_query_after_ms: u64 = 1_000;
        query_plan_ms: Vec<u64> = vec![1_000, 2_000, 4_000, 8_000, 15_000, 30_000, 60_000, 300_000];
        payer_plan_ms: Vec<u64> = crate::channel::Contract::PAYER_PLAN_MS.to_vec();
        reverse_after_ms: u64 = 30_000;
        idle_probe_ms: u64 = 2_000;
        in_doubt_alarm_ms: u64 = 60_000;
        manual_after_ms: u64 = 7_200_000;
        resolver_per_second: u32 = 500;
    }
}

/// `[history]`: final payments.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HistorySection {
    /// Memory for recent final payments, in MiB. Most queries and refunds concern those.
    pub recent_mib: u32,
    /// The rate at which the history is scrubbed for damage, MiB per second, or 0 for never.
    pub scrub_mib_s: u32,
    /// The number of keys at which a generation of the history is full.
    pub generation_keys: u64,
    /// Memory for filters, MiB. Beyond it, old keys stay on disk only. `None`: no limit.
    pub filter_mib: Option<u32>,
}

impl Default for HistorySection {
    fn default() -> Self {
        Self {
            recent_mib: 1_024,
            scrub_mib_s: 4,
            generation_keys: history::GENERATION_KEYS,
            filter_mib: None,
        }
    }
}
