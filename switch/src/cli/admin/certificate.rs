//! A table of the certificates that a site presents: when they expire, and which are refused.

use super::show::table;
use crate::admin::api::CertificateStatus;
use crate::tls::{Audience, date};
use rustls::pki_types::UnixTime;
use std::fmt::Write;

const DAY_S: i64 = 86_400;

/// Empty if the site's version does not report its certificates.
pub(super) fn certificates(list: &[CertificateStatus]) -> String {
    if list.is_empty() {
        return String::new();
    }
    let now = UnixTime::now().as_secs() as i64;
    let head = ["used for", "expires", "days left", "CA expires", "days left", "certificate"];
    let rows: Vec<_> = list
        .iter()
        .map(|of| {
            let [(ends, days), (authority, authority_days)] =
                [of.ends_at_ms, of.authority_ends_at_ms].map(|at_ms| end(at_ms, now));
            let (audience, file) = (Audience::describe(&of.shown_to), of.file.clone());
            vec![audience, ends, days, authority, authority_days, file]
        })
        .collect();
    let mut text = format!("\n{}", table(&head, &rows));
    for of in list.iter().filter(|of| !of.refused.is_empty()) {
        let audience = Audience::describe(&of.shown_to);
        // Writing to a String cannot fail.
        let _ = writeln!(text, "\n{} cannot be used for {audience}: {}", of.file, of.refused);
    }
    text
}

/// The expiry date, and the number of days left.
fn end(at_ms: Option<i64>, now: i64) -> (String, String) {
    let Some(at_ms) = at_ms else { return ("-".into(), "-".into()) };
    let at = at_ms / 1_000;
    (date(at), (at - now).div_euclid(DAY_S).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_and_refusals_are_told() {
        assert_eq!(certificates(&[]), "");
        let now = UnixTime::now().as_secs() as i64;
        let of = |days: i64, refused: &str| CertificateStatus {
            shown_to: "gateways".to_owned(),
            file: "site-1.pem".to_owned(),
            ends_at_ms: Some((now + days * DAY_S + 60) * 1_000),
            authority_ends_at_ms: None,
            refused: refused.to_owned(),
        };
        let text = certificates(&[of(12, ""), of(-1, "it ended")]);
        let cells =
            |line: usize| text.lines().nth(line).unwrap().split_whitespace().collect::<Vec<_>>();
        assert!(cells(2)[6] == "12", "{text}");
        assert!(cells(3)[6] == "-1", "{text}");
        assert!(text.ends_with("\nsite-1.pem cannot be used for gateways: it ended\n"), "{text}");
    }
}
