//! Warns of routing rules that are valid but probably not what was meant.

use crate::channel::Product;
use crate::config::Config;
use crate::engine::routing::RouteRule;

pub(super) fn warnings(config: &Config) -> Vec<String> {
    let agreements =
        config.channels.iter().filter(|it| it.product().is_some_and(Product::is_recurring));
    let agreements: Vec<_> = agreements.map(|channel| channel.id).collect();
    let rules = config.routing().rules;
    let cards = config.channels.iter().filter(|it| it.cards.is_some());
    let cards: Vec<_> = cards.map(|it| (it.id, it.accounts_key())).collect();
    let same_set = same_account_set(&rules, &cards);
    [shadowed(&rules), without_scene(&rules, &agreements), same_set].concat()
}

/// Warns of rules with two card channels of one account set. They share no terminal, so no merchant
/// can use both.
fn same_account_set(rules: &[RouteRule], cards: &[(u16, String)]) -> Vec<String> {
    let warning = |(at, rule): (usize, &RouteRule)| {
        let routed = || cards.iter().filter(|(id, _)| rule.channels.contains(id));
        let mut pairs = routed().flat_map(|a| routed().map(move |b| (a, b)));
        let ((a, _), (b, _)) = pairs.find(|(a, b)| a.0 < b.0 && a.1 == b.1)?;
        Some(format!(
            "routes[{at}]: a merchant can use only one of the card channels {a} and {b}. To use \
             both, give one an account_set (docs/providers/routing.md#account-sets)"
        ))
    };
    rules.iter().enumerate().filter_map(warning).collect()
}

/// Rules that send every scene to channels that can only charge agreements.
fn without_scene(rules: &[RouteRule], agreements: &[u16]) -> Vec<String> {
    let is_too_wide = |rule: &RouteRule| {
        rule.scenes.is_empty() && rule.channels.iter().all(|it| agreements.contains(it))
    };
    let warning = |(at, _)| {
        format!(
            "routes[{at}] has only channels for recurring payments, but also matches other \
             payments: add scenes = [\"RECURRING\"]"
        )
    };
    rules.iter().enumerate().filter(|(_, rule)| is_too_wide(rule)).map(warning).collect()
}

fn shadowed(rules: &[RouteRule]) -> Vec<String> {
    let warning = |(at, rule)| {
        let earlier = rules[..at].iter().position(|earlier| covers(earlier, rule))?;
        Some(format!("routes[{at}] can never match: routes[{earlier}] takes all its payments"))
    };
    rules.iter().enumerate().filter_map(warning).collect()
}

fn covers(wide: &RouteRule, narrow: &RouteRule) -> bool {
    fn includes<T: PartialEq>(wide: &[T], narrow: &[T]) -> bool {
        wide.is_empty() || !narrow.is_empty() && narrow.iter().all(|it| wide.contains(it))
    }
    wide.amount_min <= narrow.amount_min.max(1)
        && (wide.amount_max == 0 || (1..=wide.amount_max).contains(&narrow.amount_max))
        && includes(&wide.methods, &narrow.methods)
        && includes(&wide.scenes, &narrow.scenes)
        && includes(&wide.currencies, &narrow.currencies)
        && includes(&wide.merchants, &narrow.merchants)
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::code::{Method, Scene};

    #[test]
    fn two_acquirers_need_two_sets() {
        let rules =
            [vec![1, 3], vec![2, 1]].map(|channels| RouteRule { channels, ..Default::default() });
        let cards =
            [(1, "iso8583"), (2, "iso8583"), (3, "iso8583:b")].map(|(at, it)| (at, it.into()));
        let [warning] = &same_account_set(&rules, &cards)[..] else { panic!() };
        assert!(warning.starts_with("routes[1]") && warning.contains("1 and 2"), "{warning}");
    }

    #[test]
    fn a_rule_for_agreements_needs_its_scene() {
        let wide = RouteRule { channels: vec![3], ..RouteRule::default() };
        let recurring = RouteRule { scenes: vec![Scene::Recurring], ..wide.clone() };
        let mixed = RouteRule { channels: vec![3, 2], ..wide.clone() };
        let [warning] = &without_scene(&[recurring, mixed, wide], &[3])[..] else { panic!() };
        assert!(warning.starts_with("routes[2] has only channels for recurring"), "{warning}");
    }

    #[test]
    fn a_rule_behind_a_wider_one_is_named() {
        let cards = RouteRule { methods: vec![Method::Card], ..RouteRule::default() };
        let large = RouteRule { amount_min: 10_000, ..cards.clone() };
        let small = RouteRule { amount_max: 99, ..cards.clone() };
        assert_eq!(shadowed(&[large.clone(), small, cards.clone(), RouteRule::default()]), [""; 0]);
        assert!(shadowed(&[cards, large])[0].starts_with("routes[1] can never match: routes[0]"));
    }
}
