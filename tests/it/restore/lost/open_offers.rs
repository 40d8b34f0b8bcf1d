//! Offers that are unpaid in the backup or at the restore, and are then paid unseen.

use super::*;

impl World {
    /// An offer that nobody pays by itself, and that expires this many minutes after noon.
    fn open_offer(&self, order: &str, minutes: u64) -> String {
        self.wallets.iter().for_each(|it| it.replan("--payers=1s\n--payers-never=100%\n"));
        let body = json!({
            "amount": 1_000, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
            "time_expire": self.noon_ms + minutes * MINUTE_MS,
        });
        let prefer = [("Prefer", "wait-for-offer=30")];
        wait_for("an offer", || {
            let payment = self.caller.send_with("PUT", order, &prefer, &body.to_string()).json();
            payment["offer"]["data"].as_str().map(str::to_owned)
        })
    }
}

#[test]
fn a_channel_is_not_finished_while_a_lost_offer_can_be_paid() {
    let mut world = World::new(&[WECHAT]);
    done(&world.run("backup backups"));
    let offer = world.open_offer("lost", 60);
    world.restore();
    world.admin("restore resume");
    world.deployment.write("lost.csv", "kind,id,amount,currency,from,to\n");
    world.add_period("lost.csv", "wechatpay", "");
    for channel in [2, 3] {
        world.admin(&format!("restore import {channel} lost.csv"));
    }
    world.admin("restore finish 3");
    let early =
        ["", "--offer-minutes 60"].map(|it| world.run(&format!("admin restore finish 2 {it}")));

    world.wallet(WECHAT).replan("--notice-lost=100%");
    world.pay_offer(&offer, WECHAT);
    assert_eq!(world.outcome("GET", "lost", ""), "PAID");
    early.iter().for_each(|it| assert_fails(it, 3, "lost offers at channel 2 can be paid until"));
    world.start_at(90);
    // The list's period ends in the future, but it lacks what was paid since its import.
    let stale = world.run("admin restore finish 2 --offer-minutes 60");
    assert_fails(&stale, 3, "Import a list that reaches");
    world.admin("restore import 2 lost.csv");
    world.admin("restore finish 2 --offer-minutes 60");
}

/// The restore loses the payment, and its refund in the wallet's own portal.
#[test]
fn an_order_that_its_seller_refunded_unseen_ends_alike_at_both_wallets() {
    for provider in [WECHAT, ALIPAY] {
        let mut world = World::new(&[provider]);
        let open = world.open_offer("open", 10);
        done(&world.run("backup backups"));
        for (order, offer) in [("open", open), ("late", world.open_offer("late", 10))] {
            world.wallet(provider).replan("--notice-lost=100%");
            let charge = world.pay_offer(&offer, provider);
            assert_eq!(world.outcome("GET", order, ""), "PAID");
            world.wallet(provider).post(&format!("console/refund/{charge}/1000"));
        }
        world.restore();
        world.admin("restore resume");
        assert_eq!(world.outcome("GET", "open", ""), "MANUAL");
        assert_eq!(world.pay("late", None), "PAID");
        for command in ["decide M000001 open --moved --amount", "returned M000001 open --total"] {
            for second in ["", "--cert certs/admin-2.pem --key certs/admin-2.key"] {
                world.admin(&format!("{command} 1000 --note portal {second}"));
            }
        }
        assert_eq!(world.caller.ends("open", "PAID")["refunded"], 1_000);
    }
}
