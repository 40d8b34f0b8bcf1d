//! The accounts that have bills (*holders*), and the channel that downloads each one's bills. A
//! *service provider*, or *partner*, acts at Alipay for *sellers*, with a token (*grant*) from
//! each. A *signer* is an account whose keys sign requests.

use super::compare::{CsvScope, Scope};
use super::fetch;
use super::sellers::{Grant, Partners};
use crate::admin::api::{BillSigner, ListAccount};
use crate::admin::client::{self, ClientError};
use crate::channel::alipay::sellers::{is_service_provider, seller_of};
use crate::channel::bill::{Holder, Layout, NoBill, csv};
use crate::channel::{self, Adapter, alipay, iso8583, wechatpay};
use crate::config::fees::FeeSection;
use crate::config::{ChannelSection, Config};
use crate::link::https::{Client, accounts, bill};
use books::Day;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;

/// The holder of a bill.
#[derive(Clone)]
pub struct Account {
    /// The holder's records in the books.
    pub scope: Scope,
    source: Option<Source>,
    /// The authorisations that the holder has granted to service providers.
    pub(super) grants: BTreeSet<Grant>,
    partners: Option<Rc<Partners>>,
    /// The fee rates of all accounts.
    pub(super) rates: Rc<[FeeSection]>,
}

/// A channel with the keys of one of a holder's accounts.
#[derive(Clone)]
struct Source {
    channel: Rc<Channel>,
    signer: String,
    is_partner: bool,
}

pub(super) enum Channel {
    /// This process has the keys.
    Local(Box<ChannelSection>, Arc<dyn Adapter>),
    /// Only the running site's channel with this ID has them.
    AtSite(Rc<Config>, u16),
}

impl Channel {
    /// Downloads a day's bill. `signer` is the account, and `grant` a seller's token or empty.
    pub(super) fn download(
        &self,
        signer: &str,
        grant: &str,
        day: Day,
        file: &mut File,
    ) -> fetch::Outcome {
        match self {
            Self::Local(section, adapter) => {
                let client = Client::of(section, bill::TIMEOUT).map_err(NoBill::Rejected)?;
                bill::download(&client, section, &**adapter, signer, grant, day, file)
            }
            Self::AtSite(config, channel) => {
                fetch::request(config, *channel, signer, grant, day, file)
                    .map_err(|it| NoBill::Rejected(format!("the site cannot download it: {it}")))?
            }
        }
    }
}

impl Account {
    /// Whether a channel has its keys, or those of its service provider.
    pub fn can_download(&self) -> bool {
        self.source.is_some() || self.is_seller() && self.partners.is_some()
    }

    /// Whether it is a service provider, which has sellers instead of bills.
    pub fn is_partner(&self) -> bool {
        self.source.as_ref().is_some_and(|it| it.is_partner)
    }

    /// Whether it trades only through service providers. Its idle days need no bill.
    pub(super) fn is_seller(&self) -> bool {
        self.source.is_none() && !self.grants.is_empty()
    }

    /// Whether only a service provider of this site could download its bills.
    pub fn needs_partner(&self) -> bool {
        self.source.is_none()
            && self.scope.layout.kind == alipay::PROVIDER.kind
            && self.partners.as_ref().is_some_and(|it| !it.channels.is_empty())
    }

    /// Queries the site for a seller's tokens, which local files name only after its first bill.
    ///
    /// # Errors
    /// The site does not respond.
    pub fn find_grants(&mut self) -> Result<(), String> {
        if let Some(partners) = self.partners.as_ref().filter(|_| self.needs_partner()) {
            let grants = partners.grants_of_seller(&self.scope.name)?;
            self.add_grants(&grants);
        }
        Ok(())
    }

    pub(super) fn add_grants(&mut self, grants: &BTreeSet<Grant>) {
        self.grants.extend(grants.iter().cloned());
        self.add_signers(grants.iter().map(|grant| grant.account.clone()));
    }

    fn add_signers(&mut self, signers: impl IntoIterator<Item = String>) {
        self.scope.signers.extend(signers);
        self.scope.signers.sort_unstable();
        self.scope.signers.dedup();
    }

    /// Writes a day's bill into a file, and returns the SHA-1 that it must have when unpacked.
    pub(super) fn download(&self, day: Day, file: &mut File) -> Result<Option<Vec<u8>>, NoBill> {
        if let Some(Source { channel, signer, .. }) = &self.source {
            return channel.download(signer, "", day, file);
        }
        let mut result = Err(NoBill::Rejected("no channel has keys for this account".to_owned()));
        let Some(partners) = &self.partners else { return result };
        // Merchants may share a seller, and some of them may have an outdated token.
        for grant in &self.grants {
            if matches!(result, Err(NoBill::Rejected(_)))
                && file.metadata().is_ok_and(|it| it.len() == 0)
            {
                result = partners.download(grant, day, file);
            }
        }
        result
    }
}

/// The holders that a site's channels have keys for.
#[derive(Default)]
pub struct Accounts {
    known: BTreeMap<(&'static str, String), Account>,
    pub(super) partners: Option<Rc<Partners>>,
    rates: Rc<[FeeSection]>,
    /// The accounts with stored keys, usable or not, with their provider's kind.
    pub(super) stored: BTreeSet<(&'static str, String)>,
    /// WeChat Pay's global accounts, which no mainland bill covers.
    global: BTreeSet<String>,
    /// The keys files and accounts that cannot be used, with their provider's kind.
    pub faults: Vec<(&'static str, String)>,
    /// Why accounts with stored keys may be missing.
    pub incomplete: Option<String>,
}

/// Lists the accounts whose keys the site stores.
fn stored_signers(config: &Config) -> Result<Vec<BillSigner>, ClientError> {
    if config.channels.iter().all(|it| channel::stored::fields(&it.kind).is_empty()) {
        return Ok(Vec::new());
    }
    client::Client::new(config)?.get("/v1/bills/signers")
}

impl Accounts {
    /// Reads the keys files of the channels whose providers have bills, and queries the site for
    /// the accounts with stored keys.
    pub fn of(config: &Config) -> Self {
        let stored = stored_signers(config);
        let incomplete = stored
            .as_ref()
            .err()
            .map(|it| format!("cannot list the accounts with stored keys: {it}"));
        Self { incomplete, ..Self::with_stored(config, stored.unwrap_or_default()) }
    }

    pub(super) fn with_stored(config: &Config, stored: Vec<BillSigner>) -> Self {
        let mut all = Self { rates: config.fees.as_slice().into(), ..Self::default() };
        for section in &config.channels {
            let Some(product) = section.product() else { continue };
            let Some(layout) = section.bill_layout() else {
                let loaded = product.is_global().then(|| accounts::load(section, product).ok());
                all.global.extend(loaded.flatten().iter().flat_map(|it| it.adapter.accounts()));
                continue;
            };
            let mut fault = |error: channel::FileError| {
                let fault = (layout.kind, error.to_string());
                if !all.faults.contains(&fault) {
                    all.faults.push(fault);
                }
            };
            let Ok(loaded) = accounts::load(section, product).map_err(&mut fault) else { continue };
            loaded.broken.into_iter().for_each(|(_, error)| fault(error));
            all.add_file(layout, section.clone(), &loaded.adapter.into());
        }
        all.add_stored(&Rc::new(config.clone()), stored);
        all.add_csv(config);
        let partners = all.all().filter(|it| it.is_partner()).filter_map(|it| it.source.clone());
        let channels = partners.map(|source| (source.signer, source.channel)).collect();
        all.partners = Some(Rc::new(Partners { channels, config: config.clone() }));
        all
    }

    fn add_file(
        &mut self,
        layout: &'static Layout,
        section: ChannelSection,
        adapter: &Arc<dyn Adapter>,
    ) {
        let channel = Rc::new(Channel::Local(Box::new(section), Arc::clone(adapter)));
        for holder in adapter.bills().map(|it| it.holders()).unwrap_or_default() {
            let signer = holder.signers.iter().min().cloned().unwrap_or_default();
            let is_partner = is_service_provider(&**adapter, &signer);
            self.add(layout, holder, Source { channel: Rc::clone(&channel), signer, is_partner });
        }
    }

    fn add_stored(&mut self, config: &Rc<Config>, stored: Vec<BillSigner>) {
        for BillSigner { channel, account, holder, is_provider: is_partner, fault } in stored {
            let section = config.channels.iter().find(|it| it.id == channel);
            let Some(layout) = section.and_then(ChannelSection::bill_layout) else {
                self.global.extend(section.map(|_| account));
                continue;
            };
            self.stored.insert((layout.kind, account.clone()));
            if let Some(why) = fault {
                self.faults.push((layout.kind, format!("stored keys of {account}: {why}")));
                continue;
            }
            let channel = Rc::new(Channel::AtSite(Rc::clone(config), channel));
            let holder = Holder { name: holder, signers: vec![account.clone()] };
            self.add(layout, holder, Source { channel, signer: account, is_partner });
        }
    }

    fn add(&mut self, layout: &'static Layout, holder: Holder, source: Source) {
        let source = Some(source);
        let new = Account { source, ..self.without_keys(layout, &holder.name, Vec::new()) };
        self.known.entry((layout.kind, holder.name)).or_insert(new).add_signers(holder.signers);
    }

    fn add_csv(&mut self, config: &Config) {
        for bill in &config.bills {
            let mut own = config.channels.iter().filter(|it| bill.channels.contains(&it.id));
            let is_cards = own.any(|it| it.kind == iso8583::KIND);
            for name in bill.holders() {
                let signers = bill.account.iter().chain([&name]).cloned().collect();
                let mut account = self.without_keys(&csv::LAYOUT, &name, signers);
                account.scope.channels.clone_from(&bill.channels);
                account.scope.csv =
                    Some(CsvScope { section: bill.clone(), is_cards, checks_all_rows: true });
                self.known.insert((csv::KIND, name), account);
            }
        }
    }

    fn without_keys(&self, layout: &'static Layout, name: &str, signers: Vec<String>) -> Account {
        Account {
            scope: Scope {
                layout,
                name: name.to_owned(),
                signers,
                channels: Vec::new(),
                csv: None,
            },
            source: None,
            grants: BTreeSet::new(),
            partners: self.partners.clone(),
            rates: Rc::clone(&self.rates),
        }
    }

    /// Whether this is a global account, named as the holder of a mainland bill.
    pub fn is_global(&self, layout: &Layout, name: &str) -> bool {
        layout.kind == wechatpay::PROVIDER.kind && self.global.contains(name)
    }

    /// All known holders.
    pub fn all(&self) -> impl Iterator<Item = &Account> {
        self.known.values()
    }

    /// Returns the holders of the accounts whose transactions must be listed after a restore.
    ///
    /// # Errors
    /// An account name is invalid.
    pub fn holders<'a>(
        &self,
        layout: &'static Layout,
        accounts: impl IntoIterator<Item = &'a ListAccount>,
    ) -> Result<Vec<Account>, String> {
        let mut holders = BTreeMap::new();
        for ListAccount { account, mch, .. } in accounts {
            let named = self.named(layout, account)?;
            let grant = mch.clone().map(|mch| Grant { account: account.clone(), mch });
            let holder = holders.entry(named.scope.name.clone()).or_insert(named);
            holder.add_grants(&grant.into_iter().collect());
        }
        Ok(holders.into_values().collect())
    }

    /// Finds a holder by its name or account. An unknown one's bills can come only from files.
    ///
    /// # Errors
    /// `text` is not a valid account name.
    pub fn named(&self, layout: &'static Layout, text: &str) -> Result<Account, String> {
        if let Some(seller) = seller_of(text).filter(|_| layout.kind == alipay::PROVIDER.kind) {
            let mut account = self.named(layout, seller)?;
            account.add_signers([text.to_owned()]);
            return Ok(account);
        }
        if let Some((partner, _)) = text.split_once('/') {
            return Err(format!(
                "one bill covers all of a partner's sub-merchants: specify only {partner}"
            ));
        }
        if !(1..=32).contains(&text.len()) || !text.bytes().all(|it| it.is_ascii_alphanumeric()) {
            return Err(format!("invalid account {text:?}: expected up to 32 digits and letters"));
        }
        let names = [Some(text), alipay::bill::seller_id(text)];
        let is_named = |account: &&Account| {
            let Scope { layout: of, name, signers, .. } = &account.scope;
            of.kind == layout.kind
                && (names.contains(&Some(name))
                    || of.kind != csv::KIND && signers.iter().any(|it| it == text))
        };
        let known = self.all().find(is_named).cloned();
        Ok(known.unwrap_or_else(|| self.without_keys(layout, text, vec![text.to_owned()])))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bills::compare::tests::{ACCOUNT, DAY};
    use crate::bills::store::StoredBills;
    use crate::bills::{ReconcileError, due_ms};
    use crate::channel::keys::SigningKey;
    use crate::channel::wechatpay::{self, PlatformKey, Shop, WechatPay};
    use crate::link::https::host_time;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    const KEY: &[u8] = include_bytes!("../../channel/src/wechatpay/vectors/wx_platform_key.pem");
    const PUBLIC: &[u8] = include_bytes!("../../channel/src/wechatpay/vectors/wx_platform_pub.pem");

    /// Plays WeChat Pay for one download, which requests the certificates and then the bill.
    fn reject(listener: &TcpListener, code: &str) {
        let (body, now) = (format!(r#"{{"code":"{code}"}}"#), host_time().seconds());
        let key = SigningKey::from_pem(KEY).unwrap();
        let signature = key.sign(format!("{now}\nn\n{body}\n").as_bytes());
        let response = format!(
            "HTTP/1.1 400 -\r\nWechatpay-Serial: PUB_KEY_ID_1\r\nWechatpay-Timestamp: {now}\r\n\
             Wechatpay-Nonce: n\r\nWechatpay-Signature: {signature}\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        for mut stream in listener.incoming().take(2).map(Result::unwrap) {
            assert!(BufReader::new(&stream).lines().any(|line| line.unwrap().is_empty()));
            stream.write_all(response.as_bytes()).unwrap();
        }
    }

    fn rejected_with(code: &'static str) -> Account {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let entry = format!(
            "number = 1\nname = 'wechat'\nkind = 'wechatpay'\nproduct = 'code'\nkeys = '-'\n\
             access = ['http://{}']",
            listener.local_addr().unwrap()
        );
        std::thread::spawn(move || reject(&listener, code));
        let platform = vec![PlatformKey::public("PUB_KEY_ID_1".into(), PUBLIC).unwrap()];
        let key = SigningKey::from_pem(KEY).unwrap();
        let keys = wechatpay::Account::new(ACCOUNT.into(), "1".into(), key, &[b'k'; 32], platform);
        let (appid, store, subject, callbacks, access) = Default::default();
        let shop = Shop { appid, store, subject, callbacks, access };
        let adapter: Arc<dyn Adapter> =
            Arc::new(WechatPay::new(&wechatpay::BARCODE, shop, vec![keys.unwrap()]));
        let mut accounts = Accounts::default();
        accounts.add_file(&wechatpay::bill::LAYOUT, toml::from_str(&entry).unwrap(), &adapter);
        accounts.named(&wechatpay::bill::LAYOUT, ACCOUNT).unwrap()
    }

    #[test]
    fn a_bill_counts_as_absent_or_unfinished_only_once_it_is_due() {
        let dir = tempfile::tempdir().unwrap();
        let download = |code, now_ms| {
            let shelf = StoredBills { account: &rejected_with(code), folder: dir.path(), now_ms };
            shelf.download(DAY, &mut |_| {}).map(|bill| bill.is_some())
        };
        let not_ready = |why: &str| {
            Err(ReconcileError::NotReady(format!("{} {why}", wechatpay::bill::LAYOUT.title)))
        };
        let early = not_ready("provides the bill from 10:00 Beijing time on 2026-12-18");
        for (code, due) in [
            ("NO_STATEMENT_EXIST", Ok(false)),
            ("STATEMENT_CREATING", not_ready("is still generating the bill")),
        ] {
            assert_eq!(download(code, due_ms(DAY) - 1), early);
            assert_eq!(download(code, due_ms(DAY)), due);
        }
    }
}
