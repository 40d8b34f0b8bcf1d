//! An offer that is unpaid in the backup is then paid, and refunded in the wallet's own portal. The
//! restore loses both.

use super::*;

impl World {
    /// An offer that nobody pays by itself, and that expires before the restored site starts.
    fn open_offer(&self, order: &str) -> String {
        self.wallets.iter().for_each(|it| it.replan("--payers=1s\n--payers-never=100%\n"));
        let body = json!({
            "amount": 1_000, "currency": "CNY", "method": "QR_CODE", "scene": "WEB",
            "time_expire": self.noon_ms + 10 * MINUTE_MS,
        });
        let prefer = [("Prefer", "wait-for-offer=30")];
        wait_for("an offer", || {
            let payment = self.caller.send_with("PUT", order, &prefer, &body.to_string()).json();
            payment["offer"]["data"].as_str().map(str::to_owned)
        })
    }
}

#[test]
fn an_order_that_its_seller_refunded_unseen_ends_alike_at_both_wallets() {
    for provider in [WECHAT, ALIPAY] {
        let mut world = World::new(&[provider]);
        let open = world.open_offer("open");
        done(&world.run("backup backups"));
        for (order, offer) in [("open", open), ("late", world.open_offer("late"))] {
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
