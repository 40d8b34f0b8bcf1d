//! A restore loses a payment of a merchant that has two WeChat Pay accounts: one for channel 2, and
//! one in the *account set* `b`, which channel 4 uses.

use super::*;

#[test]
fn a_restore_with_two_accounts_of_one_kind_charges_nothing_twice() {
    let mut world = World::new(&[WECHAT]);
    world.deployment.write("outdated.toml", &world.deployment.read("site-1.toml"));
    let second = world.deployment.connect(world.wallet(WECHAT), "order");
    second.set("name", "second").set("account_set", "b").set("first_query_after_ms", 200);
    second.set("query_plan_ms", [200]).set("payer_plan_ms", [200]).set("refund_plan_ms", [200]);
    world.deployment.all_sites().set("routes[0].channels", [2, 4]).set("routes[0].weights", [1, 1]);
    world.start_at(5);
    let shows = |shares| wait_until(shares, || world.admin("routes").contains(shares));
    shows("2 (100%), 4 (0%, unusable)");
    shows("unusable: the channel lacks");

    let (first, other) =
        (world.wallet(WECHAT).account(0), world.wallet(WECHAT).partner().join("/"));
    let misspelt = text(&world.run(&format!("admin account M000001 wechatpay:c {other}")));
    assert!(misspelt.contains("no channel has the account set wechatpay:c"), "{misspelt}");
    world.admin(&format!("account M000001 wechatpay:b {other}"));
    shows("2 (0%, unusable), 4 (100%)");
    world.admin(&format!("account M000001 wechatpay {first}"));
    shows("2 (50%), 4 (50%)");

    done(&world.run("backup backups"));
    world.admin("channel drain 2");
    assert_eq!(world.pay("lost", None), "PAID");
    assert_eq!(world.refund("lost/refunds/r-1"), "SUCCESS");
    world.site = None;
    let outdated =
        text(&world.run("restore backups --like outdated.toml --dir other --data-dir other-data"));
    assert!(outdated.contains("has second as channel 4, but outdated.toml does not"), "{outdated}");
    world.restore();
    world.admin("restore resume");
    // The first account has never seen the order, and would charge it.
    world.admin("channel drain 4");
    assert_eq!([world.pay("lost", None), world.pay("new", None)], ["PAID"; 2]);
    assert_eq!(world.refund("lost/refunds/r-1"), "SUCCESS");
    assert_eq!(world.ledger_totals(WECHAT), [2_000, 300]);
    let story = world.admin("explain M000001 lost");
    assert!(story.contains(&other), "{story}");
}
