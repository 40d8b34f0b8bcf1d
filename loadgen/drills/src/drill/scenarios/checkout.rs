//! The drill `checkout`: browser tabs at two HTTP servers race for each payment link, change
//! wallets and pay late, while the merchants' leader is killed.
//!
//! A *try* is one of the payments behind a link. In the end the payer attempts to pay every offer
//! that any tab has seen, and the wallets show what was charged.

mod shop;
mod tab;

use crate::drill::action::{Needs, Sequence};
use crate::drill::catalogue::{self, Drill};
use crate::drill::script::{Fault, Script};
use crate::drill::targets::Targets;
use futures_util::future::join_all;
use loadgen_cluster::{MANUAL_PAYERS, ProviderSetup};
use loadgen_common::rng::Stream;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::phone::Wallet;
use loadgen_simulators::web::Kind;
use loadgen_simulators::web::client::HttpSender;
use loadgen_simulators::web::keys::random_hex;
use loadgen_simulators::{alipay, wechatpay};
use serde::Serialize;
use shop::Shops;
use std::cell::Cell;
use std::time::Duration;
use tab::{Race, Tab};

/// Merchants without other load. There are enough for each site to lead some.
pub(crate) const SHOPS: u32 = 16;
const WALLETS: [&Kind; 2] = [&wechatpay::KIND, &alipay::KIND];
/// Callbacks come late, so that the switch often abandons a try that is already paid.
const FAULTS: [&str; 4] =
    [MANUAL_PAYERS, "--latency=exp:30ms", "--notice-late=50%:2000", "--notice-lost=20%"];
/// Links that are open at once, and the tabs of each.
const PAYERS: usize = 10;
const TABS: usize = 4;
const LINKS_MIN: u64 = 60;
const BEFORE_KILL: Duration = Duration::from_secs(3);
/// An Alipay order that nobody has opened takes five minutes to close.
const LINK_TIMEOUT: Duration = Duration::from_secs(400);

/// The results of the checks on the payment links.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct LinkChecks {
    paid_twice: Count,
    paid_twice_after_a_change: Count,
    lost_while_abandoned: Count,
    misreported: Count,
    reopened: Count,
}

/// How many links a check applied to, and how many failed it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Count {
    pub(crate) of: u64,
    pub(crate) failed: u64,
}

impl Count {
    fn add(&mut self, applies: bool, has_failed: bool) {
        self.of += u64::from(applies);
        self.failed += u64::from(applies && has_failed);
    }
}

impl LinkChecks {
    pub(crate) fn checks(self) -> [(&'static str, Count); 5] {
        [
            ("link paid twice", self.paid_twice),
            ("second charge after a change of wallet", self.paid_twice_after_a_change),
            ("lost payment on an abandoned try", self.lost_while_abandoned),
            ("link whose state or webhook is wrong", self.misreported),
            ("closed link that opens again", self.reopened),
        ]
    }
}

pub(crate) fn drill() -> Drill {
    let about = [
        "checkout",
        "browser tabs at two HTTP servers race for payment links, change wallets and pay late; \
         the leader is killed",
        "how often each link was paid, according to the wallets, the API and the webhooks",
    ];
    let targets = Targets { links: true, ..Targets::default() };
    Drill { share: 0.02, ..catalogue::drill(about, Sequence::Checkout, targets) }
}

pub(crate) fn needs() -> Needs {
    let provider = |kind| ProviderSetup { kind, faults: FAULTS.map(str::to_owned).into() };
    Needs { providers: WALLETS.map(provider).into(), ..Needs::default() }
}

/// What all payers share.
struct Shared {
    /// The checkout at both servers. The first is its public URL.
    servers: [String; 2],
    wallets: Vec<Wallet>,
    post: HttpSender,
    shops: Shops,
    choices: Stream,
    draws: Cell<u64>,
    links: Cell<LinkChecks>,
}

impl Script<'_> {
    /// Runs the drill with the merchants that this site leads.
    pub(crate) async fn race_for_links(
        &self,
        victim: u8,
        hold: Duration,
    ) -> Result<(Fault, LinkChecks), Failure> {
        let deployment = &self.stage.deployment;
        let _servers =
            (deployment.start_api_server().await?, deployment.start_second_api_server().await?);
        let files = deployment.phone(&WALLETS).wallet;
        let shared = Shared {
            servers: [0, 1].map(|server| deployment.checkout_url(server)),
            wallets: files.iter().map(|path| Wallet::load(path)).collect::<Result<_, _>>()?,
            post: HttpSender::new(Vec::new(), None)?,
            shops: Shops::led_by(victim, &self.stable_leaders().await?, self.stage).await?,
            choices: Stream::new(self.draw(u64::MAX), 0),
            draws: Cell::new(0),
            links: Cell::default(),
        };
        let is_healed = Cell::new(false);
        let kill = async {
            tokio::time::sleep(BEFORE_KILL).await;
            self.kill(victim, hold).await.inspect(|_| is_healed.set(true))
        };
        let payers = async {
            let ends = join_all((0..PAYERS).map(|_| shared.pay_links(&is_healed))).await;
            ends.into_iter().collect::<Result<(), Failure>>()
        };
        let (fault, ()) = tokio::try_join!(kill, payers)?;
        // Only these servers can acknowledge the shops' last events.
        tokio::time::sleep(Duration::from_secs(1)).await;
        Ok((fault, shared.links.get()))
    }
}

impl Shared {
    fn draw(&self, bound: usize) -> usize {
        self.choices.below(self.draws.replace(self.draws.get() + 1), bound as u64) as usize
    }

    async fn pay_links(&self, is_healed: &Cell<bool>) -> Result<(), Failure> {
        while !is_healed.get() || self.links.get().paid_twice.of < LINKS_MIN {
            let merchant = &self.shops.merchants[self.draw(self.shops.merchants.len())];
            let link = format!("{merchant}/{}", random_hex::<8>());
            let ended = tokio::time::timeout(LINK_TIMEOUT, self.replace_and_pay(&link)).await;
            ended.map_err(|_| {
                Failure::new(Exit::Missed, format_args!("link {link} did not reach a final state"))
            })??;
        }
        Ok(())
    }

    /// The merchant withdraws a first link, which must stay closed while the second is paid, and
    /// when it is created again.
    async fn replace_and_pay(&self, link: &str) -> Result<(), Failure> {
        let withdrawn = format!("{link}-old");
        self.shops.create(&withdrawn).await?;
        let is_closed = self.shops.close(&withdrawn).await?;
        self.pay_link(link).await?;
        let url = self.shops.create(&withdrawn).await?;
        let race = Race::new(self, url.trim_start_matches(self.servers[0].as_str()));
        let stays_closed = is_closed && Tab::new(&race, 0).finds_it_cancelled().await?;
        let mut links = self.links.get();
        links.reopened.add(true, !stays_closed);
        self.links.set(links);
        Ok(())
    }

    /// `link` is `MCH/ID`.
    async fn pay_link(&self, link: &str) -> Result<(), Failure> {
        let url = self.shops.create(link).await?;
        let race = Race::new(self, url.trim_start_matches(self.servers[0].as_str()));
        let tabs = join_all((0..TABS).map(|index| Tab::new(&race, index).run())).await;
        tabs.into_iter().collect::<Result<(), Failure>>()?;
        let seen = race.finish().await;
        let is_reported = self.shops.reports(link, &seen.paid).await?;
        let is_paid_twice = seen.paid.len() > 1;
        if is_paid_twice || !is_reported {
            println!("   link {link}: the wallets charged its payments {:?}", seen.paid);
        }
        let mut links = self.links.get();
        links.paid_twice.add(true, is_paid_twice);
        links.paid_twice_after_a_change.add(seen.has_changed_wallet(), is_paid_twice);
        links.lost_while_abandoned.add(!seen.paid.is_disjoint(&seen.closing), !is_reported);
        links.misreported.add(true, !is_reported);
        self.links.set(links);
        Ok(())
    }
}
