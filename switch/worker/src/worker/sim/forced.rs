//! Tests a *forced quorum*, in which operators restart one site as the only member. It happens at
//! each step of a change of voters (a *switch*), and then the other sites return with their old
//! logs.
//!
//! In production the peer connections would stop the returning sites. They are not simulated, so
//! those sites keep running. The *survivor*, at which the quorum was
//! forced, must neither follow them nor add to their logs.

use protocol::code::OrderState;

use super::level::{add_merchants, make_first_lead};
use super::manual::{ALL, Sites, make_payment, round};
use super::setup::MS;
use crate::engine::Input;
use crate::queues::exchange::Item;
use crate::replica::{ChangeOrigin, Members, Replica};

const EVERYONE: [usize; 3] = [0, 1, 2];
const SITE_3_MASK: u64 = 0b1000;

fn replica(sites: &mut Sites, site: usize) -> &mut Replica {
    &mut sites.process(site).worker.shards[0].replica
}

/// Runs each group of sites, cut off from the others, for several election timeouts.
fn run_apart(sites: &mut Sites, groups: &[&[usize]]) {
    let until_us = sites.clock.get() + 500 * MS;
    while sites.clock.get() < until_us {
        for group in groups {
            assert_eq!(round(sites, group, &ALL), []);
            group.iter().for_each(|site| sites.work(*site));
        }
    }
}

/// Switches shard 0 to the third site, until any site's log or members have changed `steps` times.
/// Returns whether the switch ended first.
fn begin_switch(sites: &mut Sites, steps: usize) -> bool {
    let position = |sites: &mut Sites| -> [(Members, u64); 3] {
        EVERYONE.map(|site| (replica(sites, site).members(), replica(sites, site).last()))
    };
    for _ in 0..steps {
        let before = position(sites);
        if before.iter().all(|(it, _)| it.voters == SITE_3_MASK && !it.is_joint()) {
            return true;
        }
        sites.run_until(|sites| {
            for site in EVERYONE {
                // Only the leader takes a step.
                let _ = replica(sites, site).seek_voters(SITE_3_MASK, ChangeOrigin::default());
            }
            position(sites) != before
        });
    }
    false
}

/// Returns whether the switch was complete.
fn old_sites_return(steps: usize, survivor: usize) -> bool {
    let mut sites = Sites::with(3, crate::init::testing::history, |setup| {
        setup.tail_bytes_max = 1 << 20;
    });
    make_first_lead(&mut sites);
    for (site, channel) in [(1, 1), (1, 2), (2, 1), (2, 2)] {
        sites.push(site, vec![(0, Item::Input(Input::ChannelUp { channel, up: true }))]);
    }
    add_merchants(&mut sites);
    let key = make_payment(&mut sites, &EVERYONE);
    run_apart(&mut sites, &[&EVERYONE]);
    let is_complete = begin_switch(&mut sites, steps);
    let old = [(survivor + 1) % 3, (survivor + 2) % 3];
    sites.force_quorum(survivor);
    old.into_iter().for_each(|site| sites.restart(site));
    run_apart(&mut sites, &[&[survivor]]);
    let term = replica(&mut sites, survivor).term();

    run_apart(&mut sites, &[&[survivor, old[0]]]);
    run_apart(&mut sites, &[&[survivor], &old]);
    run_apart(&mut sites, &[&EVERYONE]);

    let kept = replica(&mut sites, survivor);
    assert!(kept.leads() && kept.term() == term, "{}", kept.describe());
    assert!(kept.members().is_only_member(survivor as u64 + 1));
    let process = sites.process(survivor);
    assert_eq!(process.worker.members(), 2 << survivor);
    let removed = EVERYONE.map(|site| process.shared.cluster_view.is_removed(site as u8 + 1));
    assert_eq!(removed, EVERYONE.map(|site| site != survivor));
    let key = &sites.setup.keys[key];
    let (mch_id, order) = (key.mch_id, key.out_trade_no);
    let view = sites.process(survivor).worker.shards[0].engine.order_view(&mch_id, &order);
    assert_eq!(view.map(|it| it.state), Some(OrderState::Paid));
    let got_blocks = old.into_iter().any(|site| replica(&mut sites, site).members().removed != 0);
    assert!(!got_blocks, "an old site got the survivor's blocks");
    is_complete
}

#[test]
fn an_old_majority_neither_disturbs_the_survivor_nor_gets_its_blocks() {
    for survivor in EVERYONE {
        for steps in 0.. {
            println!("site {} survives after {steps} steps", survivor + 1);
            if old_sites_return(steps, survivor) {
                assert!(steps > 3, "a switch has only {steps} steps");
                break;
            }
        }
    }
}
