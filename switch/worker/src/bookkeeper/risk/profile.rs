//! The risk rules' state for one merchant, in at most 2 kB. *Takings* are the sum and count of paid
//! payments. A *finding* is a triggered rule, and a *freeze* an automatic suspension.

use serde::{Deserialize, Serialize};

use super::rules::{Addresses, NETWORKS_MAX, Night};
use super::takings::Days;
use super::{CurrencyCode, Figures, Means, Payment, Rule};

const CURRENCIES_MAX: usize = 4;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Profile {
    /// The daily takings in each currency, most recently used first.
    takings: Box<[Days]>,
    /// The day of each rule's last finding.
    found: [u16; Rule::Cards as usize],
    /// The day of the rule `cards`' last finding. `found` cannot grow without breaking saved
    /// states.
    #[serde(default)]
    found_cards: u16,
    /// The end of the grace period without freezes after a resumption, Unix milliseconds.
    pub(super) released_until_ms: u64,
    /// The current time window's counts. They are not saved, because they include payers' networks,
    /// and the books, which get copied elsewhere, hold no payer data.
    #[serde(skip)]
    window: Window,
}

#[derive(Default)]
struct Window {
    index: u32,
    small_count: u32,
    networks: Vec<u16>,
}

impl Profile {
    /// Adds a payment to the days of its currency, and returns them.
    pub(super) fn add_takings(&mut self, payment: &Payment) -> &Days {
        let currency = CurrencyCode(payment.currency);
        match self.takings.iter().position(|days| days.currency == currency) {
            Some(at) => self.takings[..=at].rotate_right(1),
            None => {
                let kept = std::mem::take(&mut self.takings).into_iter().take(CURRENCIES_MAX - 1);
                self.takings = std::iter::once(Days::new(currency)).chain(kept).collect();
            }
        }
        self.takings[0].add(payment.day(), payment.amount);
        &self.takings[0]
    }

    /// Drops the takings, because the rule `takings` is off and a payment of `day` goes uncounted.
    /// That day is stored in the rule's entry of `found`, which is unused without takings.
    pub(super) fn forget_takings(&mut self, day: u16) {
        (self.takings, self.found[Rule::Takings as usize]) = (Box::default(), day);
    }

    /// Whether this day has had a payment that was not counted.
    pub(super) fn lacks_takings_of(&self, day: u16) -> bool {
        self.takings.is_empty() && self.found[Rule::Takings as usize] == day
    }

    pub(super) fn means(&self, day: u16) -> Vec<Means> {
        let mut all: Vec<_> = self.takings.iter().map(|days| days.means(day)).collect();
        all.sort_by_key(|means| means.currency);
        all
    }

    pub(super) fn add_at_night(&mut self, payment: &Payment, rule: &Night) -> Option<Figures> {
        let small = *rule.small.get(&CurrencyCode(payment.currency))?;
        if payment.amount > small || !payment.is_within(rule.hours) {
            return None;
        }
        let window = self.window_of(payment);
        window.small_count = window.small_count.saturating_add(1);
        (window.small_count >= rule.count)
            .then_some(Figures::Night { payments: window.small_count })
    }

    pub(super) fn add_network(&mut self, payment: &Payment, rule: &Addresses) -> Option<Figures> {
        let network = payment.source.network?;
        let seen = &mut self.window_of(payment).networks;
        if seen.len() < NETWORKS_MAX && !seen.contains(&network) {
            seen.push(network);
        }
        let networks = seen.len() as u32;
        (networks >= rule.networks).then_some(Figures::Addresses { networks })
    }

    /// Records a finding, or returns `false` if the rule's last one was on `day` or the day after.
    /// So a clock that steps back over midnight causes no second finding, while a timestamp from
    /// the far future does not silence the rule.
    pub(super) fn note_finding(&mut self, rule: Rule, day: u16) -> bool {
        let last = match rule {
            Rule::Cards => &mut self.found_cards,
            _ => &mut self.found[rule as usize],
        };
        let is_new = !matches!(last.checked_sub(day), Some(0 | 1));
        if is_new {
            *last = day;
        }
        is_new
    }

    /// Returns the payment's window. An earlier window resets the counts too, or a clock that steps
    /// back an hour would count that whole hour in one window.
    fn window_of(&mut self, payment: &Payment) -> &mut Window {
        if self.window.index != payment.window() {
            self.window = Window { index: payment.window(), ..Window::default() };
        }
        &mut self.window
    }
}
