//! The expiry of a recorded payment link does not depend on the next leader's clock.

use super::{SHOP, World};
use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::wait_until;

#[test]
fn an_expiry_is_in_the_log_before_it_is_reported() {
    let world = World::new();
    world.link("a", json!({ "time_expire": now_ms() + 3_000 }));
    wait_until("the expiry", || world.state("a")["state"] == "CANCELLED");
    let next_try = world.api("GET", &format!("payments/{SHOP}/a*1"), &Value::Null);
    assert_eq!(next_try["state"], "CLOSED", "{next_try}");
    assert_eq!(world.state("a")["reason"], "EXPIRED");
}
