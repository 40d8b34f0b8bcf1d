//! `payswitch admin routes`: the rules in use, and where payments really went.

use super::show::table;
use crate::admin::api::{ChannelHealth, ChannelOverview, RoutesOverview, RuleOverview};

pub(super) fn text(all: &RoutesOverview) -> String {
    let rules: Vec<_> = all.rules.iter().map(rule).collect();
    let channels: Vec<_> = all.channels.iter().map(channel).collect();
    let mut text = format!(
        "routes {} of site {}\n{}\nattempts that finished in the last {} minutes\n{}",
        all.digest,
        all.site,
        table(&["rule", "matches", "channels now"], &rules),
        all.seconds / 60,
        table(&["channel", "name", "state", "finished", "approved", "percent of all"], &channels)
    );
    if all.rules.iter().flat_map(|it| &it.channels).any(|it| it.why.as_deref() == Some("unusable"))
    {
        text += "unusable: the channel lacks the rule's methods, currencies or merchant accounts\n";
    }
    for channel in &all.channels {
        text.extend(channel.breakers.iter().map(|it| it.text(channel.number, usize::MAX)));
    }
    text.extend(
        all.other_routes.iter().map(|site| format!("site {site} has different routing rules\n")),
    );
    text.extend(
        all.silent.iter().map(|it| format!("site {} is not included: {}\n", it.site, it.why)),
    );
    text
}

fn rule(rule: &RuleOverview) -> Vec<String> {
    let lists = [&rule.methods, &rule.scenes, &rule.currencies, &rule.merchants];
    let lists = lists.into_iter().filter(|list| !list.is_empty()).map(|list| list.join(" or "));
    let bounds = [("from", rule.amount_min), ("up to", rule.amount_max)].into_iter();
    let bounds = bounds.filter(|(_, it)| *it > 0).map(|(label, it)| format!("{label} {it}"));
    let matches = lists.chain(bounds).collect::<Vec<_>>().join(", ");
    let shares = rule.channels.iter().map(|it| {
        let why = it.why.as_ref().map(|why| format!(", {why}")).unwrap_or_default();
        format!("{} ({:.0}%{why})", it.number, 100.0 * it.share)
    });
    vec![
        rule.index.map_or("default_route".to_owned(), |at| format!("routes[{at}]")),
        if matches.is_empty() { "everything".to_owned() } else { matches },
        if rule.channels.is_empty() {
            "none: NO_ROUTE".to_owned()
        } else {
            shares.collect::<Vec<_>>().join(", ")
        },
    ]
}

fn channel(channel: &ChannelOverview) -> Vec<String> {
    let sites: Vec<_> = channel.down_at.iter().map(ToString::to_string).collect();
    let state = match (&channel.drained, channel.health) {
        (Some(drain), _) if drain.until_ms.is_some() => "in maintenance".to_owned(),
        (Some(drain), _) => format!("drained by {}", drain.operator),
        (None, ChannelHealth::Up) => "up".to_owned(),
        (None, ChannelHealth::PartlyDown) => format!("down at site {}", sites.join(", ")),
        (None, ChannelHealth::Down) => "down".to_owned(),
    };
    vec![
        channel.number.to_string(),
        channel.name.clone(),
        state,
        channel.recent.finished.to_string(),
        channel.recent.approved.to_string(),
        format!("{:.1}", 100.0 * channel.share),
    ]
}
