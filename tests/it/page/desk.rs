//! A fixture of three sites with their console in a browser, and the steps that tests share.

use std::path::PathBuf;

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::cluster::Cluster;
use tests::gateway::now_ms;
use tests::{Process, Wallet, browser, wait_until};

use crate::browser::{Browser, Tab};
use crate::cluster::wait_for_balanced_leaders;
use crate::http::Caller;

/// Markup that the console must show as plain text. A note has at most 32 characters.
pub(super) const MARKUP: &str = "<img src=x><b id=taken>店</b>";
/// An order ID of the maximum length, at which no line can break.
pub(super) const ORDER: &str = "WWWWWWWWWWWWWWWWWWWWWWWWWWWWWWW1";
pub(super) const REFUND: &str = "back-1";
pub(super) const IN_DOUBT: &str = "in-doubt-1";

pub(super) struct Desk {
    pub(super) page: Browser,
    pub(super) cluster: Cluster,
    channel: Process,
    pub(super) caller: Caller,
    downloads: TempDir,
    _api_server: Process,
    wallet: Wallet,
}

pub(super) fn story_of(order: &str) -> String {
    format!("payment?mch=M000001&out_trade_no={order}")
}

impl Desk {
    /// Three sites with one payment, and a browser without a session.
    pub(super) fn with_a_refunded_payment() -> Self {
        let program = browser();
        let mut cluster = Cluster::init(3, 40);
        cluster
            .deployment
            .set("admin.checkout_url", "http://127.0.0.1:1")
            .set("engine.event_retry_ms", 3_600_000)
            .set("channels[0].authorise_max_h", 168);
        cluster.deployment.settings("http.toml").set("http.webhook_networks", ["127.0.0.1"]);
        let plan = cluster.deployment.file("channel.plan");
        std::fs::write(&plan, "").unwrap();
        let channel = cluster.deployment.channel(&["--plan", plan.to_str().unwrap()]);
        let wallet = cluster.deployment.wallet_for_codes();
        cluster.start();
        wait_for_balanced_leaders(&cluster, 1);
        let (_api_server, caller) =
            (cluster.deployment.api_server(), Caller::new(&cluster.deployment));
        let downloads = tempfile::tempdir().unwrap();
        let url = format!("http://{}/", cluster.deployment.address("admin", "listen"));
        let page = Browser::open(program, downloads.path(), &url.replace("127.0.0.1", "localhost"));
        let desk = Self { page, cluster, channel, caller, downloads, _api_server, wallet };
        desk.pay(ORDER, "PAID");
        let refund = json!({ "amount": 250, "currency": "CNY", "reason": MARKUP });
        desk.put(&format!("{ORDER}/refunds/{REFUND}"), &refund, "SUCCESS");
        desk
    }

    /// Gives a merchant the wallet that its collection codes need.
    pub(super) fn assign_wallet(&self, merchant: &str) {
        self.cluster.admin(1, &["account", merchant, "alipay", &self.wallet.account(0)]);
    }

    fn pay(&self, id: &str, state: &str) {
        let order = json!({
            "amount": 123_450, "currency": "CNY", "method": "WALLET", "scene": "APP",
            "payer_token": "tok_1", "time_expire": now_ms() + 3_600_000,
            "tags": { "store": MARKUP, "till": "=1+1;=2", "subject": "W".repeat(128) },
        });
        self.put(id, &order, state);
    }

    pub(super) fn put(&self, path: &str, body: &Value, state: &str) {
        let body = body.to_string();
        wait_until(state, || self.caller.send("PUT", path, &body).json()["state"] == state);
    }

    /// The channel reports a wrong amount and then stays silent, because its response to a query
    /// would make the payment final.
    pub(super) fn leave_a_payment_in_doubt(&self) {
        let plan =
            |faults| self.channel.replan(&self.cluster.deployment.file("channel.plan"), faults);
        plan("--wrong-amount=100%\n");
        self.pay(IN_DOUBT, "MANUAL");
        plan("--drop-request=100%\n");
    }

    pub(super) fn login_link(&self, who: &str) -> String {
        self.cluster.deployment.login_link(who)
    }

    /// Opens a tab with a session of its own.
    pub(super) fn log_in(&mut self, who: &str) -> Tab {
        let link = self.login_link(who);
        self.page.log_in(&link)
    }

    #[track_caller]
    pub(super) fn confirm(&mut self, button: &str, outcome: &str) {
        self.page.confirm(button, outcome);
    }

    pub(super) fn visit(&mut self, view: &str) {
        self.page.visit(view);
    }

    /// Makes a choice about the payment in doubt.
    pub(super) fn decide(&mut self, button: &str, choice: &str, note: &str, outcome: &str) {
        self.visit("decide");
        self.page.click(button);
        assert_eq!(self.page.value("document.querySelectorAll('dialog :checked').length"), 0);
        self.page.click(choice);
        self.page.fill("note", note);
        self.page.click("Review");
        self.page.shows("dialog", "What will happen");
        self.page.click("Send my decision");
        self.page.shows("dialog", outcome);
        self.page.click("Close");
    }

    /// Waits until the page has polled twice, and so has been drawn again.
    pub(super) fn outlast_polling(&mut self) {
        self.page.value("performance.clearResourceTimings()");
        let urls = "performance.getEntriesByType('resource').map(it => it.name)";
        self.page.until(&format!("{urls}.filter(it => it.includes('/v1/live')).length >= 2"));
    }

    /// The content of the download whose name begins with `name`.
    pub(super) fn saved(&self, name: &str) -> String {
        let find = || -> Option<PathBuf> {
            let files = std::fs::read_dir(self.downloads.path()).unwrap().flatten();
            let is_it = |file: &str| file.starts_with(name) && !file.ends_with(".crdownload");
            let mut whole = files.filter(|file| file.metadata().is_ok_and(|it| it.len() > 0));
            whole.find(|file| is_it(&file.file_name().to_string_lossy())).map(|file| file.path())
        };
        wait_until(name, || find().is_some());
        std::fs::read_to_string(find().unwrap()).unwrap()
    }

    /// Removes an expected rejection from the browser's list of errors.
    pub(super) fn expect_rejection(&mut self, path: &str, status: u16) {
        let (path, status) = (format!("{path}\""), format!("status of {status}"));
        let is_it = |error: &String| error.contains(&path) && error.contains(&status);
        wait_until("the browser notes the rejection", || {
            self.page.value("0");
            self.page.errors.iter().any(is_it)
        });
        self.page.errors.retain(|error| !is_it(error));
    }

    pub(super) fn has_no_markup(&mut self) {
        assert_eq!(self.page.value("document.querySelectorAll('img, #taken').length"), 0);
    }

    pub(super) fn fits_and_names_its_controls(&mut self, view: &str) {
        let boxes = "[...document.querySelectorAll('html, dialog, .card')]";
        let wide = format!("{boxes}.filter(it => it.scrollWidth > it.clientWidth)");
        let wide = self.page.value(&format!("{wide}.map(it => it.ariaLabel ?? it.tagName)"));
        assert_eq!((self.page.value("innerWidth"), wide), (json!(390), json!([])), "{view}");
        let controls = self.page.controls();
        assert!(controls.len() >= 5, "{view}: {controls:?}");
        assert!(controls.iter().all(|(_, name)| !name.is_empty()), "{view}: {controls:?}");
    }

    /// Presses Tab once around the page. Returns what looks like a control, and got no focus.
    pub(super) fn missed_by_tab(&mut self) -> Value {
        let count = self.page.value(
            "window.missed = new Set([...document.body.querySelectorAll('*')].filter(it =>
                it.checkVisibility() && (it.matches('input, select')
                || getComputedStyle(it).cursor == 'pointer' && !it.parentElement.closest('a, button'))));
            addEventListener('focusin', event => missed.delete(event.target));
            document.activeElement.blur();
            missed.size",
        );
        let left = "[...missed].filter(it => it.isConnected).map(it => it.outerHTML)";
        // A date has a stop for each of its parts.
        for _ in 0..2 * count.as_u64().unwrap() {
            self.page.press("Tab");
            if self.page.value(left) == json!([]) {
                break;
            }
        }
        self.page.value(left)
    }
}
