//! The merchants of the drill `checkout`: they create payment links, and learn the outcomes by API
//! and webhook. A link's payments are its *tries*, with the order IDs `ID*1` to `ID*9`.

use super::SHOPS;
use crate::stage::Stage;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::phone::request;
use loadgen_simulators::web::client::HttpSender;
use loadgen_simulators::web::message::{Reaction, Reply, Request};
use loadgen_simulators::web::server::{listen, now, serve_http};
use protocol::id::MchId;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

const PAUSE: Duration = Duration::from_millis(200);
/// Allows for two retries of a webhook.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// `MCH/ID*TRY` of each `payment.paid` event.
type Events = Rc<RefCell<BTreeSet<String>>>;

pub(super) struct Shops {
    pub(super) merchants: Vec<MchId>,
    links_url: String,
    authorization: String,
    post: HttpSender,
    events: Events,
}

impl Shops {
    pub(super) async fn led_by(site: u8, leaders: &[u8], stage: &Stage) -> Result<Self, Failure> {
        let deployment = &stage.deployment;
        let is_led = |id: &MchId| leaders[usize::from(id.shard(deployment.gateway.shards))] == site;
        let all = deployment.gateway.load_merchants()?;
        let merchants: Vec<_> =
            all.iter().take(SHOPS as usize).map(|it| it.id).filter(is_led).collect();
        if merchants.is_empty() {
            return Err(Failure::new(
                Exit::Invalid,
                format_args!("site {site} leads no test merchant's shard"),
            ));
        }
        let (address, listener) = listen(([127, 0, 0, 1], 0).into()).await?;
        let (url, events) = (format!("http://{address}/"), Events::default());
        tokio::task::spawn_local(receive(listener, Rc::clone(&events)));
        for merchant in &merchants {
            stage
                .retry_admin(site, &["merchant", "webhook", "set", merchant.as_str(), &url])
                .await?;
        }
        Ok(Self {
            merchants,
            links_url: format!("http://{}/v1/links", deployment.api_address()),
            authorization: format!("Bearer {}", deployment.read("http.token")?.trim()),
            post: HttpSender::new(Vec::new(), None)?,
            events,
        })
    }

    /// Returns the link's URL.
    pub(super) async fn create(&self, link: &str) -> Result<String, Failure> {
        let time_expire = now().unix_ms + 3_600_000;
        let body = json!({"amount": 1_250, "currency": "CNY", "subject": "Tea", "time_expire": time_expire});
        let created = self.call("PUT", link, &body.to_string()).await?;
        Ok(created["url"].as_str().unwrap_or_default().to_owned())
    }

    /// Closes a link that has no try. Returns whether it is reported as cancelled.
    pub(super) async fn close(&self, link: &str) -> Result<bool, Failure> {
        Ok(self.call("POST", &format!("{link}/close"), "").await?["state"] == "CANCELLED")
    }

    /// Whether the API and the webhook eventually report exactly these tries as paid, without a
    /// refund.
    pub(super) async fn reports(&self, link: &str, paid: &BTreeSet<u64>) -> Result<bool, Failure> {
        let started = Instant::now();
        while started.elapsed() < REPORT_TIMEOUT {
            let shown = self.call("GET", link, "").await?;
            let is_paid = shown["state"] == "PAID" && shown["payment"]["refunded"] == 0;
            let id = shown["payment"]["out_trade_no"].as_str().unwrap_or_default();
            let agrees = |ordinal: u64| {
                let by_api = is_paid && id.ends_with(&format!("*{ordinal}"));
                let by_webhook = self.events.borrow().contains(&format!("{link}*{ordinal}"));
                [by_api, by_webhook] == [paid.contains(&ordinal); 2]
            };
            if (1..=9).all(agrees) {
                return Ok(true);
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(false)
    }

    /// Calls the API, and retries through a failover.
    async fn call(&self, method: &str, link: &str, body: &str) -> Result<Value, Failure> {
        let url = format!("{}/{link}", self.links_url);
        loop {
            let headers = vec![("authorization", self.authorization.clone())];
            let response = request(&self.post, method, &url, headers, body.to_owned()).await;
            if let Some(json) = super::tab::json_of(response)? {
                return Ok(json);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn receive(listener: TcpListener, events: Events) {
    while let Ok((stream, _)) = listener.accept().await {
        let events = Rc::clone(&events);
        tokio::task::spawn_local(serve_http(stream, move |request: &Request<'_>| {
            let event: Value = serde_json::from_slice(request.body).unwrap_or_default();
            if event["type"] == "payment.paid" {
                let ids = ["mch_id", "out_trade_no"]
                    .map(|it| event["data"][it].as_str().unwrap_or_default());
                events.borrow_mut().insert(ids.join("/"));
            }
            Reaction::Reply(Reply::new(204, "text/plain", ""), Duration::ZERO)
        }));
    }
}
