//! The network thread's end of the link to a payment service over HTTPS.
//!
//! Requests go to the link's thread, and their outcomes come back as evidence.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tracing::{error, info};

use crate::channel::{FileError, Product};
use crate::config::Access;
use crate::config::ChannelSection;
use crate::config::HOLD_US;
use crate::engine::Input;
use crate::engine::input::Operation;
use crate::engine::output::Send;
use crate::engine::{Verdicts, signer};
use crate::failure::ServeError;
use crate::link::https::{HttpLink, LinkEvent, Settings, accounts, start};
use crate::link::send_by::SendBy;
use crate::metrics::Metrics;
use crate::metrics::service::ServiceState;
use crate::queues::exchange::Item;
use crate::queues::inbox::Inbox;
use crate::secret::Kek;
use crate::tls;

/// How long a request may wait before it is written.
pub(super) struct Hold {
    other: Duration,
    /// "Not sent" proves something about a charge only before the engine's time-out.
    charge: Duration,
}

impl Hold {
    pub(super) fn of(channel: &ChannelSection) -> Self {
        let other = Duration::from_micros(HOLD_US) + Duration::from_millis(channel.link_idle_ms());
        Self { other, charge: other.min(Duration::from_millis(channel.reply_timeout_ms) * 7 / 10) }
    }

    /// The deadline of a request.
    pub(super) fn until(&self, send: &Send) -> SendBy {
        let is_charge = send.operation.operation == Operation::Charge;
        let hold = if is_charge { self.charge } else { self.other };
        SendBy::of(send, hold)
    }
}

/// The network thread's handle to the link of one payment service.
pub struct ServiceLink {
    number: u16,
    product: &'static Product,
    /// The keys file, and the accounts in it.
    keys: PathBuf,
    accounts: RefCell<Vec<String>>,
    /// Of the last key files, unless any of them was rejected.
    fingerprint: Cell<Option<accounts::Fingerprint>>,
    hold: Hold,
    state: Arc<ServiceState>,
    http: HttpLink,
    up: Cell<bool>,
    tried: Notify,
}

impl ServiceLink {
    /// Starts the link's thread.
    ///
    /// # Errors
    /// [`ServeError`]: keys, authorities, or the system.
    pub fn start(
        channel: &ChannelSection,
        product: &'static Product,
        inbox: &Rc<Inbox>,
        metrics: &Arc<Metrics>,
        kek: &Arc<Kek>,
    ) -> Result<Rc<Self>, ServeError> {
        let config = |error: &dyn std::fmt::Display| ServeError::Config(error.to_string());
        let (keys, files) =
            accounts::load_fingerprinted(channel, product).map_err(|error| config(&error))?;
        keys.broken.iter().for_each(|(account, error)| say_broken(&channel.name, account, error));
        let state = metrics.channel(channel.number).map(|it| Arc::clone(&it.service));
        let state = state.unwrap_or_default();
        let ca = Some(&*channel.ca).filter(|path: &&Path| !path.as_os_str().is_empty());
        let write_timeout = Duration::from_millis(channel.link_idle_ms());
        let settings = Settings {
            name: channel.name.clone(),
            access: channel.access.iter().filter_map(|url| Access::parse(url)).collect(),
            proxy: channel.proxy.clone(),
            state: Arc::clone(&state),
            kek: Arc::clone(kek),
            connections: channel.connections,
            reply_timeout: Duration::from_millis(channel.reply_timeout_ms),
            overdue: Duration::from_millis(channel.reply_timeout_ms - channel.reply_grace_ms),
            write_timeout,
            tls: tls::service_client(ca).map_err(|error| config(&error))?,
        };
        let (news, heard) = mpsc::unbounded_channel();
        let accounts = RefCell::new(keys.adapter.accounts());
        // The first verdicts may take several time-outs. Other sites should lead meanwhile.
        let open = accounts.borrow().iter().map(|account| signer(account)).collect();
        let unasked = Arc::new(Verdicts { open, ..Verdicts::default() });
        inbox.push_for_all(Item::Input(Input::ChannelKeys {
            channel: channel.number,
            verdicts: unasked,
        }));
        let http = start(settings, keys, news)
            .map_err(|error| ServeError::Environment(error.to_string()))?;
        let link = Rc::new(Self {
            number: channel.number,
            product,
            keys: channel.keys.clone(),
            accounts,
            fingerprint: Cell::new(files),
            hold: Hold::of(channel),
            state,
            http,
            up: Cell::new(false),
            tried: Notify::new(),
        });
        tokio::task::spawn_local(Rc::clone(&link).listen(
            Rc::clone(inbox),
            Arc::clone(metrics),
            heard,
        ));
        Ok(link)
    }

    /// Hands a request over. False: provably not sent.
    pub fn send(&self, send: &Send) -> bool {
        self.up.get() && self.http.send(send, self.hold.until(send))
    }

    /// The link that verifies the service's notices.
    pub fn http(&self) -> &HttpLink {
        &self.http
    }

    /// Waits for the service's verdicts on the keys, even if it could not be reached.
    pub async fn tried(&self) {
        self.tried.notified().await;
    }

    /// Reads the key files on another thread, because a thousand accounts take most of a second.
    /// Changed keys are used once the provider has confirmed them.
    ///
    /// # Errors
    /// The keys file itself is unusable.
    pub async fn reload(&self, channel: &ChannelSection) -> Result<(), String> {
        let (section, product, in_use) = (channel.clone(), self.product, self.fingerprint.get());
        let read = tokio::task::spawn_blocking(move || {
            let (keys, files) = accounts::load_fingerprinted(&section, product)?;
            Ok::<_, FileError>((files.is_none() || files != in_use).then_some((keys, files)))
        });
        let read = read.await.map_err(|error| error.to_string())?;
        let Some((keys, files)) = read.map_err(|error| error.to_string())? else {
            info!("channel {}: its key files are unchanged", channel.name);
            return Ok(());
        };
        // An account with a broken file keeps the keys that it has.
        let old = BTreeSet::from_iter(self.accounts.replace(keys.adapter.accounts()));
        for (account, error) in &keys.broken {
            match old.contains(account) {
                true => self.accounts.borrow_mut().push(account.clone()),
                false => say_broken(&channel.name, account, error),
            }
        }
        self.fingerprint.set(files);
        self.http.replace(keys);
        Ok(())
    }

    /// The product that this link serves.
    pub fn product(&self) -> &'static Product {
        self.product
    }

    /// Whether its keys file can sign for an account.
    ///
    /// # Errors
    /// A message that names the missing account.
    pub fn can_sign(&self, account: &str) -> Result<(), String> {
        let signer = signer(account);
        match self.accounts.borrow().iter().any(|known| known == signer.as_str()) {
            true => Ok(()),
            false => Err(self
                .state
                .fault_of(signer.as_str())
                .unwrap_or_else(|| format!("{} has no account {signer}", self.keys.display()))),
        }
    }

    async fn listen(
        self: Rc<Self>,
        inbox: Rc<Inbox>,
        metrics: Arc<Metrics>,
        mut heard: mpsc::UnboundedReceiver<LinkEvent>,
    ) {
        let mut is_reached = true;
        while let Some(news) = heard.recv().await {
            let (reloads_refused, metrics) =
                (&metrics.tls_reloads_refused, metrics.channel(self.number));
            match news {
                LinkEvent::Evidence(operation, evidence) => {
                    metrics.inspect(|it| it.count(&evidence));
                    inbox.push(
                        operation.shard,
                        Item::Input(Input::Evidence { operation, evidence }),
                    );
                }
                LinkEvent::Verdicts(verdicts) => {
                    self.up.set(!verdicts.confirmed.is_empty());
                    inbox.push_for_all(Item::Input(Input::ChannelKeys {
                        channel: self.number,
                        verdicts,
                    }));
                    inbox.push_for_all(Item::Input(Input::ChannelUp {
                        channel: self.number,
                        up: self.up.get(),
                    }));
                    self.tried.notify_one();
                }
                LinkEvent::Capacity(report) => inbox.push(0, Item::Link(self.number, report)),
                LinkEvent::KeysRefused => {
                    self.fingerprint.set(None);
                    reloads_refused.add(1);
                }
                // The channel stays up: it may be the only one that can charge a payer.
                LinkEvent::Reached(reached) => {
                    is_reached = reached;
                    let input = Input::ChannelReached { channel: self.number, reached };
                    inbox.push_for_all(Item::Input(input));
                }
                LinkEvent::Health(health) => {
                    let input = Input::ChannelHealth { channel: self.number, health };
                    inbox.push_for_all(Item::Input(input));
                }
                LinkEvent::ClockOff(is) => {
                    if let Some(metrics) = metrics {
                        metrics.clock_off.set(is.into());
                    }
                }
            }
            if let Some(metrics) = metrics {
                metrics.up.set((self.up.get() && is_reached).into());
            }
        }
    }
}

fn say_broken(channel: &str, account: &str, error: &FileError) {
    error!(
        "channel {channel}: {account} is disabled for new charges: {error}; replace it and send \
         SIGHUP"
    );
}
