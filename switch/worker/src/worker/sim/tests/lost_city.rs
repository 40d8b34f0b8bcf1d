//! Tests a city that is isolated but keeps running, while the second city forces a quorum: its one
//! site restarts as the only member.

use protocol::code::OrderState;

use super::bounded;
use crate::engine::Input;
use crate::engine::input::Operation;
use crate::engine::testing::mix::Mix;
use crate::engine::testing::providers::{Channels, Charge};
use crate::queues::exchange::Item;
use crate::worker::sim::client::{CallAction, item};
use crate::worker::sim::level::{NEW, add_merchants, make_first_lead};
use crate::worker::sim::manual::{ALL, Sites, round};
use crate::worker::sim::setup::{MS, SECOND, START_WALL};
use crate::worker::sim::trace::Random;

const FIRST_CITY: &[usize] = &[0, 1];
const SECOND_CITY: &[usize] = &[2];
const PAYMENTS: usize = 12;

#[derive(Clone, Copy, PartialEq)]
enum Internet {
    Up,
    /// Charges reach the provider, but no response returns.
    Failing,
    Down,
}

struct Cities {
    sites: Sites,
    channels: Channels,
    random: Random,
}

impl Cities {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut sites = Sites::with(3, crate::init::testing::history, |setup| {
            (setup.levels, setup.tail_bytes_max, setup.recent_payments) = (NEW, 1 << 20, 100);
            setup.keys = Vec::from_iter(
                (0..PAYMENTS as u64).map(|at| setup.key(&setup.merchants[0], at, 60_000)),
            );
            for channel in &mut setup.channels {
                (channel.queryable, channel.reversible, channel.fence_on_cancel) =
                    (true, true, true);
                (channel.reverse_after_us, channel.idempotent_pay) = (SECOND, random.percent(50));
                channel.manual_after_us = random.between(2 * SECOND, 9 * SECOND);
            }
        });
        make_first_lead(&mut sites);
        add_merchants(&mut sites);
        Self { sites, channels: Channels::new(2, Mix::EVEN), random }
    }

    /// With only one channel, no payment fails over.
    fn connect(&mut self, site: usize) {
        let state = |channel| (0, Item::Input(Input::ChannelUp { channel, up: channel == 1 }));
        self.sites.push(site, vec![state(1), state(2)]);
    }

    fn run(&mut self, cities: &[(&[usize], Internet)], for_us: u64) {
        let until_us = self.sites.clock.get() + for_us;
        while self.sites.clock.get() < until_us {
            self.sites.clock.set(self.sites.clock.get() + MS);
            for &(city, internet) in cities {
                assert_eq!(round(&mut self.sites, city, &ALL), []);
                city.iter().for_each(|site| self.serve(*site, internet));
            }
        }
    }

    fn serve(&mut self, site: usize, internet: Internet) {
        let Self { sites, channels, random } = self;
        sites.work(site);
        while let Some(out) = sites.process(site).shared.exchange.pop_out() {
            for send in &out.sends {
                let operation = send.operation;
                sites.process(site).shared.cluster_view.count_gate_exit(operation.shard);
                let is_charge = operation.operation == Operation::Charge;
                if internet == Internet::Down || internet == Internet::Failing && !is_charge {
                    continue;
                }
                let wall_ms = (START_WALL + sites.clock.get()) / MS;
                let evidence = channels
                    .handle(send, wall_ms, sites.setup.provider_setup(send.channel), false, random)
                    .evidence;
                if internet == Internet::Up {
                    sites.push(
                        site,
                        vec![(0, Item::Input(Input::Evidence { operation, evidence }))],
                    );
                }
            }
        }
    }

    /// Checks a site's outcomes against the ledgers, and returns how many are paid.
    fn audit(&mut self, site: usize) -> usize {
        let mut paid = 0;
        for at in 0..PAYMENTS {
            let key = &self.sites.setup.keys[at];
            let standing: i64 = self.channels.charges(&key.prefix).map(Charge::net_amount).sum();
            let (mch_id, order) = (key.mch_id, key.out_trade_no);
            let engine = &self.sites.process(site).worker.shards[0].engine;
            let state = engine.order_view(&mch_id, &order).expect("it was logged").state;
            let is_paid = state == OrderState::Paid;
            assert_eq!(standing, 100 * i64::from(is_paid), "{order} is {state:?} at site {site}");
            paid += usize::from(is_paid);
        }
        paid
    }
}

#[test]
fn the_survivors_outcomes_hold_under_every_seed() {
    for seed in 0..bounded(200).div_ceil(10) {
        println!("seed {seed}");
        let mut cities = Cities::new(seed);
        (0..3).for_each(|site| cities.connect(site));
        let setup = &cities.sites.setup;
        let pays =
            (0..PAYMENTS).map(|at| (0, item(at, CallAction::Pay { minor: 100 }, at as u64, setup)));
        let pays = pays.collect();
        cities.sites.push(0, pays);
        let [failing_us, down_us] = [500 * MS, 4 * SECOND].map(|it| cities.random.below(it));
        cities.run(&[(&[0, 1, 2], Internet::Failing)], 100 * MS + failing_us);

        cities.sites.force_quorum(2);
        cities.connect(2);
        cities.run(
            &[(FIRST_CITY, Internet::Down), (SECOND_CITY, Internet::Up)],
            3 * SECOND + down_us,
        );
        let paid = cities.audit(2);
        assert!(paid > 0);

        cities.run(&[(FIRST_CITY, Internet::Up), (SECOND_CITY, Internet::Up)], 2 * SECOND);
        assert_eq!([0, 2].map(|site| cities.audit(site)), [paid; 2]);
    }
}
