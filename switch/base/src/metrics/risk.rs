//! What the risk rules have found.

use super::page::exported;
use super::{Counter, Gauge};
use crate::risk::{Finding, Mode, Rule};
use std::sync::{Mutex, PoisonError};

exported! {
    /// The metrics of the risk rules. All are zero at a site that keeps no books.
    pub struct RiskMetrics {
        /// Merchants that a risk rule has frozen.
        pub frozen: Gauge => "risk_frozen_merchants",
        /// Devices evicted early from risk tracking because its table was full.
        pub devices_evicted: Counter => "risk_devices_evicted",
        /// By rule and mode.
        findings: [[Counter; Mode::ALL.len()]; Rule::ALL.len()],
        /// By rule: the last finding that raised the alarm.
        alarmed_last: [SharedText; Rule::ALL.len()],
        /// The newest of the frozen merchants, with its note.
        pub frozen_last: SharedText,
        /// The digest of the rules in use.
        pub digest: SharedText,
    }
}

impl RiskMetrics {
    /// Counts a finding.
    pub fn count(&self, finding: &Finding) {
        let rule = finding.figures.rule() as usize;
        if finding.mode >= Mode::Alarm {
            self.alarmed_last[rule].set(finding.headline());
        }
        self.findings[rule][finding.mode as usize].add(1);
    }

    /// A rule's findings in one mode.
    pub fn findings(&self, rule: Rule, mode: Mode) -> u64 {
        self.findings[rule as usize][mode as usize].value()
    }

    /// By rule: the findings that raised the alarm.
    pub fn alarmed(&self) -> [u64; Rule::ALL.len()] {
        Rule::ALL.map(|rule| self.findings(rule, Mode::Alarm) + self.findings(rule, Mode::Freeze))
    }

    /// The [headline](Finding::headline) of the rule's last finding that raised the alarm.
    pub fn alarmed_last(&self, rule: Rule) -> String {
        self.alarmed_last[rule as usize].value()
    }
}

/// A text that one thread sets for others.
#[derive(Default)]
pub struct SharedText(Mutex<String>);

impl SharedText {
    /// Replaces the text.
    pub fn set(&self, text: String) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = text;
    }

    /// The text.
    pub fn value(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::risk::{CurrencyCode, Figures, Mch, Outcome};

    #[test]
    fn an_alarm_does_not_reveal_a_merchants_takings() {
        let (metrics, mch_id) = (RiskMetrics::default(), Mch::try_from("M1".to_owned()).unwrap());
        let currency = CurrencyCode::try_from("CNY".to_owned()).unwrap();
        let (today, mean, percent) = (105_000, 50_000, 210);
        for figures in [
            Figures::Sum { currency, today, mean, percent },
            Figures::Count { currency, today, mean, percent },
        ] {
            let (mode, outcome) = (Mode::Alarm, Outcome::Alarmed);
            metrics.count(&Finding { at_ms: 1, mch_id, mode, figures, outcome });
            assert_eq!(metrics.alarmed_last(Rule::Takings), "M1, 210% of its daily average");
        }
    }
}
