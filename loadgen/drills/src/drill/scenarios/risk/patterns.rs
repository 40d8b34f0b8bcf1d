//! The payments that each risk rule must find, at merchants that the load leaves alone. To *plant*
//! a pattern is to make those payments. docs/back-office/risk.md has the rules' thresholds.

use loadgen_cluster::Deployment;
use loadgen_common::key::Key;
use loadgen_common::{Exit, Failure};
use protocol::client::{Client, ClientConfig, Signer, Site};
use protocol::code::{Code, Method, OrderState, Scene};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, OrderReply, Pay, Tags};
use protocol::money::{Amount, Currency};
use protocol::sign::SigningKey;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The number of merchants kept out of the load: enough for a site that leads one shard.
pub(in crate::drill) const SHOPS: u32 = 200;
/// The rules count within fixed windows of this length.
const WINDOW_S: u64 = 600;
/// The time that one pattern may take, seconds.
const PATTERN_S: u64 = 20;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(250);
/// An amount that the night rule does not count as small.
const PRICE: i64 = 5_000;

/// In order: 30 small payments at night, twice the usual daily sales, payments from 30 networks,
/// and one device that pays more than five merchants.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pattern {
    Night,
    Takings,
    Addresses,
    Device,
}

impl Pattern {
    pub(super) fn rule(self) -> &'static str {
        match self {
            Self::Night => "night",
            Self::Takings => "takings",
            Self::Addresses => "addresses",
            Self::Device => "device",
        }
    }
}

pub(super) struct Shops<'a> {
    deployment: &'a Deployment,
    client: Client,
    signers: BTreeMap<MchId, Signer>,
    /// The merchants of the wanted shards that have no pattern yet.
    unused: RefCell<Vec<MchId>>,
    sales: Cell<u64>,
}

impl<'a> Shops<'a> {
    pub(super) async fn connect(
        deployment: &'a Deployment,
        is_wanted: impl Fn(u16) -> bool,
    ) -> Result<Self, Failure> {
        let gateway = &deployment.gateway;
        let mut signers = BTreeMap::new();
        for shop in gateway.load_merchants()?.into_iter().take(SHOPS as usize) {
            if let Key::Hmac(key) = shop.key {
                signers.insert(shop.id, Signer::new(shop.key_id, SigningKey::Hmac(key)));
            }
        }
        let unused = signers.keys().copied().filter(|id| is_wanted(id.shard(gateway.shards)));
        let unused = RefCell::new(unused.collect());
        let sites = gateway.sites.iter();
        let sites =
            sites.map(|it| Site { address: it.address, server_name: it.server_name.clone() });
        let [ca, cert, key] = [&gateway.ca, &gateway.cert, &gateway.key]
            .map(|path| std::fs::read(path).map_err(Failure::environment));
        let config = ClientConfig::new(sites.collect(), ca?, cert?, key?);
        let client = Client::connect(config).await.map_err(Failure::environment)?;
        Ok(Self { deployment, client, signers, unused, sales: Cell::new(0) })
    }

    /// Plants each pattern at a new shop, omitting `short` payments. `Device` comes last.
    pub(super) async fn plant_all(&self, short: u8) -> Result<Vec<(MchId, Pattern)>, Failure> {
        let mut planted = Vec::new();
        for pattern in [Pattern::Night, Pattern::Takings, Pattern::Addresses, Pattern::Device] {
            let shop = self.unused.borrow_mut().pop();
            let shop = shop.ok_or_else(|| {
                Failure::new(Exit::Invalid, "the site leads too few test merchants")
            })?;
            self.plant(pattern, shop, short).await?;
            planted.push((shop, pattern));
        }
        Ok(planted)
    }

    /// Makes the fewest payments that the rule finds, less `short`.
    pub(super) async fn plant(
        &self,
        pattern: Pattern,
        shop: MchId,
        short: u8,
    ) -> Result<(), Failure> {
        avoid_end_of(WINDOW_S, PATTERN_S).await;
        match pattern {
            Pattern::Night => self.sell((short..30).map(|_| self.sale(shop, 99))).await,
            Pattern::Takings => {
                // Crossing the date line makes the first payments yesterday's.
                for (offset, count) in [("-12:00", 10), ("+12:00", 21 - short)] {
                    let args = ["limit", "set", shop.as_str(), "--utc-offset", offset];
                    self.deployment.run_admin(1, &args).await?;
                    self.sell((0..count).map(|_| self.sale(shop, PRICE))).await?;
                }
                Ok(())
            }
            Pattern::Addresses => {
                let address = |network| Ipv4Addr::new(10, network, 0, 1).to_ipv6_mapped().octets();
                let sale = |it| Pay { client_ip: address(it), ..self.sale(shop, PRICE) };
                self.sell((short..30).map(sale)).await
            }
            Pattern::Device => loop {
                let (device, window) = (format!("telephone-of-{shop}"), now_s() / WINDOW_S);
                let sale = |at| Pay { device_id: device.as_bytes(), ..self.sale(at, PRICE) };
                self.sell(self.signers.keys().take(usize::from(5 - short)).copied().map(sale))
                    .await?;
                // Sites read their shards in any order, and must agree on who came last.
                for site in self.deployment.sites() {
                    self.deployment.wait_booked(site).await?;
                }
                // On a busy machine that wait may outlast the window.
                avoid_end_of(WINDOW_S, PATTERN_S).await;
                if now_s() / WINDOW_S == window {
                    break self.sell([sale(shop)]).await;
                }
            },
        }
    }

    /// Fails unless a new payment is rejected because the merchant is suspended.
    pub(super) async fn check_suspended(&self, shop: MchId) -> Result<(), Failure> {
        self.pay_until(&self.sale(shop, PRICE), |reply| reply.code == Code::MerchantNotActive).await
    }

    async fn sell(&self, sales: impl IntoIterator<Item = Pay<'_>>) -> Result<(), Failure> {
        for sale in sales {
            self.pay_until(&sale, |reply| reply.state == OrderState::Paid).await?;
        }
        Ok(())
    }

    async fn pay_until(
        &self,
        pay: &Pay<'_>,
        is_expected: fn(&OrderReply) -> bool,
    ) -> Result<(), Failure> {
        let mut last = String::new();
        for _ in 0..TRIES {
            last = match self.client.pay(pay, &self.signers[&pay.mch_id], RESPONSE_TIMEOUT).await {
                Ok(reply) if is_expected(&reply) => return Ok(()),
                Ok(reply) => format!("{} {}", reply.code.name(), reply.state.name()),
                Err(error) => error.to_string(),
            };
            tokio::time::sleep(PAUSE).await;
        }
        let text = format_args!("a payment of {} got an unexpected response: {last}", pay.mch_id);
        Err(Failure::new(Exit::Missed, text))
    }

    fn sale(&self, mch_id: MchId, amount: i64) -> Pay<'static> {
        let order_id = format!("planted-{}", self.sales.replace(self.sales.get() + 1));
        Pay {
            mch_id,
            out_trade_no: OutTradeNo::parse(order_id.as_bytes()).expect("a word and a number"),
            amount: Amount::new(amount).expect("small and positive"),
            currency: Currency::new(*b"CNY").expect("three capitals"),
            method: Method::Wallet,
            scene: Scene::Pos,
            payer_token: b"planted",
            device_id: b"POS-1",
            client_ip: [0; 16],
            time_expire_ms: (now_s() + WINDOW_S) * 1_000,
            notify: b"",
            wait_ms: 0,
            tags: Tags::default(),
            auth: Auth::NONE,
            second: Auth::NONE,
        }
    }
}

/// Waits for the next UTC day if it is near. Ordinary merchants would get a mean of a few seconds.
pub(in crate::drill) async fn avoid_midnight() {
    avoid_end_of(86_400, WINDOW_S / 2).await;
}

/// Waits for the next period, unless this one has `needed_s` seconds left.
async fn avoid_end_of(period_s: u64, needed_s: u64) {
    let left_s = period_s - now_s() % period_s;
    if left_s < needed_s {
        println!("   waiting {left_s} s for the risk rules' next time window");
        tokio::time::sleep(Duration::from_secs(left_s + 1)).await;
    }
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
