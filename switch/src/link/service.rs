//! The network thread's end of the link to a payment service over HTTPS.
//!
//! Requests go to the link's thread, and their outcomes come back as evidence.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, Notify, mpsc, watch};
use tracing::error;

use crate::channel::Product;
use crate::config::Access;
use crate::config::ChannelSection;
use crate::config::HOLD_US;
use crate::engine::Input;
use crate::engine::input::Operation;
use crate::engine::keys::KeyStore;
use crate::engine::output::Send;
use crate::engine::{KeyVerdicts, signer};
use crate::failure::ServeError;
use crate::link::https::sources::{Cause, Sources};
use crate::link::https::{HttpLink, LinkEvent, Settings, start};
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
    /// The keys file.
    keys: PathBuf,
    /// Locked until the link has the result, so that it gets changes in their order.
    sources: Arc<Mutex<Sources>>,
    store: watch::Receiver<KeyStore>,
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
        let mut sources = Sources::read(channel, product, kek).map_err(|error| config(&error))?;
        let keys = sources.merge(&KeyStore::default(), Cause::Start);
        let store = metrics.stored_keys.subscribe();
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
        // The first verdicts may take several time-outs. Other sites should lead meanwhile.
        let open = sources.signers(&store.borrow());
        let unasked = Arc::new(KeyVerdicts { unchecked: open, ..KeyVerdicts::default() });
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
            sources: Arc::new(Mutex::new(sources)),
            store,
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
        tokio::task::spawn_local(Rc::clone(&link).follow_store());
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

    /// Reads the key files again. Changed keys are used once the provider has confirmed them.
    ///
    /// # Errors
    /// The keys file itself is unusable.
    pub async fn reload(&self) -> Result<(), String> {
        self.update_keys(Cause::Reload).await
    }

    async fn follow_store(self: Rc<Self>) {
        let mut store = self.store.clone();
        store.mark_changed();
        while store.changed().await.is_ok() {
            if let Err(error) = self.update_keys(Cause::Store).await {
                error!("channel {}: cannot read the stored keys: {error}", self.number);
            }
        }
    }

    async fn update_keys(&self, cause: Cause) -> Result<(), String> {
        let mut sources = Arc::clone(&self.sources).lock_owned().await;
        let (store, http) = (self.store.borrow().clone(), self.http.clone());
        let update = tokio::task::spawn_blocking(move || {
            if cause == Cause::Reload {
                sources.reload().map_err(|error| error.message)?;
            }
            http.replace(sources.merge(&store, cause));
            Ok(())
        });
        update.await.map_err(|error| error.to_string())?
    }

    /// The product that this link serves.
    pub fn product(&self) -> &'static Product {
        self.product
    }

    /// Whether it can sign for an account.
    ///
    /// # Errors
    /// A message that names the missing account.
    pub fn can_sign(&self, account: &str) -> Result<(), String> {
        let (signer, status) = (signer(account), self.state.keys_of(account));
        if status.can_sign {
            return Ok(());
        }
        let fault = self.state.fault_of(signer.as_str()).or(status.rejected.map(|(_, why)| why));
        Err(fault.unwrap_or_else(|| format!("{} has no account {signer}", self.keys.display())))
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
                LinkEvent::KeysRefused => reloads_refused.add(1),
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
