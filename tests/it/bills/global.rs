//! WeChat Pay's global accounts, in one keys file and one account set with mainland accounts.
//!
//! M000001 is a global merchant, M000002 is on the mainland, and M000003 is the sub-merchant of an
//! institution whose keys are stored in the cluster.

use super::*;

const KEYS: &str = "channels/wechat-global.toml";

struct Shops {
    site: Option<Process>,
    wallet: Wallet,
    day: Day,
    deployment: Deployment,
}

impl Shops {
    /// Channel 2 is the mainland's, and channel 3 is global. Only HKD has CSV bills.
    fn new() -> Self {
        let (deployment, day) = (Deployment::init(3), Day::local(now_ms(), BEIJING_MIN).plus(2));
        deployment.share_clock();
        deployment.without_channel();
        let wallet = deployment.wallet(Provider::WeChat, "");
        let keys = deployment.read(KEYS);
        deployment.write(KEYS, keys.rsplit_once("[[accounts]]").unwrap().0);
        for product in ["code", "global-code"] {
            deployment.connect(&wallet, product).set("keys", KEYS).set("payer_plan_ms", [200]);
        }
        deployment.route(["MICROPAY"], [2, 3]);
        deployment.receive_callbacks();
        let bill = deployment.all_sites().push("bills");
        bill.set("name", "hk").set("channels", [3]).set("currencies", ["HKD"]);
        bill.set("from", day.to_string()).set("clearing_days", 0);
        let mut shops = Self { site: None, wallet, day, deployment };
        shops.start_at(12);
        let [mainland, direct, institution, sub] =
            ["0]", "2]", "3]", "3].subs[0]"].map(|it| shops.account(it));
        for line in [
            format!(
                "keys put wechatpay {institution} global=true key=channels/institution_key.pem \
                 certificate=channels/institution_cert.pem api_key=channels/institution_apiv3.key"
            ),
            format!("account M000001 wechatpay {direct} --mcc 5812"),
            format!("account M000002 wechatpay {mainland}"),
            format!("account M000003 wechatpay {institution}/{sub} --mcc 5812"),
        ] {
            shops.expect(&format!("admin {line}"), 0, &[]);
        }
        shops
    }

    fn account(&self, rest: &str) -> String {
        self.wallet.simulator().text(&format!("accounts[{rest}.mchid"))
    }

    /// Starts the site this many hours after the day's beginning.
    fn start_at(&mut self, hour: u64) {
        let time_ms = self.day.local_start_ms(BEIJING_MIN) + hour * HOUR_MS;
        self.site = None;
        self.deployment.set_time(time_ms);
        self.site = Some(self.deployment.serve_providers());
        self.deployment.wait_booked(1, time_ms);
    }

    /// Takes 12.50, and returns the provider's transaction ID.
    fn sell(&self, merchant: u64, currency: &str) -> String {
        let (caller, path) =
            (Caller::new(&self.deployment), format!("M00000{merchant}/{currency}"));
        let code = Provider::WeChat.barcode(self.wallet.ledger().lines().count() as u64);
        let time_expire = self.deployment.now_ms() + 10 * MINUTE_MS;
        let fields = json!({ "currency": currency, "time_expire": time_expire });
        caller.pay(&path, with(barcode(&code), fields));
        caller.ends(&path, "PAID")["channel_ref"].as_str().unwrap().to_owned()
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let output = self.deployment.run_confirmed(line);
        let printed = text(&output);
        assert_eq!(output.status.code(), Some(code), "{line}: {printed}");
        assert!(parts.iter().all(|it| printed.contains(it)), "{line}: {printed}");
        printed
    }
}

#[test]
fn global_accounts_need_only_their_csv_bills() {
    let mut shops = Shops::new();
    let references = [shops.sell(1, "HKD"), shops.sell(3, "HKD")];
    shops.sell(1, "CNY");
    shops.sell(2, "CNY");
    shops.start_at(50);
    let (day, global) = (shops.day, ["2]", "3]"].map(|it| shops.account(it)));
    let period = format!("statement --from {day} --to {day}");
    let mainland_gap = format!("wechatpay {} is missing", shops.account("0]"));
    shops.expect(&format!("{period} --mch M000002"), 3, &[&mainland_gap]);
    for mch in ["M000001", "M000003"] {
        let shown = shops.expect(&format!("{period} --mch {mch}"), 3, &["csv hkHKD is missing"]);
        assert!(!shown.contains("wechatpay"), "{shown}");
    }
    for account in &global {
        let line = format!("reconcile --service wechatpay --account {account}");
        shops.expect(&line, 2, &["is a global account"]);
    }

    let rows = references.map(|it| format!("charge,{it},1250,HKD,8,{day}\n")).concat();
    shops.deployment.write("bill.csv", &format!("kind,reference,amount,currency,fee,time\n{rows}"));
    let upload = format!("reconcile --service csv --account hkHKD --day {day} --bill bill.csv");
    shops.expect(&upload, 0, &["books  2 payments of 25.00 HKD"]);
    // Only accounts that this run reconciles can become overdue.
    let shown = shops.expect("reconcile", 0, &["books  1 payment of 12.50 CNY"]);
    assert!(global.iter().all(|it| !shown.contains(it)), "{shown}");

    shops.expect(&format!("{period} --mch M000001"), 0, &["in HKD"]);
    let month: Value = shops.expect(&format!("{period} --json"), 0, &[]).parse().unwrap();
    let (abroad, unbilled) = (&month["other_currencies"][0], &month["unbilled"]);
    assert_eq!([&month["total"]["paid"], &abroad["total"]["paid"]], [1_250, 2_500], "{month}");
    assert_eq!([&month["currency"], &abroad["currency"]], ["CNY", "HKD"]);
    assert_eq!(unbilled.as_array().unwrap().len(), 1, "{month}");
    assert_eq!([&unbilled[0]["mch"], &unbilled[0]["currency"]], ["M000001", "CNY"]);
}

#[test]
fn a_restore_finishes_the_mainland_by_its_bills_and_names_the_global_accounts() {
    let mut shops = Shops::new();
    shops.expect("backup backups", 0, &[]);
    shops.sell(1, "HKD");
    shops.sell(2, "CNY");
    shops.site = None;
    shops.deployment.restore_in_place();
    shops.start_at(13);
    shops.expect("admin restore resume", 0, &[]);
    let mut global = ["2]", "3]"].map(|it| shops.account(it));
    global.sort();
    let needed = format!("channel 3 still needs its list for accounts {}:", global.join(", "));
    let bills = "admin restore bills --offer-minutes 0";
    wait_until("the keys prove the accounts' kinds", || {
        text(&shops.deployment.run(bills)).contains(&needed)
    });
    shops.expect(bills, 3, &[&needed]);
    shops.start_at(72);
    wait_until("the bills finish the mainland", || {
        let shown = text(&shops.deployment.run(bills));
        shown.contains("finished: WeChat Pay") && shown.contains(&needed)
    });
    assert!(text(&shops.deployment.run("admin status")).contains("restore import 3 FILE"));

    let import = |provider: &str, code, part| {
        let period = format!("period,{provider},,,2020-01-01T00:00Z,2060-01-01T00:00Z");
        shops.deployment.write("l.csv", &format!("kind,id,amount,currency,from,to\n{period}\n"));
        shops.expect("admin restore import 3 l.csv", code, &[part]);
    };
    import("wechatpay", 1, "this channel needs `channel 3`");
    shops.expect("admin restore finish 3", 1, &[]);
    import("channel 3", 0, "");
    shops.expect("admin restore finish 3 --offer-minutes 60", 0, &[]);
}
