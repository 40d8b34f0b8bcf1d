//! Acts as the checkout's desktop page, for a simulated payer without a browser.

use loadgen_simulators::phone::request;
use loadgen_simulators::web::client::HttpSender;
use serde_json::Value;
use std::time::{Duration, Instant};

const OFFER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(250);

pub(crate) struct Page {
    post: HttpSender,
    origin: String,
    cookies: Vec<String>,
}

impl Page {
    pub(crate) fn new(origin: String) -> Result<Self, loadgen_common::Failure> {
        Ok(Self { post: HttpSender::new(Vec::new(), None)?, origin, cookies: Vec::new() })
    }

    /// Opens a collection code, and returns the URL of the purchase.
    pub(crate) async fn scan(&mut self, code_url: &str) -> Result<String, String> {
        let page = self.fetch("GET", code_url, "").await?;
        let path = page.split_once(r#""path":""#).and_then(|it| it.1.split('"').next());
        Ok(format!("{}{}", self.origin, path.ok_or("the code's page has no purchase")?))
    }

    /// Starts a WeChat Pay payment for a payment link or purchase. Returns its QR code's text.
    pub(crate) async fn offer(&mut self, url: &str) -> Result<String, String> {
        let started = Instant::now();
        let mut status =
            self.call("POST", &format!("{url}/pay"), r#"{"wallet":"wechatpay"}"#).await?;
        loop {
            if let Some(text) = status["offer"]["text"].as_str() {
                return Ok(text.to_owned());
            }
            if status["state"] != "waiting" || started.elapsed() > OFFER_TIMEOUT {
                return Err(format!("its page has the state {}", status["state"]));
            }
            tokio::time::sleep(POLL).await;
            status = self.call("GET", &format!("{url}/status"), "").await?;
        }
    }

    async fn call(&mut self, method: &str, url: &str, body: &'static str) -> Result<Value, String> {
        let text = self.fetch(method, url, body).await?;
        serde_json::from_str(&text).map_err(|_| "the checkout's response is not JSON".to_owned())
    }

    async fn fetch(
        &mut self,
        method: &str,
        url: &str,
        body: &'static str,
    ) -> Result<String, String> {
        let headers = vec![("origin", self.origin.clone()), ("cookie", self.cookies.join("; "))];
        let response = request(&self.post, method, url, headers, body).await;
        let response = response.ok_or("the checkout does not respond")?;
        for cookie in response.headers().get_all("set-cookie") {
            let pair = cookie.to_str().unwrap_or_default().split(';').next();
            self.cookies.insert(0, pair.unwrap_or_default().to_owned());
        }
        match response.status().is_success() {
            true => Ok(String::from_utf8_lossy(response.body()).into_owned()),
            false => Err(format!("the checkout responded {}", response.status())),
        }
    }
}
