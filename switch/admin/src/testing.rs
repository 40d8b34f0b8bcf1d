//! An admin server over a stub node, for the tests of this crate and of the command line.
#![allow(missing_docs)] // Reason: test helpers, whose names say what they do.

use crate::api::*;
use crate::auth::AuthControl;
use crate::bookkeeper::View;
use crate::client::Client;
use crate::cluster::{ClusterControl, ReadyFor};
use crate::config::Config;
use crate::control::{Control, ControlError, PendingReply};
use crate::engine::input::{AdminCommand, Ruling};
use crate::engine::merchant::Merchant;
use crate::engine::settings::{Owner, Settings};
use crate::engine::{AccountInSet, LostEntry, Rejection};
use crate::finance::FinanceControl;
use crate::finance::bills::BillStore;
use crate::init::{InitOptions, init};
use crate::merchants::agreements::{AgreementRequest, AgreementResult};
use crate::merchants::{MerchantControl, MerchantSearch};
use crate::metrics::Metrics;
use crate::payments::PaymentControl;
use crate::secret::Kek;
use crate::server::{AdminKeys, AdminServer};
use crate::tls::{AdminTls, Credentials};
use protocol::id::{MchId, OutTradeNo, ShortText, TransactionId};
use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::oneshot;

/// A node that remembers its commands and knows one merchant.
#[derive(Default)]
pub struct StubNode {
    pub commands: Mutex<Vec<(ShortText, AdminCommand)>>,
    pub merchant: Mutex<Option<Merchant>>,
    /// The cluster's settings.
    pub settings: Mutex<Settings>,
    pub settings_age: Mutex<Duration>,
    pub not_ready: Mutex<Option<String>>,
    /// The number of commands that will still fail with `NoLeader`.
    pub leaderless: Mutex<u32>,
    /// The sites that the status lists after this one.
    pub other_sites: Mutex<Vec<SiteStatus>>,
    pub books: OnceLock<View>,
    pub bills: OnceLock<Arc<dyn BillStore>>,
    pub metrics: OnceLock<Metrics>,
}

fn resolved<T>(value: Result<T, ControlError>) -> PendingReply<T> {
    let (sender, receiver) = oneshot::channel();
    assert!(sender.send(value).is_ok());
    receiver
}

impl Control for StubNode {
    fn metrics(&self) -> &Metrics {
        self.metrics.get_or_init(|| Metrics::sized(1, 12, ["wallet".to_owned()]))
    }

    fn status(&self) -> Status {
        let (state, unreachable_since_ms, leads) = (SiteState::Serves, None, 12);
        let reason = self.not_ready.lock().unwrap().clone().unwrap_or_default();
        let shards = (0..12).map(|shard| ShardStatus { shard, leader: 1, ..Default::default() });
        let own = SiteStatus { site: 1, state, unreachable_since_ms, leads, ..Default::default() };
        Status {
            site: 1,
            ready: reason.is_empty(),
            reason,
            sites: [own].into_iter().chain(self.other_sites.lock().unwrap().clone()).collect(),
            shards: shards.collect(),
            ..Status::default()
        }
    }

    fn settings(&self, owner: Owner) -> PendingReply<Settings> {
        let Some(mch_id) = owner.mch_id() else {
            return resolved(Ok(self.settings.lock().unwrap().clone()));
        };
        let known = self.merchant.lock().unwrap().clone().filter(|it| it.mch_id == mch_id);
        resolved(known.map(|merchant| merchant.settings).ok_or(ControlError::NotFound))
    }

    fn check_leads(&self, owner: Owner) -> Result<(), ControlError> {
        let is_elsewhere = owner.mch_id().is_some_and(|mch_id| mch_id.as_str() == "M2");
        if is_elsewhere { Err(ControlError::NotLeader { leader: 2 }) } else { Ok(()) }
    }

    fn check_lease(&self, owner: Owner) -> PendingReply<()> {
        resolved(self.check_leads(owner))
    }

    fn command(&self, operator: ShortText, command: AdminCommand) -> PendingReply<String> {
        let mut leaderless = self.leaderless.lock().unwrap();
        if *leaderless > 0 {
            *leaderless -= 1;
            return resolved(Err(ControlError::NoLeader));
        }
        if let AdminCommand::Decide { ruling: Ruling::NotMoved, .. } = command {
            return resolved(Err(ControlError::Failed("the attempt is not in doubt".to_owned())));
        }
        if let AdminCommand::PreviewDecision { out_trade_no, .. } = command {
            let known = out_trade_no.as_str() != "404";
            let rejected = || ControlError::Failed("no such payment".to_owned());
            return resolved(
                known.then(|| "100 paid\nit becomes PAID".to_owned()).ok_or_else(rejected),
            );
        }
        if let AdminCommand::PutMerchant { merchant, .. } = &command {
            *self.merchant.lock().unwrap() = Some(merchant.clone());
        }
        if let AdminCommand::EditSettings(edit) = &command
            && !self.metrics().stored_keys.send_if_modified(|it| it.apply(&edit.changes))
        {
            let settings = edit.seen.with(&edit.changes);
            let mut known = self.merchant.lock().unwrap();
            match edit.owner {
                Owner::Shard(_) => *self.settings.lock().unwrap() = settings,
                Owner::Merchant(_) => {
                    let entry = edit.entry.clone().or(known.take());
                    *known = entry.map(|entry| Merchant { settings, ..entry });
                }
            }
        }
        self.commands.lock().unwrap().push((operator, command));
        resolved(Ok("done so".to_owned()))
    }
}

impl AuthControl for StubNode {
    fn cluster_settings(&self) -> Option<(Settings, Duration)> {
        Some((self.settings.lock().unwrap().clone(), *self.settings_age.lock().unwrap()))
    }
}

impl MerchantControl for StubNode {
    fn merchant(&self, mch_id: MchId) -> PendingReply<Merchant> {
        let known = self.merchant.lock().unwrap().clone();
        resolved(known.filter(|merchant| merchant.mch_id == mch_id).ok_or(ControlError::NotFound))
    }

    fn merchant_in_use(&self, mch_id: MchId) -> PendingReply<MerchantInUse> {
        let known = self.merchant.lock().unwrap().clone().filter(|it| it.mch_id == mch_id);
        let in_use = |merchant| MerchantInUse {
            merchant: MerchantView::at(&merchant, 0),
            accounts: Vec::new(),
            lost_wallets: Vec::new(),
            currencies: Vec::new(),
            today: Vec::new(),
            day_ends_ms: 0,
        };
        resolved(known.map(in_use).ok_or(ControlError::NotFound))
    }

    fn merchants(&self, _: MerchantSearch) -> PendingReply<MerchantPage> {
        resolved(Ok(MerchantPage::default()))
    }

    fn find_stores(&self, _: String, _: usize) -> PendingReply<Vec<FoundStore>> {
        resolved(Ok(Vec::new()))
    }

    fn merchant_names(&self, _: Vec<MchId>) -> PendingReply<Vec<(MchId, String)>> {
        resolved(Ok(Vec::new()))
    }

    fn own_account(&self, _: Owner, _: ShortText) -> PendingReply<String> {
        resolved(Ok(String::new()))
    }

    fn accounts_after(
        &self,
        _: Owner,
        set: ShortText,
        new: &str,
    ) -> PendingReply<Vec<AccountInSet>> {
        let account = (!new.is_empty()).then(|| new.into());
        resolved(Ok(vec![AccountInSet { set, account, ..AccountInSet::default() }]))
    }

    fn assigned_accounts(&self) -> PendingReply<Vec<Arc<str>>> {
        resolved(Ok(Vec::new()))
    }

    fn account_holders(&self, _: ShortText, _: &str, _: usize) -> PendingReply<Vec<MchId>> {
        resolved(Ok(Vec::new()))
    }

    fn uses_keys(&self, _: &str, _: ShortText) -> PendingReply<bool> {
        resolved(Ok(false))
    }

    fn newest_restore(&self) -> PendingReply<u64> {
        resolved(Ok(0))
    }

    fn settings_with_proposals(&self) -> PendingReply<Vec<(Owner, Settings)>> {
        resolved(Ok(vec![(Owner::CLUSTER, self.settings.lock().unwrap().clone())]))
    }

    fn call_account(&self, _: &str, _: crate::channel::AccountCall) -> PendingReply<String> {
        resolved(Err(ControlError::Failed("this node has no channel".into())))
    }

    fn agreement(&self, _: AgreementRequest) -> PendingReply<AgreementResult> {
        resolved(Err(ControlError::NoLeader))
    }

    fn webhook_state(&self, _: MchId) -> PendingReply<crate::engine::WebhookState> {
        resolved(Ok(Default::default()))
    }
}

impl PaymentControl for StubNode {
    fn find(
        &self,
        _: crate::payments::SearchKey,
        _: Option<BTreeSet<u16>>,
        _: usize,
    ) -> PendingReply<Vec<Hit>> {
        resolved(Ok(Vec::new()))
    }

    fn unused_links(&self, _: crate::payments::SearchKey) -> PendingReply<Vec<UnusedLink>> {
        resolved(Ok(Vec::new()))
    }

    fn explain(&self, mch_id: MchId, out_trade_no: OutTradeNo) -> PendingReply<Explain> {
        if mch_id.as_str() == "M404" {
            return resolved(Err(ControlError::NotFound));
        }
        let (mch_id, out_trade_no) = (mch_id.to_string(), out_trade_no.to_string());
        let (amount, currency) = (5_000, "CNY".to_owned());
        resolved(Ok(Explain { mch_id, out_trade_no, amount, currency, ..Explain::default() }))
    }

    fn attempts(&self, _: MchId, _: OutTradeNo) -> PendingReply<Vec<StoryAttempt>> {
        resolved(Ok(Vec::new()))
    }

    fn refunded(&self, _: Vec<TransactionId>) -> PendingReply<Vec<(TransactionId, i64)>> {
        resolved(Ok(Vec::new()))
    }

    fn refundable(&self, _: MchId, _: OutTradeNo) -> PendingReply<crate::engine::Refundable> {
        resolved(Err(ControlError::NoLeader))
    }

    fn in_doubt(&self, _: Option<BTreeSet<u16>>, limit: usize) -> PendingReply<Vec<InDoubt>> {
        let item = |at: usize| InDoubt {
            mch_id: "M1".to_owned(),
            out_trade_no: at.to_string(),
            ..InDoubt::default()
        };
        let mut list: Vec<_> = (0..limit).map(item).collect();
        // Payment 0 is for 1199.99 CNY, but the provider charged 1200.00.
        (list[0].amount, list[0].currency) = (119_999, "CNY".to_owned());
        list[0].evidence =
            Some(LatestEvidence { moved: Some(120_000), ..LatestEvidence::default() });
        resolved(Ok(list))
    }

    fn query_channel(&self, operator: ShortText, channel: u16) -> PendingReply<String> {
        resolved(Ok(format!("{operator} asks channel {channel}")))
    }

    fn given_up_events(
        &self,
        mch_id: Option<MchId>,
        _: Option<BTreeSet<u16>>,
        limit: usize,
    ) -> PendingReply<Vec<GivenUpEvent>> {
        let mch_id = mch_id.map_or_else(String::new, |mch_id| mch_id.to_string());
        resolved(Ok(vec![GivenUpEvent { mch_id, ..GivenUpEvent::default() }; limit]))
    }
}

impl FinanceControl for StubNode {
    fn books(&self) -> Option<View> {
        self.books.get().cloned()
    }

    fn bill_store(&self) -> Option<Arc<dyn BillStore>> {
        self.bills.get().cloned()
    }
}

impl ClusterControl for StubNode {
    fn ready(&self, work: ReadyFor) -> Result<(), String> {
        let reason = self.not_ready.lock().unwrap().clone().filter(|_| work == ReadyFor::Payments);
        reason.map_or(Ok(()), Err)
    }

    fn render_metrics(&self, out: &mut String) {
        out.push_str("payswitch_up 1\n");
    }

    fn channels(&self) -> PendingReply<Vec<KnownChannel>> {
        resolved(Ok(vec![KnownChannel { channel: 1, name: "wallet".to_owned(), open: 3 }]))
    }

    fn rules(&self) -> Vec<crate::config::RouteSection> {
        Vec::new()
    }

    fn usable_routes(&self) -> PendingReply<Vec<(usize, u16)>> {
        resolved(Ok(Vec::new()))
    }

    fn route(&self, _: crate::cluster::RouteQuery) -> PendingReply<Route> {
        resolved(Err(ControlError::NotFound))
    }

    fn transfer(&self, shard: u16, site: u16) -> PendingReply<String> {
        resolved(match shard {
            0 => Ok(format!("shard 0 goes to site {site}")),
            _ => Err(ControlError::NotLeader { leader: 2 }),
        })
    }

    fn drain(&self, operator: ShortText, site: u8, drained: bool) -> PendingReply<String> {
        self.command(operator, AdminCommand::SetDrained { site, drained, others: 0 })
    }

    fn step_membership(
        &self,
        operator: ShortText,
        shard: u16,
        site: u16,
        member: bool,
    ) -> PendingReply<MemberProgress> {
        let text = format!("{operator}: {site} {member}");
        resolved(match shard {
            0 => Ok(MemberProgress { shard, done: true, text }),
            _ => Err(ControlError::NotLeader { leader: 2 }),
        })
    }

    fn step_voters(
        &self,
        operator: ShortText,
        shard: u16,
        voters: u64,
    ) -> PendingReply<MemberProgress> {
        resolved(Ok(MemberProgress { shard, done: true, text: format!("{operator}: {voters:b}") }))
    }

    fn raise_level(&self, operator: ShortText) -> PendingReply<String> {
        resolved(Ok(format!("raised for {operator}")))
    }

    fn unclaimed(&self) -> PendingReply<crate::api::Unclaimed> {
        resolved(Ok(Default::default()))
    }

    fn kek_usage(&self) -> PendingReply<Vec<KekUsage>> {
        resolved(Ok(Vec::new()))
    }

    fn merchant_entries(&self, _: u16, _: usize, _: usize) -> PendingReply<Vec<Merchant>> {
        resolved(Ok(Vec::new()))
    }

    fn backup_positions(&self) -> PendingReply<crate::cluster::backup::Positions> {
        resolved(Err(ControlError::NotFound))
    }

    fn restore_plan(&self) -> PendingReply<RestorePlan> {
        resolved(Ok(RestorePlan::default()))
    }

    fn check_lost(
        &self,
        _: u16,
        rows: Vec<(LostEntry, Option<MchId>)>,
        _: BTreeSet<String>,
    ) -> PendingReply<Vec<Result<LostEntry, Rejection>>> {
        resolved(Ok(rows.into_iter().map(|(entry, _)| Ok(entry)).collect()))
    }

    fn backup_rows(&self, _: switch_worker::backup::RowQuery) -> PendingReply<bytes::Bytes> {
        resolved(Err(ControlError::NotFound))
    }
}

pub struct Site {
    pub dir: tempfile::TempDir,
    pub config: Config,
    pub control: Arc<StubNode>,
    pub server: AdminServer,
    pub keys: AdminKeys,
}

pub fn site() -> Site {
    site_with(|_| {})
}

pub fn site_with(change: impl FnOnce(&mut crate::config::AdminConfig)) -> Site {
    let dir = tempfile::tempdir().unwrap();
    let options = InitOptions::for_test(dir.path(), 1);
    init(&options).unwrap();
    let mut config = Config::load(&dir.path().join("site-1.toml")).unwrap();
    let any: SocketAddr = "127.0.0.1:0".parse().unwrap();
    (config.admin.listen, config.admin.tls_listen) = (any, Some(any));
    let admin = &mut config.admin;
    admin.console_listen = Some(any);
    (admin.console_cert, admin.console_key) = (Some(admin.cert.clone()), Some(admin.key.clone()));
    change(admin);
    let control = Arc::new(StubNode::default());
    let kek = Arc::new(Kek::load(&config.keys.kek).unwrap());
    let (server, keys) = start(&config, control.clone(), kek).unwrap();
    config.admin.tls_listen = server.tls_address();
    Site { dir, config, control, server, keys }
}

pub fn start(
    config: &Config,
    control: Arc<StubNode>,
    kek: Arc<Kek>,
) -> io::Result<(AdminServer, AdminKeys)> {
    let keys = AdminKeys::new(&AdminTls::read(&config.admin).unwrap());
    Ok((AdminServer::start(config, keys.clone(), control, kek)?, keys))
}

impl Site {
    /// Points the configuration file at this server and returns the file's path.
    pub fn config_file(&self) -> String {
        let path = self.dir.path().join("site-1.toml");
        let text = std::fs::read_to_string(&path).unwrap();
        let address = self.server.tls_address().unwrap();
        let line = format!("tls_listen = \"{address}\"");
        std::fs::write(&path, text.replace("tls_listen = \"127.0.0.1:7403\"", &line)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// How many commands the node was given.
    pub fn commands(&self) -> usize {
        self.control.commands.lock().unwrap().len()
    }

    pub fn operator(&self) -> Client {
        Client::new(&self.config).unwrap()
    }

    pub fn with_certificate(&self, name: &str) -> Client {
        let file = |name: String| self.dir.path().join("certs").join(name);
        let (cert, key) = (file(format!("{name}.pem")), file(format!("{name}.key")));
        let credentials = Credentials::load(&cert, &key, &self.config.admin.ca).unwrap();
        let address = self.server.tls_address().unwrap();
        Client::with_credentials(address, "site-1.site.payswitch", &credentials).unwrap()
    }

    /// Sends bytes to the plain port and reads the whole response.
    pub fn plain(&self, request: &[u8]) -> String {
        let mut stream = TcpStream::connect(self.server.plain_address()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream.write_all(request).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response
    }

    pub fn plain_get(&self, path: &str) -> String {
        self.plain(
            format!("GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
                .as_bytes(),
        )
    }
}
