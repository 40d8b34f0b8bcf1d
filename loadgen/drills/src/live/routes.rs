//! Decides whether a site's routes keep test merchants and real merchants apart.

use serde::Deserialize;

/// The part of `GET /v1/routes` that matters here.
#[derive(Default, Deserialize)]
pub(super) struct Routes {
    pub(super) digest: String,
    /// The first that matches applies. The last is the default route.
    rules: Vec<Rule>,
}

#[derive(Deserialize)]
struct Rule {
    index: Option<usize>,
    methods: Vec<String>,
    scenes: Vec<String>,
    currencies: Vec<String>,
    amount_min: i64,
    amount_max: i64,
    merchants: Vec<String>,
    channels: Vec<Channel>,
}

#[derive(Deserialize)]
struct Channel {
    #[serde(rename = "number")]
    id: u16,
}

impl Rule {
    fn name(&self) -> String {
        self.index.map_or_else(|| "default_route".to_owned(), |index| format!("routes[{index}]"))
    }

    fn takes_every_payment(&self) -> bool {
        let conditions = [&self.methods, &self.scenes, &self.currencies];
        conditions.iter().all(|it| it.is_empty()) && self.amount_min <= 1 && self.amount_max == 0
    }
}

impl Routes {
    /// Checks that `merchants` reach only the `simulated` channels, and nobody else reaches those.
    /// Weights, drains and health are ignored, because one failure puts a standby into use.
    pub(super) fn check_isolation(
        &self,
        merchants: &[String],
        simulated: &[u16],
    ) -> Result<(), String> {
        let mut unmatched: Vec<&String> = merchants.iter().collect();
        for rule in &self.rules {
            let applies = |id: &&String| rule.merchants.is_empty() || rule.merchants.contains(*id);
            let find = |is_simulated: bool| {
                let mut ids = rule.channels.iter().map(|it| it.id);
                ids.find(|channel_id| simulated.contains(channel_id) == is_simulated)
            };
            if let (Some(id), Some(real)) = (unmatched.iter().copied().find(applies), find(false)) {
                return Err(format!(
                    "{} can send test merchant {id} to channel {real}, which is not the simulator",
                    rule.name()
                ));
            }
            let other = match rule.merchants.iter().find(|id| !merchants.contains(id)) {
                Some(id) => Some(format!("merchant {id}, which is not in --merchants,")),
                None => rule.merchants.is_empty().then(|| "any merchant".to_owned()),
            };
            if let (Some(other), Some(channel)) = (other, find(true)) {
                let name = rule.name();
                return Err(format!("{name} can send {other} to the simulator, channel {channel}"));
            }
            if rule.takes_every_payment() {
                unmatched.retain(|id| !applies(id));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// Checks rules for the test merchants T1 and T2, whose simulator is channel 2.
    fn check(rules: &[(Value, &[u16])], default_route: &[u16]) -> Result<(), String> {
        let last = (json!({"index": null}), default_route);
        let rules = rules.iter().chain([&last]).enumerate().map(|(index, (fields, channels))| {
            let channels = Vec::from_iter(channels.iter().map(|it| json!({"number": it})));
            let mut rule = json!({"index": index, "methods": [], "scenes": [], "currencies": [],
                "amount_min": 0, "amount_max": 0, "merchants": [], "channels": channels});
            rule.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
            serde_json::from_value(rule).unwrap()
        });
        let routes = Routes { rules: rules.collect(), ..Routes::default() };
        routes.check_isolation(&["T1".to_owned(), "T2".to_owned()], &[2])
    }

    fn own() -> Value {
        json!({"merchants": ["T1", "T2"]})
    }

    #[track_caller]
    fn assert_rejected(result: Result<(), String>, cause: &str) {
        assert!(result.as_ref().is_err_and(|error| error.contains(cause)), "{result:?}");
    }

    #[test]
    fn a_first_rule_of_their_own_isolates_test_merchants() {
        let (cards, other) = (json!({"methods": ["CARD"]}), json!({"merchants": ["R"]}));
        assert_eq!(check(&[(other, &[1]), (own(), &[2]), (cards, &[3, 1])], &[1]), Ok(()));
        let each = ["T1", "T2"].map(|id| (json!({"merchants": [id]}), &[2_u16][..]));
        assert_eq!(check(&each, &[1]), Ok(()));
        assert_rejected(check(&each[..1], &[1]), "default_route can send test merchant T2");
    }

    #[test]
    fn no_payment_of_a_test_merchant_may_reach_another_channel() {
        assert_rejected(check(&[(own(), &[2, 1])], &[]), "routes[0] can send test merchant T1");
        for (key, value) in [
            ("methods", json!(["WALLET"])),
            ("scenes", json!(["APP"])),
            ("currencies", json!(["CNY"])),
            ("amount_min", json!(2)),
            ("amount_max", json!(1_000_000)),
        ] {
            let earlier = json!({key: value.clone()});
            assert_rejected(check(&[(earlier, &[1]), (own(), &[2])], &[]), "routes[0] can send");
            let mut narrow = own();
            narrow[key] = value;
            assert_rejected(check(&[(narrow, &[2])], &[1]), "default_route can send test");
        }
    }

    #[test]
    fn no_other_merchant_may_reach_the_simulator() {
        let more = json!({"merchants": ["T1", "T2", "R"]});
        assert_rejected(check(&[(more, &[2])], &[1]), "routes[0] can send merchant R,");
        assert_rejected(check(&[(own(), &[2])], &[1, 2]), "default_route can send any merchant");
        let cards = json!({"methods": ["CARD"]});
        assert_rejected(check(&[(own(), &[2]), (cards, &[1, 2])], &[1]), "routes[1] can send any");
    }
}
