//! Compares the settings that must agree with those of the other sites.

use crate::api::{SiteState, Status};
use crate::shared::Context;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
const SITE_TIMEOUT: Duration = Duration::from_secs(3);

type Digest = fn(&Status) -> Option<&String>;

/// The settings to compare. A setting's index is its bit in a set of differences.
const SETTINGS: [(&str, Digest); 5] = [
    ("routes", |it| Some(&it.routes.digest)),
    ("tokens", |it| it.tokens_digest.as_ref()),
    ("admin.console_urls or passkey_domain", |it| Some(&it.passkeys_digest)),
    ("keys.kek", |it| Some(&it.kek_check)),
    ("charges_per_second", |it| Some(&it.routes.rates)),
];

/// Updates each peer's gauge, forever.
pub(crate) async fn watch(site: Arc<Context>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let own = site.control.status();
        for other in &own.sites {
            let Some(peer) = site.control.metrics().peer(other.site as u8) else { continue };
            let both_serve = takes_requests(&own, own.site) && takes_requests(&own, other.site);
            if other.site == own.site || !both_serve {
                peer.differing_settings.set(0);
                continue;
            }
            // A timeout keeps the last result, or it would restart the alarm's five minutes.
            if let Ok(theirs) = site.neighbours.get(other.site, "/status", SITE_TIMEOUT).await {
                peer.differing_settings.set(differences(&own, &theirs));
                site.staff.expiries.merge(&theirs.certificates);
            }
        }
    }
}

fn takes_requests(status: &Status, site: u16) -> bool {
    let state = status.sites.iter().find(|it| it.site == site).map(|it| it.state);
    matches!(state, Some(SiteState::Serves | SiteState::Drained))
}

/// A setting that either site does not report is not compared.
fn differences(own: &Status, theirs: &Status) -> u64 {
    let differs = |of: Digest| of(own).zip(of(theirs)).is_some_and(|(a, b)| a != b);
    SETTINGS.iter().enumerate().map(|(bit, (_, of))| u64::from(differs(*of)) << bit).sum()
}

/// The names of the settings in a set of differences.
pub(super) fn names(differences: u64) -> String {
    let set = SETTINGS.iter().enumerate().filter(|(bit, _)| differences >> bit & 1 == 1);
    Vec::from_iter(set.map(|(_, (name, _))| *name)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_both_sites_report_can_differ() {
        let status = |tokens: Option<&str>, kek: &str| Status {
            tokens_digest: tokens.map(str::to_owned),
            kek_check: kek.to_owned(),
            ..Status::default()
        };
        let own = status(Some("a"), "k");
        assert_eq!(differences(&own, &status(None, "k")), 0);
        assert_eq!(names(differences(&own, &status(Some("b"), "l"))), "tokens, keys.kek");
        let mut limited = own.clone();
        limited.routes.rates = "2=30".to_owned();
        assert_eq!(names(differences(&limited, &own)), "charges_per_second");
    }
}
