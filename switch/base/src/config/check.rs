//! Validates the configuration's ranges and cross-field rules, and reports all problems at once.

use super::AccessUrl;
use super::STREAMS_MAX;
use super::{ChannelSection, Config, Problem, RouteSection};
use crate::channel::wechatpay::recurring::has_contracts;
use crate::engine::routing::ROUTE_MAX;
use crate::engine::{Cell, Level};
use protocol::code::{Method, Scene};
use protocol::id::MchId;
use protocol::money::Amount;
use std::collections::HashSet;
use std::fmt::{Debug, Display};
use storage::BATCH_BYTES_LIMIT;

/// The maximum number of sites, including removed ones, whose IDs are never reused.
pub const SITES_MAX: usize = 32;

/// Validates `config` and appends each problem to `problems`.
pub(super) fn check(config: &Config, problems: &mut Vec<Problem>) {
    let mut check = Validator { problems };
    check.cluster(config);
    check.gateway(config);
    check.admin(config);
    check.console(config);
    check.log_and_worker(config);
    check.replication(config);
    check.engine(config);
    check.channels(config);
    check.routes(config);
    check.gateways(config);
    check.http(config);
    super::cards::check(config, check.problems);
    super::callbacks::check(config, check.problems);
    super::books::check(config, check.problems);
    super::bills::check(config, check.problems);
    super::fees::check(config, check.problems);
    super::risk::check(config, check.problems);
}

/// As [`check`], for the routes alone.
pub(super) fn routes(config: &Config, problems: &mut Vec<Problem>) {
    Validator { problems }.routes(config);
}

/// Whether `text` is valid as a name in certificates and metrics.
pub(super) fn is_name(text: &str) -> bool {
    let legal = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-';
    (1..=32).contains(&text.len()) && text.bytes().all(legal)
}

/// Whether `text` is valid as a channel's `account_set`.
pub fn is_set_name(text: &str) -> bool {
    is_name(text) && text.len() <= 16
}

struct Validator<'a> {
    problems: &'a mut Vec<Problem>,
}

impl Validator<'_> {
    fn reject(&mut self, key: impl Display, value: impl Debug, allowed: impl Display) {
        self.problems.push(Problem {
            key: key.to_string(),
            message: format!("{value:?}; allowed: {allowed}"),
        });
    }

    fn range<T: PartialOrd + Display + Debug>(
        &mut self,
        key: impl Display,
        value: T,
        min: T,
        max: T,
    ) {
        if value < min || value > max {
            self.reject(key, value, format_args!("{min} to {max}"));
        }
    }

    /// Requires 0 (off) or a value within the range.
    fn range_or_zero(&mut self, key: impl Display, value: u64, min: u64, max: u64) {
        if value != 0 && (value < min || value > max) {
            self.reject(key, value, format_args!("0, or {min} to {max}"));
        }
    }

    fn name(&mut self, key: impl Display, value: &str) {
        if !is_name(value) {
            self.reject(key, value, "1 to 32 characters of a-z, 0-9 and -");
        }
    }

    fn server_name(&mut self, key: impl Display, value: &str) {
        if rustls_pki_types::DnsName::try_from(value).is_err() {
            self.reject(key, value, "a DNS name, for example site-1.site.payswitch");
        }
    }

    /// Requires the IDs 1, 2, 3, ... in order, because IDs are used as indices.
    fn consecutive(&mut self, list: &str, key: &str, ids: impl Iterator<Item = u16>) {
        for (at, id) in ids.enumerate() {
            if usize::from(id) != at + 1 {
                self.reject(
                    format_args!("{list}[{at}].{key}"),
                    id,
                    format_args!("{}: IDs must be consecutive, starting at 1", at + 1),
                );
            }
        }
    }

    fn unique<'n>(&mut self, list: &str, key: &str, names: impl Iterator<Item = &'n str>) {
        let mut seen = HashSet::new();
        for (at, name) in names.enumerate() {
            if !seen.insert(name) {
                self.reject(format_args!("{list}[{at}].{key}"), name, "a unique name");
            }
        }
    }

    fn cluster(&mut self, config: &Config) {
        let shards_max = if config.cell == Cell::default() { 900 } else { Cell::SHARDS };
        self.range("shards", config.shards, 1, shards_max);
        if config.sites.is_empty() || config.sites.len() > SITES_MAX {
            let allowed = format_args!("1 to {SITES_MAX} [[sites]] tables");
            self.reject("sites", config.sites.len(), allowed);
        } else if config.sites.iter().all(|site| !site.voter || site.witness) {
            self.reject(
                "sites",
                "no site can be leader",
                "at least one site with voter = true and witness = false",
            );
        }
        self.consecutive("sites", "id", config.sites.iter().map(|site| site.id));
        self.unique("sites", "server_name", config.sites.iter().map(|s| s.server_name.as_str()));
        for (at, site) in config.sites.iter().enumerate() {
            self.server_name(format_args!("sites[{at}].server_name"), &site.server_name);
            if site.gateway == site.peer {
                self.reject(
                    format_args!("sites[{at}].peer"),
                    &site.peer,
                    "an address other than this site's `gateway`",
                );
            }
        }
        if config.site == 0 || usize::from(config.site) > config.sites.len() {
            self.reject(
                "site",
                config.site,
                format_args!("the id of one of the {} [[sites]]", config.sites.len()),
            );
        }
    }

    fn gateway(&mut self, config: &Config) {
        let gateway = &config.gateway;
        self.range("gateway.connections_max", gateway.connections_max, 1, 65_536);
        self.range(
            "gateway.connections_per_identity_max",
            gateway.connections_of(false),
            1,
            gateway.connections_max.max(1),
        );
        self.range("gateway.streams_max", gateway.streams_max, 1, STREAMS_MAX);
        self.range("gateway.in_flight_max", gateway.in_flight_max, 1, 1 << 20);
        self.range("gateway.handshakes_max", gateway.handshakes_max, 1, 65_536);
        self.range("gateway.handshake_timeout_ms", gateway.handshake_timeout_ms, 100, 60_000);
        self.range(
            "gateway.stream_receive_window_kib",
            gateway.stream_receive_window_kib,
            32,
            65_536,
        );
        self.range(
            "gateway.receive_window_kib",
            gateway.receive_window_kib,
            gateway.stream_receive_window_kib,
            1 << 20,
        );
        self.range("gateway.send_window_kib", gateway.send_window_kib, 32, 1 << 20);
        self.range("gateway.idle_timeout_ms", gateway.idle_timeout_ms, 200, 600_000);
        self.range_or_zero(
            "gateway.keep_alive_ms",
            gateway.keep_alive_ms,
            20,
            (gateway.idle_timeout_ms / 2).max(20),
        );
        self.range_or_zero(
            "gateway.ack_eliciting_threshold",
            gateway.ack_eliciting_threshold.into(),
            1,
            255,
        );
        self.range("gateway.max_ack_delay_ms", gateway.max_ack_delay_ms, 1, 1_000);
        self.range("gateway.initial_mtu", gateway.initial_mtu, 1_200, 65_000);
        self.range("gateway.udp_buffer_kib", gateway.udp_buffer_kib, 64, 1 << 20);
        self.range("gateway.timestamp_window_s", gateway.timestamp_window_s, 1, 86_400);
        self.range("gateway.frame_timeout_ms", gateway.frame_timeout_ms, 100, 600_000);
        self.range("gateway.connection_age_h", gateway.connection_age_h, 1, 8_760);
    }

    fn admin(&mut self, config: &Config) {
        let admin = &config.admin;
        if !admin.listen.ip().is_loopback() {
            self.reject(
                "admin.listen",
                admin.listen,
                "a loopback address, because it is plain HTTP; use admin.tls_listen for remote \
                 access",
            );
        }
        if let Some(tls) = admin.tls_listen.filter(|tls| *tls == admin.listen && tls.port() != 0) {
            self.reject("admin.tls_listen", tls, "an address other than admin.listen");
        }
        if admin.admin_cert.is_some() != admin.admin_key.is_some() {
            self.reject(
                "admin.admin_cert",
                &admin.admin_cert,
                "together with admin.admin_key, or neither",
            );
        }
    }

    fn console(&mut self, config: &Config) {
        let admin = &config.admin;
        let files = [("console_cert", &admin.console_cert), ("console_key", &admin.console_key)];
        for (key, file) in files {
            if file.is_some() != admin.console_listen.is_some() {
                let allowed = "together with admin.console_listen, or neither";
                self.reject(format_args!("admin.{key}"), file, allowed);
            }
        }
        let is_taken = |at| at == admin.listen || Some(at) == admin.tls_listen;
        if let Some(at) = admin.console_listen.filter(|at| is_taken(*at) && at.port() != 0) {
            let allowed = "an address other than admin.listen and admin.tls_listen";
            self.reject("admin.console_listen", at, allowed);
        }
        self.passkeys(admin);
    }

    fn passkeys(&mut self, admin: &super::AdminConfig) {
        let domain = admin.passkey_domain.as_deref();
        if let Some(domain) = domain.filter(|_| admin.origins_with_passkeys().next().is_none()) {
            self.reject(
                "admin.passkey_domain",
                domain,
                "only with a host name in admin.console_urls",
            );
        }
        for (at, url) in admin.console_urls.iter().enumerate() {
            let allowed = match super::origin_host(url) {
                Some(host) if domain.is_none_or(|it| super::origin::is_within(host, it)) => {
                    continue;
                }
                Some(_) => "a host within admin.passkey_domain",
                None if super::url_host(url).is_some() => continue,
                None => {
                    "https://NAME[:PORT] or http://localhost[:PORT], in lower case, without the \
                     default port or a trailing slash"
                }
            };
            self.reject(format_args!("admin.console_urls[{at}]"), url, allowed);
        }
    }

    fn http(&mut self, config: &Config) {
        let Some(http) = config.api_server() else {
            let without = [("tokens", config.tokens.len()), ("webhooks", config.webhooks.len())];
            for (key, count) in without.into_iter().filter(|(_, count)| *count > 0) {
                self.reject(key, count, "only with [http]");
            }
            if let Some(checkout) = &config.checkout {
                self.reject("checkout.listen", checkout.listen, "only with [http]");
            }
            return;
        };
        if http.http.gateway_cert.is_none() || http.http.gateway_key.is_none() {
            let allowed = "both gateway_cert and gateway_key, which authenticate the HTTP API \
                server to the sites";
            self.reject("http.gateway_cert", &http.http.gateway_cert, allowed);
        }
        let max = config.gateway.connections_of(true);
        if http.http.threads > max.max(1) as usize {
            let allowed = format_args!("at most gateway.connections_per_identity_max, {max}");
            self.reject("http.threads", http.http.threads, allowed);
        }
        http.check(self.problems);
    }

    fn log_and_worker(&mut self, config: &Config) {
        let (log, worker) = (&config.log, &config.worker);
        self.range("log.segment_mib", log.segment_mib, 1, 4_096);
        self.range("log.batch_max_kib", log.batch_max_kib, 64, (BATCH_BYTES_LIMIT >> 10) as u32);
        if log.segment_mib >= 1 && log.batch_max_kib > log.segment_mib.saturating_mul(1024) / 2 {
            self.reject("log.batch_max_kib", log.batch_max_kib, "at most half of log.segment_mib");
        }
        self.range("log.first_level", log.first_level, 1, Level::NEWEST.number());
        self.range("log.reserve_mib", log.reserve_mib, 1, 1 << 20);
        self.range("log.idle_seal_ms", log.idle_seal_ms, 1, 60_000);
        self.range("log.commit_interval_us", log.commit_interval_us, 0, 10_000);
        self.range("log.checkpoint_mib", log.checkpoint_mib, 0, 1 << 20);
        self.range("log.keep_mib", log.keep_mib, 0, 1 << 30);
        if log.keep_mib > 0 && log.checkpoint_mib == 0 {
            self.reject("log.keep_mib", log.keep_mib, "only 0 while log.checkpoint_mib is 0");
        }
        if let Some(archive_mib) = log.archive_mib {
            self.range("log.archive_mib", archive_mib, 0, 1 << 30);
            if log.keep_mib == 0 {
                self.reject("log.archive_mib", archive_mib, "only with log.keep_mib");
            }
        }
        if let Some(days) = log.archive_days {
            self.range("log.archive_days", days, 1, 36_500);
            if log.keep_mib == 0 {
                self.reject("log.archive_days", days, "only with log.keep_mib");
            }
        }
        self.range("worker.inbox_batches", worker.inbox_batches, 16, 1 << 20);
        self.range("worker.outstanding_max", worker.outstanding_max, 1, 1 << 24);
        self.range("worker.queue_delay_max_ms", worker.queue_delay_max_ms, 1, 60_000);
        if !log.batch_max_kib.is_multiple_of(4) {
            self.reject("log.batch_max_kib", log.batch_max_kib, "a multiple of 4");
        }
        // A block must fit into a batch beside the headers of both.
        let block_max = log.batch_max_kib.saturating_mul(1024).saturating_sub(4096);
        self.range(
            "worker.block_max_bytes",
            worker.block_max_bytes,
            32 << 10,
            block_max.max(32 << 10),
        );
    }

    fn replication(&mut self, config: &Config) {
        let super::ReplicationConfig { round_trip_ms, election_ms, level_after_h } =
            config.replication;
        let before = self.problems.len();
        self.range("replication.round_trip_ms", round_trip_ms, 1, 200);
        self.range_or_zero("replication.level_after_h", level_after_h, 1, 8_760);
        if election_ms != 0 {
            self.range("replication.election_ms", election_ms, 50, 10_000);
        }
        if self.problems.len() > before {
            return;
        }
        let max_ms = config.timing().round_trip_max_us() / 1_000;
        if round_trip_ms > max_ms {
            let allowed = format_args!(
                "0, or at least {}: with less, sites {round_trip_ms} ms apart \
                 (replication.round_trip_ms) cannot finish an election or renew the leader's \
                 lease in time",
                round_trip_ms * 6
            );
            self.reject("replication.election_ms", election_ms, allowed);
        }
    }

    fn engine(&mut self, config: &Config) {
        let engine = &config.engine;
        self.range("engine.sync_wait_ms", engine.sync_wait_ms, 10, 600_000);
        self.range("engine.orders_max_per_shard", engine.orders_max_per_shard, 1_000, 1 << 32);
        self.range("history.recent_mib", config.history.recent_mib, 0, 1 << 24);
        self.range("history.scrub_mib_s", config.history.scrub_mib_s, 0, 10_000);
        self.range("history.generation_keys", config.history.generation_keys, 1_000, 1 << 32);
        if let Some(filter_mib) = config.history.filter_mib {
            self.range("history.filter_mib", filter_mib, 1, 1 << 24);
        }
        self.range("engine.waiters_per_order_max", engine.waiters_per_order_max, 1, 255);
        self.range("engine.refunds_per_order_max", engine.refunds_per_order_max, 1, 100);
        let (refunds, max) =
            (engine.refunds_per_order_max, crate::engine::config::REFUNDS_MAX_WITH_SHARING);
        if refunds > max && config.channels.iter().any(|channel| channel.sharing) {
            let allowed = format_args!("at most {max} while a channel has sharing = true");
            self.reject("engine.refunds_per_order_max", refunds, allowed);
        }
        self.range("engine.refund_window_h", engine.refund_window_h, 1, 87_600);
        self.range("engine.reverse_window_h", engine.reverse_window_h, 1, 87_600);
        self.range("engine.expire_max_h", engine.expire_max_h, 1, 168);
        self.range("engine.outbox_max_per_shard", engine.outbox_max_per_shard, 16, 100_000_000);
        if let Some(retry_ms) = engine.event_retry_ms {
            self.range("engine.event_retry_ms", retry_ms, 100, 86_400_000);
        }
        if let Some(tries_max) = engine.event_tries_max {
            self.range("engine.event_tries_max", tries_max, 1, 255);
        }
    }

    fn channels(&mut self, config: &Config) {
        if config.channels.is_empty() || config.channels.len() > 1_000 {
            self.reject("channels", config.channels.len(), "1 to 1000 [[channels]] tables");
        }
        self.consecutive("channels", "number", config.channels.iter().map(|c| c.id));
        self.unique("channels", "name", config.channels.iter().map(|c| c.name.as_str()));
        for (at, channel) in config.channels.iter().enumerate() {
            self.channel(&format!("channels[{at}]"), channel);
            self.payers(&format!("channels[{at}]"), channel);
            self.global_keys(at, channel, config);
        }
    }

    /// A channel skips an account of the other API only if its keys file marks it as such. Any
    /// other account counts as missing keys, for which every site gives up its leadership.
    fn global_keys(&mut self, at: usize, channel: &ChannelSection, config: &Config) {
        let is_global = |it: &ChannelSection| it.product().is_some_and(|it| it.is_global());
        let differs = |it: &&ChannelSection| {
            !is_global(it) && it.accounts_key() == channel.accounts_key() && it.keys != channel.keys
        };
        if is_global(channel)
            && let Some(ChannelSection { name, .. }) = config.channels.iter().find(differs)
        {
            let allowed = format_args!("the keys file of channel {name}, or another account_set");
            self.reject(format_args!("channels[{at}].keys"), &channel.keys, allowed);
        }
    }

    fn channel(&mut self, at: &str, channel: &ChannelSection) {
        self.name(format_args!("{at}.name"), &channel.name);
        if let Some(set) = channel.account_set.as_ref().filter(|it| !is_set_name(it)) {
            self.reject(format_args!("{at}.account_set"), set, "1 to 16 of a-z, 0-9 and -");
        } else if is_name(&channel.name) && channel.logged_name().len() > 32 {
            let max = 32 + channel.name.len() - channel.logged_name().len();
            let allowed = format_args!("at most {max} characters for this product and account_set");
            self.reject(format_args!("{at}.name"), &channel.name, allowed);
        }
        if channel.product().is_none() {
            self.server_name(format_args!("{at}.server_name"), &channel.server_name);
        } else {
            self.range(format_args!("{at}.access (entries)"), channel.access.len(), 1, 8);
            for url in channel.access.iter().filter(|_| channel.cards.is_none()) {
                let allowed = match AccessUrl::parse(url) {
                    None => "https://NAME or https://NAME:PORT; http:// on loopback",
                    Some(it) if super::providers::is_sandbox(&it.host) && !channel.sandbox => {
                        "a production address, because this sandbox would report test money as \
                         PAID. In a test deployment, set sandbox = true on the channel"
                    }
                    Some(_) => continue,
                };
                self.reject(format_args!("{at}.access"), url, allowed);
            }
        }
        let connections_max = if channel.product().is_some() { 8_192 } else { 64 };
        self.range(format_args!("{at}.connections"), channel.connections, 1, connections_max);
        self.range(format_args!("{at}.in_flight_max"), channel.in_flight_max, 1, 1 << 22);
        if let Some(rate) = channel.charges_per_second {
            self.range(format_args!("{at}.charges_per_second"), rate, 1, 1_000_000);
        }
        // A tiny budget is probably meant in seconds, and would limit a healthy provider.
        if let Some(ms) = channel.queue_budget_ms.filter(|it| *it > 0) {
            let max = channel.reply_timeout_ms;
            self.range(format_args!("{at}.queue_budget_ms"), ms, max.min(100), max);
        }
        let life_ms = channel.max_msg_life_ms;
        let idle_ms = channel.link_idle_ms();
        if life_ms != 0 && !(idle_ms..=DAY_MS * 7).contains(&life_ms) {
            let allowed = format_args!(
                "0, or {idle_ms} to {}: it must cover the time that a request can wait in the \
                 connection (reply_timeout_ms, limited to between 1 s and 3 s) plus delays in the \
                 provider's network",
                DAY_MS * 7
            );
            self.reject(format_args!("{at}.max_msg_life_ms"), life_ms, allowed);
        }
        self.range(format_args!("{at}.reply_timeout_ms"), channel.reply_timeout_ms, 10, 600_000);
        self.range(
            format_args!("{at}.first_query_after_ms"),
            channel.first_query_after_ms,
            1,
            600_000,
        );
        let plans =
            [("query_plan_ms", &channel.query_plan_ms), ("payer_plan_ms", &channel.payer_plan_ms)];
        let refunds = channel.product().map(|_| ("refund_plan_ms", &channel.refund_plan_ms));
        for (name, plan) in plans.into_iter().chain(refunds) {
            self.range(format_args!("{at}.{name} (entries)"), plan.len(), 1, 16);
            for (step, delay) in plan.iter().enumerate() {
                self.range(format_args!("{at}.{name}[{step}]"), *delay, 10, DAY_MS);
            }
        }
        self.range_or_zero(
            format_args!("{at}.reverse_after_ms"),
            channel.reverse_after_ms,
            10,
            DAY_MS * 7,
        );
        self.range(format_args!("{at}.idle_probe_ms"), channel.idle_probe_ms, 2_000, DAY_MS);
        self.range(
            format_args!("{at}.in_doubt_alarm_ms"),
            channel.in_doubt_alarm_ms,
            10,
            DAY_MS * 7,
        );
        self.range(
            format_args!("{at}.manual_after_ms"),
            channel.manual_after_ms,
            channel.in_doubt_alarm_ms,
            DAY_MS * 30,
        );
        self.range(
            format_args!("{at}.resolver_per_second"),
            channel.resolver_per_second,
            1,
            1_000_000,
        );
        self.authorisations(at, channel);
        self.sharing(at, channel);
        self.delayed_charges(at, channel);
    }

    fn delayed_charges(&mut self, at: &str, channel: &ChannelSection) {
        let Some(within_ms) = channel.executes_within_ms else { return };
        let key = format_args!("{at}.executes_within_ms");
        if channel.product().is_some_and(|it| it.delays_charges()) {
            self.range(key, within_ms, 1_000, crate::engine::config::EXECUTES_WITHIN_MAX_US / 1000);
        } else {
            self.reject(key, within_ms, "only on a wechatpay agreement channel");
        }
    }

    fn sharing(&mut self, at: &str, channel: &ChannelSection) {
        self.range(format_args!("{at}.share_after_ms"), channel.share_after_ms, 0, 3_600_000);
        let can_share = channel
            .product()
            .is_some_and(|it| matches!(it.kind, "wechatpay" | "alipay") && !it.is_global());
        if channel.sharing && !can_share {
            let allowed = "false, except on a wechatpay or alipay channel that is not global";
            self.reject(format_args!("{at}.sharing"), true, allowed);
        } else if channel.sharing && channel.product().is_some_and(has_contracts) {
            self.reject(format_args!("{at}.sharing"), true, "false for this product");
        }
    }

    fn authorisations(&mut self, at: &str, channel: &ChannelSection) {
        let (key, hours) = (format_args!("{at}.authorise_max_h"), channel.authorise_max_h);
        self.range(key, hours, 0, 168);
        let can_authorise = channel.cards.is_some()
            || channel.product().is_none_or(|it| (it.kind, it.name) == ("http", "charge"));
        if hours > 0 && !(can_authorise && channel.reversible) {
            self.reject(
                key,
                hours,
                "0, except on a reversible native, iso8583 or http charge channel",
            );
        }
    }

    /// Validates the keys that select which payers a channel accepts.
    fn payers(&mut self, at: &str, channel: &ChannelSection) {
        let has_details = channel.details || channel.product().is_some();
        let needs_details = "only with details = true, or a kind other than native";
        if let Some(wallet) = channel.wallet.as_ref().filter(|wallet| !wallet.is_empty()) {
            let key = format_args!("{at}.wallet");
            if !has_details {
                self.reject(key, wallet, needs_details);
            } else if !is_name(wallet) || wallet.starts_with('-') {
                self.reject(
                    key,
                    wallet,
                    "up to 32 characters of a-z, 0-9 and -, not starting with -",
                );
            }
        }
        let prefixes = channel.payer_prefixes.as_deref().unwrap_or_default();
        let is_prefix =
            |it: &String| (1..=32).contains(&it.len()) && it.bytes().all(|b| b.is_ascii_graphic());
        let key = format_args!("{at}.payer_prefixes");
        if !has_details && !prefixes.is_empty() {
            self.reject(key, prefixes, needs_details);
        } else if prefixes.len() > 64 || !prefixes.iter().all(is_prefix) {
            self.reject(key, prefixes, "up to 64 strings, each of 1 to 32 ASCII characters");
        }
    }

    fn routes(&mut self, config: &Config) {
        if !config.default_route.is_empty() {
            self.route_channels("default_route", &config.default_route, &[], config);
            self.real_channels("default_route", &config.default_route, config);
        } else if config.routes.is_empty() {
            let allowed = "at least one channel ID, unless there are [[routes]]";
            self.reject("default_route", &config.default_route, allowed);
        }
        self.range("routes (entries)", config.routes.len(), 0, 10_000);
        for (at, route) in config.routes.iter().enumerate() {
            self.route(&format!("routes[{at}]"), route);
            let key = format!("routes[{at}].channels");
            self.route_channels(&key, &route.channels, &route.methods, config);
            if route.merchants.is_empty() {
                self.real_channels(&key, &route.channels, config);
            }
            if route.scenes.is_empty() || route.scenes.iter().any(|it| it == Scene::Web.name()) {
                self.checkout_channels(&key, &route.channels, config);
            }
        }
    }

    /// Rejects the channels whose wallet the checkout would offer, although its tries fail there.
    fn checkout_channels(&mut self, key: &str, ids: &[u16], config: &Config) {
        for it in config.channels.iter().filter(|it| ids.contains(&it.id)) {
            if it.product().is_some_and(|product| !product.serves_checkout()) {
                let allowed = "only in a rule with `scenes` that omit WEB, because links and \
                               codes cannot use this channel (docs/providers/qfpay.md#routes)";
                self.reject(key, it.id, allowed);
            }
        }
    }

    /// Rejects simulated channels: a route for all merchants must not report unpaid orders as paid.
    fn real_channels(&mut self, key: &str, ids: &[u16], config: &Config) {
        for it in config.channels.iter().filter(|it| it.simulated && ids.contains(&it.id)) {
            self.reject(key, it.id, "a simulated channel only in a route with `merchants`");
        }
    }

    fn route(&mut self, at: &str, route: &RouteSection) {
        for method in &route.methods {
            if super::engine::method(method).is_none() {
                let names: Vec<_> = Method::ALL.iter().map(|m| m.name()).collect();
                self.reject(format_args!("{at}.methods"), method, names.join(", "));
            }
        }
        for scene in route.scenes.iter().filter(|name| super::routes::scene(name).is_none()) {
            let names: Vec<_> = Scene::ALL.iter().map(|scene| scene.name()).collect();
            self.reject(format_args!("{at}.scenes"), scene, names.join(", "));
        }
        if !route.weights.is_empty() && route.weights.len() != route.channels.len() {
            self.reject(format_args!("{at}.weights"), &route.weights, "one for each channel");
        }
        for currency in &route.currencies {
            if super::engine::currency(currency).is_none() {
                self.reject(
                    format_args!("{at}.currencies"),
                    currency,
                    "ISO 4217 codes, for example CNY",
                );
            }
        }
        for merchant in &route.merchants {
            if MchId::parse(merchant.as_bytes()).is_err() {
                self.reject(
                    format_args!("{at}.merchants"),
                    merchant,
                    "1 to 32 characters of 0-9 A-Z a-z _ -",
                );
            }
        }
        self.range(format_args!("{at}.amount_min"), route.amount_min, 0, Amount::MAX);
        if route.amount_max != 0 {
            self.range(
                format_args!("{at}.amount_max"),
                route.amount_max,
                route.amount_min.max(1),
                Amount::MAX,
            );
        }
    }

    /// A channel that supports neither retry, query nor reversal cannot prove that an attempt
    /// failed, so it must be the last channel of a route.
    fn route_channels(&mut self, key: &str, ids: &[u16], methods: &[String], config: &Config) {
        if ids.is_empty() || ids.len() > ROUTE_MAX {
            self.reject(key, ids, format_args!("1 to {ROUTE_MAX} channel IDs"));
        }
        let mut seen = HashSet::new();
        for (at, id) in ids.iter().enumerate() {
            let channel = config.channels.iter().find(|channel| channel.id == *id);
            let Some(channel) = channel else {
                self.reject(key, id, "the `number` of a [[channels]] entry");
                continue;
            };
            if !seen.insert(*id) {
                self.reject(key, id, "each channel once");
            }
            if let Some(product) = channel.product() {
                let names: Vec<_> = product.methods.iter().map(|method| method.name()).collect();
                if methods.is_empty() || !methods.iter().all(|name| names.contains(&&**name)) {
                    let allowed = format_args!("only in [[routes]] with methods = {names:?}");
                    self.reject(key, id, allowed);
                }
            }
            let retryable = channel.idempotent_pay && !channel.details;
            let provable = retryable || channel.queryable || channel.reversible;
            if !provable && at + 1 < ids.len() {
                self.reject(
                    key,
                    id,
                    "only as the last channel of a route: a channel that is neither idempotent, \
                     queryable nor reversible cannot fail over",
                );
            }
        }
    }

    fn gateways(&mut self, config: &Config) {
        self.range("gateways (entries)", config.gateways.len(), 1, 10_000);
        self.consecutive("gateways", "number", config.gateways.iter().map(|g| g.id));
        self.unique("gateways", "name", config.gateways.iter().map(|g| g.name.as_str()));
        for (at, gateway) in config.gateways.iter().enumerate() {
            self.name(format_args!("gateways[{at}].name"), &gateway.name);
        }
    }
}

const DAY_MS: u64 = 86_400_000;
