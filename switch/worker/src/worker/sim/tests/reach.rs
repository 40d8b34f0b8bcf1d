//! Tests of sites that are cut off from providers, or from one other site. `leaders_after` returns
//! each shard's leader; `SPREAD` is the healthy placement, `[1, 2, 3]`.

use super::degraded::{SPREAD, play, run_faults, slow_site, steady};
use crate::channel::{products, wechatpay};
use crate::engine::capacity::ProviderRate;
use crate::engine::{Input, KeyVerdicts, signer};
use crate::worker::sim::cluster::{Cluster, LONG_FAULT_US};
use crate::worker::sim::faults::{Fault, Victim};
use crate::worker::sim::setup::{MS, SECOND, Shape};

fn loses(site: u8, channel: u16) -> Fault {
    Fault::ChannelDown { victim: Victim::Site(site), channel, for_us: LONG_FAULT_US }
}

fn cut_link(a: u8, b: u8) -> [Fault; 2] {
    [(a, b), (b, a)].map(|(from, to)| Fault::CutLink { from, to, for_us: LONG_FAULT_US })
}

#[test]
fn a_site_without_providers_hands_over_until_it_has_recovered() {
    play(steady(), |cluster| {
        let impact = run_faults(cluster, &[loses(1, 1), loses(1, 2)]);
        assert!(impact.terms == 1 && impact.wait_max_us < 5 * SECOND);
        assert_eq!(cluster.leaders_after(9 * SECOND), [2, 2, 3], "on probation");
        assert_eq!(cluster.leaders_after(5 * SECOND), SPREAD);
    });
}

#[test]
fn a_provider_that_is_down_for_all_moves_nothing_and_hides_no_other_outage() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        for site in 1..=3 {
            cluster.inject(loses(site, 1));
            assert_eq!(cluster.leaders_after(SECOND), SPREAD);
        }
        assert_eq!(cluster.leaders_after(4 * SECOND), SPREAD);
        cluster.inject(loses(2, 2));
        assert_eq!(cluster.leaders_after(4 * SECOND), [1, 3, 3]);
    });
}

#[test]
fn a_site_gets_time_to_detect_the_end_of_a_common_outage() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        cluster.inject(loses(1, 1));
        for victim in [2, 3].map(Victim::Site) {
            cluster.inject(Fault::ChannelDown { victim, channel: 1, for_us: 2 * SECOND });
        }
        assert_eq!(cluster.leaders_after(10 * SECOND), SPREAD);
        assert_eq!(cluster.leaders_after(5 * SECOND), [2, 2, 3]);
    });
}

#[test]
fn sites_that_lack_different_providers_keep_their_shards() {
    play(steady(), |cluster| {
        assert_eq!(cluster.run_faults(&[loses(1, 1), loses(2, 2), loses(3, 2)]).terms, 0);
    });
}

#[test]
fn a_drain_uses_a_site_without_a_provider_only_as_the_last_resort() {
    play(steady(), |cluster| {
        cluster.leaders_after(3 * SECOND);
        cluster.inject(loses(2, 1));
        cluster.leaders_after(SECOND);
        for (site, leaders) in [(1, [3, 2, 3]), (3, [2; 3])] {
            cluster.inject(Fault::Drain { site, for_us: LONG_FAULT_US });
            assert_eq!(cluster.leaders_after(SECOND), leaders);
        }
    });
}

#[test]
fn all_merchants_are_served_at_both_ends_of_a_cut_link() {
    for shape in [steady(), steady().with_witness()] {
        play(shape, |cluster| {
            let impact = run_faults(cluster, &cut_link(1, 2));
            assert_eq!((impact.failed, impact.terms), (0, 0));
        });
    }
}

#[test]
fn shards_move_through_the_relay_to_the_site_that_reaches_the_providers() {
    play(steady().with_witness(), |cluster| {
        run_faults(cluster, &[cut_link(1, 2), [loses(1, 1), loses(1, 2)]].concat());
        assert_eq!(cluster.leaders_after(0), [2; 3]);
    });
}

/// Plays a scenario after shard 0 has had payments for these channels.
fn play_busy(shape: Shape, channels: &[u8], scenario: impl Fn(&mut Cluster)) {
    play(shape, |cluster| {
        cluster.leaders_after(3 * SECOND);
        assert_eq!(cluster.leaders_under(channels, 1), [1]);
        scenario(cluster);
    });
}

#[test]
fn an_unused_channel_moves_no_busy_shard_and_blocks_no_move() {
    play_busy(steady(), &[1], |cluster| {
        [loses(1, 2), loses(3, 2)].into_iter().for_each(|fault| cluster.inject(fault));
        assert_eq!(cluster.leaders_under(&[1], 5), [1]);
        cluster.inject(Fault::Drain { site: 1, for_us: LONG_FAULT_US });
        assert_eq!(cluster.leaders_under(&[1], 1), [1, 2]);
        cluster.inject(loses(2, 1));
        assert_eq!(cluster.leaders_under(&[1], 5), [2, 3]);
    });
}

#[test]
fn a_shard_stays_where_most_payments_are_served_although_the_others_are_retried() {
    let mix = [1, 2, 1, 2, 1];
    play_busy(steady(), &mix, |cluster| {
        [loses(1, 1), loses(2, 2), loses(3, 2)].into_iter().for_each(|it| cluster.inject(it));
        assert_eq!(cluster.leaders_under(&mix, 5), [1, 2]);
        assert_eq!(cluster.leaders_under(&mix, 14), [2]);
    });
}

#[test]
fn a_flapping_site_waits_even_if_it_reaches_more() {
    play_busy(steady(), &[1, 2], |cluster| {
        let (victim, down_us, up_us) = (Victim::Site(1), 700 * MS, 2_300 * MS);
        let flap = Fault::Flap { victim, down_us, up_us, for_us: LONG_FAULT_US };
        [flap, loses(2, 2), loses(3, 2)].into_iter().for_each(|fault| cluster.inject(fault));
        cluster.leaders_under(&[1, 2], 5);
        assert_eq!(cluster.leaders_under(&[1, 2], 6), [2]);
    });
}

fn with_product(product: &crate::channel::Product) -> Shape {
    Shape { product: products().position(|it| it == product), ..steady().varied() }
}

fn confirm(cluster: &mut Cluster, site: u8, channel: u16, account: &str) {
    let verdicts =
        KeyVerdicts { confirmed: [signer(account)].into(), ..KeyVerdicts::default() }.into();
    cluster.input(site, Input::ChannelKeys { channel, verdicts });
}

#[test]
fn an_account_that_is_closed_everywhere_blocks_no_move() {
    play_busy(with_product(&wechatpay::BARCODE), &[1], |cluster| {
        (1..=3).for_each(|site| confirm(cluster, site, 2, "another"));
        assert_eq!(cluster.leaders_under(&[1, 2], 5), [1]);
        cluster.inject(slow_site(200 * MS));
        assert_eq!(cluster.leaders_under(&[1, 2], 3), [1, 2]);
        for (site, account) in [(1, "another"), (2, "another"), (3, "second")] {
            confirm(cluster, site, 1, account);
        }
        assert_eq!(cluster.leaders_under(&[1, 2], 5), [2, 3], "to the site that has the keys");
    });
}

#[test]
fn an_acquirer_that_is_down_for_all_blocks_no_move() {
    play_busy(with_product(&crate::channel::iso8583::PURCHASE), &[1], |cluster| {
        (1..=3).for_each(|site| cluster.inject(loses(site, 2)));
        assert_eq!(cluster.leaders_under(&[2], 11), [1]);
        cluster.inject(Fault::Drain { site: 1, for_us: SECOND });
        assert_eq!(cluster.leaders_under(&[1, 2], 4), [1, 2, 1]);
    });
}

#[test]
fn a_site_that_fails_most_requests_gives_up_its_shard() {
    play_busy(steady(), &[1], |cluster| {
        cluster.fail_requests(1, 70);
        assert_eq!(cluster.leaders_under(&[1; 3], 10), [1, 2]);
    });
}

fn tight(per_second: u32) -> Option<ProviderRate> {
    Some(ProviderRate { per_second, is_tight: true })
}

#[test]
fn a_loose_limit_keeps_no_shard_in_place() {
    play_busy(steady(), &[1], |cluster| {
        let loose = Some(ProviderRate { per_second: 20, is_tight: false });
        (1..=3).for_each(|site| cluster.report_queue(site, 1, loose));
        cluster.inject(Fault::Drain { site: 1, for_us: 2 * SECOND });
        assert_eq!(cluster.leaders_under(&[1], 11), [1, 2, 1]);
        cluster.fail_requests(1, 70);
        assert_eq!(cluster.leaders_under(&[1; 3], 10), [1, 2]);
    });
}

#[test]
fn idle_sites_probe_less_often_while_the_leader_limits_a_provider_that_responds() {
    let loose = Some(ProviderRate { per_second: 20, is_tight: false });
    for (rate, probes) in [(tight(20), false), (tight(0), true), (loose, true)] {
        play_busy(steady(), &[1], |cluster| {
            cluster.report_queue(1, 1, rate);
            assert_eq!(cluster.leaders_under(&[1], 4), [1]);
            let (contact, now_us) = cluster.contact(2, 1);
            contact.responded(now_us - 3 * SECOND);
            assert_eq!(contact.needs_probe(now_us), probes, "{rate:?}");
            contact.responded(now_us);
            contact.watch(now_us + 15 * SECOND);
            assert!(contact.needs_probe(now_us + 15 * SECOND), "probes never stop");
        });
    }
}

#[test]
fn a_shard_leaves_a_provider_that_queues_only_after_a_long_wait() {
    play_busy(steady(), &[1], |cluster| {
        cluster.report_queue(1, 1, tight(20));
        cluster.fail_requests(1, 70);
        // The shard does not use this channel.
        cluster.inject(loses(1, 2));
        assert_eq!(cluster.leaders_under(&[1; 3], 15), [1]);
        assert_eq!(cluster.leaders_under(&[1; 3], 15), [1, 2]);
    });
}

#[test]
fn a_queue_delays_no_move_for_a_silent_provider_or_for_another_channel() {
    for (channel, rate) in [(1, 0), (2, 20)] {
        play_busy(steady(), &[1], |cluster| {
            cluster.report_queue(1, channel, tight(rate));
            cluster.inject(loses(1, 1));
            assert_eq!(cluster.leaders_under(&[1], 5), [1, 2]);
        });
    }
}

#[test]
fn a_shard_returns_to_its_site_only_when_its_provider_no_longer_queues() {
    play_busy(steady(), &[1], |cluster| {
        cluster.inject(Fault::Drain { site: 1, for_us: 2 * SECOND });
        assert_eq!(cluster.leaders_under(&[1], 1), [1, 2]);
        cluster.report_queue(2, 1, tight(0));
        assert_eq!(cluster.leaders_under(&[1], 10), [2]);
        cluster.report_queue(2, 1, None);
        assert_eq!(cluster.leaders_under(&[1], 10), [2, 1]);
    });
}

#[test]
fn requests_that_fail_everywhere_cause_one_move_to_each_site() {
    play_busy(steady(), &[1], |cluster| {
        (1..=3).for_each(|site| cluster.fail_requests(site, 70));
        let leaders = cluster.leaders_under(&[1; 3], 25);
        assert!(leaders.len() <= 4, "{leaders:?}");
    });
}

#[test]
fn a_restarted_site_gets_its_shard_back_while_requests_fail_everywhere() {
    play_busy(steady(), &[1], |cluster| {
        (1..=3).for_each(|site| cluster.fail_requests(site, 70));
        assert_eq!(cluster.leaders_under(&[1; 3], 10), [1, 2]);
        cluster.inject(Fault::Stop { site: 1, down_us: 3 * SECOND });
        let leaders = cluster.leaders_under(&[1; 3], 9);
        assert!(leaders.starts_with(&[2, 1]), "{leaders:?}");
    });
}

fn isolate(site: u8, for_us: u64) -> Fault {
    Fault::Cut { victim: Victim::Site(site), to: true, from: true, for_us, hint: false }
}

#[test]
fn a_site_lags_from_the_first_payment_that_it_misses_until_it_is_back() {
    play_busy(steady(), &[1], |cluster| {
        (1..=3).for_each(|site| assert_eq!(cluster.lags_of(site), [Some(0); 3], "site {site}"));
        cluster.leaders_after(3 * SECOND);
        cluster.inject(isolate(3, 11 * SECOND));
        cluster.leaders_after(5_500 * MS);
        assert_eq!(cluster.lags_of(3)[..2], [Some(0); 2], "it has missed only an election");
        assert_eq!(cluster.lags_of(1), [Some(0), Some(0), None]);
        cluster.pay(0);
        cluster.leaders_after(4_600 * MS);
        let lags = cluster.lags_of(3);
        assert_eq!(lags[..2], [Some(4); 2]);
        assert!((Some(8)..=Some(10)).contains(&lags[2]), "it assumes the worst: {lags:?}");
        cluster.leaders_after(6 * SECOND);
        assert_eq!(cluster.lags_of(3), [Some(0); 3]);
    });
}

#[test]
fn a_restarted_site_learns_the_lag_of_an_absent_one_from_the_others() {
    play_busy(steady(), &[1], |cluster| {
        cluster.inject(isolate(3, 12 * SECOND));
        cluster.leaders_under(&[1], 3);
        cluster.inject(Fault::Stop { site: 2, down_us: SECOND });
        cluster.leaders_after(8 * SECOND);
        let lags = cluster.lags_of(3);
        assert!(lags.len() == 3 && lags.iter().all(|lag_s| *lag_s >= Some(9)), "{lags:?}");
    });
}
