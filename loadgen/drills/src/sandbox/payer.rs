//! The command `pay`: a payer for the links of a test that has no browser.

use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use loadgen_simulators::phone::{Wallet, request};
use loadgen_simulators::test_values::TestValue;
use loadgen_simulators::web::bill::yuan;
use loadgen_simulators::web::post::Post;
use serde_json::Value;
use std::time::{Duration, Instant};

const OFFER_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);

/// Chooses WeChat Pay on a link's desktop page, scans its QR code and pays.
pub(super) async fn pay_link(deployment: &Deployment, url: &str) -> Result<(), Failure> {
    let unpaid = |why: String| Failure::usage(format_args!("The link was not paid: {why}"));
    let origin = deployment.checkout_url(0);
    if !url.starts_with(&format!("{origin}/c/")) {
        return Err(unpaid("it is not a payment link of this sandbox".to_owned()));
    }
    let mut page = Page { post: Post::new(Vec::new(), None)?, origin, url, cookies: Vec::new() };
    let offer = page.offer().await.map_err(unpaid)?;
    let wallet = Wallet::load(&deployment.file("wechatpay.toml"))?;
    let cashier = wallet.open(&offer, Vec::new()).await.map_err(unpaid)?;
    if [TestValue::Declined, TestValue::NeverPaid]
        .map(|it| yuan(it as i64))
        .contains(&cashier.amount)
    {
        return Err(unpaid("its amount is a test value that simulates another outcome".to_owned()));
    }
    wallet.pay(&cashier.number).await.map_err(unpaid)?;
    println!("The payer paid {} CNY.", cashier.amount);
    Ok(())
}

struct Page<'a> {
    post: Post,
    origin: String,
    url: &'a str,
    cookies: Vec<String>,
}

impl Page<'_> {
    /// Starts a try, and returns the text of its QR code.
    async fn offer(&mut self) -> Result<String, String> {
        let started = Instant::now();
        let mut status = self.call("POST", "pay", r#"{"wallet":"wechatpay"}"#).await?;
        loop {
            if let Some(text) = status["offer"]["text"].as_str() {
                return Ok(text.to_owned());
            }
            if status["state"] != "waiting" || started.elapsed() > OFFER_MAX {
                return Err(format!("its page has the state {}", status["state"]));
            }
            tokio::time::sleep(POLL).await;
            status = self.call("GET", "status", "").await?;
        }
    }

    async fn call(
        &mut self,
        method: &str,
        action: &str,
        body: &'static str,
    ) -> Result<Value, String> {
        let url = format!("{}/{action}", self.url);
        let headers = vec![("origin", self.origin.clone()), ("cookie", self.cookies.join("; "))];
        let response = request(&self.post, (method, &url), headers, body).await;
        let response = response.ok_or("the checkout does not respond")?;
        for cookie in response.headers().get_all("set-cookie") {
            let pair = cookie.to_str().unwrap_or_default().split(';').next();
            self.cookies.insert(0, pair.unwrap_or_default().to_owned());
        }
        let status = response.status();
        let json = serde_json::from_slice(response.body()).ok().filter(|_| status.is_success());
        json.ok_or_else(|| format!("the checkout responded {status}"))
    }
}
