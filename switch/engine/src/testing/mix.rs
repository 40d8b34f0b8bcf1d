//! Swarm testing: each seed disables about half of the named events, and weights the rest.
//!
//! With fixed rates, rare events seldom meet, and common ones keep clearing the state that a defect
//! needs.

use super::random::Random;

/// The weight at which something happens at its usual rate.
const USUAL: u64 = 50;

/// A weight for every name. Adding a name does not change the weights of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mix(Option<u64>);

impl Mix {
    /// Everything happens at its usual rate.
    pub const EVEN: Self = Self(None);

    pub fn from_seed(seed: u64) -> Self {
        Self(Some(Random::new(!seed).next()))
    }

    /// Returns 0 for about half of the names, and 1 to 100 for the rest.
    pub fn weight(self, name: &str) -> u64 {
        let Some(key) = self.0 else { return USUAL };
        let fnv = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        Random::new(name.bytes().fold(key, fnv)).below(200).saturating_sub(99)
    }

    /// Picks by weight. Returns `None` if every choice is disabled.
    pub fn pick<T: Copy>(self, random: &mut Random, choices: &[(&str, T)]) -> Option<T> {
        let drawn = random.below(choices.iter().map(|(name, _)| self.weight(name)).sum());
        let mut sum = 0;
        choices.iter().find_map(|&(name, choice)| {
            sum += self.weight(name);
            (drawn < sum).then_some(choice)
        })
    }

    /// Whether something happens now. Its rate is between zero and twice the usual one.
    pub fn happens(self, random: &mut Random, name: &str, usual_percent: u64) -> bool {
        random.below(100 * USUAL) < usual_percent * self.weight(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_disabled_independently_in_half_of_the_seeds() {
        let mut seeds = [0; 4];
        for mix in (0..4_000).map(Mix::from_seed) {
            let [a, b] = ["a", "b"].map(|name| usize::from(mix.weight(name) > 0));
            seeds[2 * a + b] += 1;
        }
        assert!(seeds.iter().all(|count| (900..1_100).contains(count)), "{seeds:?}");
    }

    #[test]
    fn what_is_disabled_never_happens() {
        let random = &mut Random::new(0);
        for mix in (0..1_000).map(Mix::from_seed) {
            match mix.pick(random, &[("a", "a"), ("b", "b")]) {
                Some(name) => assert!((1..=100).contains(&mix.weight(name))),
                None => assert_eq!(mix.weight("a") + mix.weight("b"), 0),
            }
            assert!(mix.weight("a") > 0 || !mix.happens(random, "a", 100));
        }
    }
}
