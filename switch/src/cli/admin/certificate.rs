//! A table of the certificates that a site presents: when they expire, and which are rejected.

use super::show::table;
use crate::admin::api::CertificateStatus;
use crate::tls::{Audience, date};
use rustls::pki_types::UnixTime;
use std::fmt::Write;

const DAY_S: i64 = 86_400;

/// Returns the table, or "" if there are no certificates.
pub(super) fn certificates(list: &[CertificateStatus]) -> String {
    if list.is_empty() {
        return String::new();
    }
    let now = UnixTime::now().as_secs() as i64;
    let head = ["used for", "expires", "days left", "CA expires", "days left", "certificate"];
    let rows: Vec<_> = list
        .iter()
        .map(|cert| {
            let [(expires, days), (ca, ca_days)] =
                [cert.ends_at_ms, cert.ca_ends_at_ms].map(|at_ms| expiry(at_ms, now));
            let (audience, file) = (Audience::describe(&cert.shown_to), cert.file.clone());
            vec![audience, expires, days, ca, ca_days, file]
        })
        .collect();
    let mut text = format!("\n{}", table(&head, &rows));
    for cert in list.iter().filter(|cert| !cert.rejected.is_empty()) {
        let audience = Audience::describe(&cert.shown_to);
        // Writing to a String cannot fail.
        let _ = writeln!(text, "\n{} cannot be used for {audience}: {}", cert.file, cert.rejected);
    }
    text
}

/// The expiry date, and the number of days left.
fn expiry(at_ms: Option<i64>, now: i64) -> (String, String) {
    let Some(at_ms) = at_ms else { return ("-".into(), "-".into()) };
    let at = at_ms / 1_000;
    (date(at), (at - now).div_euclid(DAY_S).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiries_and_rejections_are_shown() {
        assert_eq!(certificates(&[]), "");
        let now = UnixTime::now().as_secs() as i64;
        let cert = |days: i64, rejected: &str| CertificateStatus {
            shown_to: "gateways".to_owned(),
            file: "site-1.pem".to_owned(),
            ends_at_ms: Some((now + days * DAY_S + 60) * 1_000),
            ca_ends_at_ms: None,
            rejected: rejected.to_owned(),
        };
        let text = certificates(&[cert(12, ""), cert(-1, "it ended")]);
        let cells =
            |line: usize| text.lines().nth(line).unwrap().split_whitespace().collect::<Vec<_>>();
        assert!(cells(2)[6] == "12", "{text}");
        assert!(cells(3)[6] == "-1", "{text}");
        assert!(text.ends_with("\nsite-1.pem cannot be used for gateways: it ended\n"), "{text}");
    }
}
