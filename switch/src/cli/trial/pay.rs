//! `--pay`: pays and refunds one minor unit through the running cluster, so that the payment
//! survives a crash of this command and appears in the books.

use super::api_client::{ApiArgs, ApiClient, Resource};
use super::transcript::Transcript;
use super::{ORDER_PREFIX, Trial, sites, text, usage};
use crate::admin::api::{
    Explain, MerchantInUse, ProviderResponse, Route, RouteRequest, percent_encode,
};
use crate::admin::client::Client;
use crate::cli::{Failure, print_err};
use crate::engine::config::CardRefunds;
use crate::link::https::host_time;
use crate::metrics::provider::CALLBACK_REMARK;
use clap::Args;
use protocol::code::Method;
use protocol::id::{MchId, OutTradeNo};
use serde_json::json;
use std::io::{BufRead, Read};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

const PAYER_TIME_MS: u64 = 300_000;
/// The wait for a final state. Without callbacks, the query at expiry may be the first.
const OUTCOME_WAIT: Duration = Duration::from_millis(PAYER_TIME_MS + 120_000);
const CALLBACK_WAIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_secs(1);
const LINE_MAX: u64 = 256;

#[derive(Args, Debug)]
#[command(next_help_heading = "A real payment")]
pub(super) struct PayArgs {
    /// Also pay and refund one minor unit through the running cluster. A barcode or vault token is
    /// read from the standard input.
    #[arg(long, requires = "merchant")]
    pay: bool,
    /// A merchant that uses this account.
    #[arg(long, value_name = "MCH", requires = "pay")]
    merchant: Option<String>,
    /// Resume the payment with this order ID, and skip the other checks.
    #[arg(long, value_name = "ID", requires = "pay")]
    number: Option<String>,
    /// The default is QR_CODE, MICROPAY, WALLET or CARD, by the channel's product.
    #[arg(long, requires = "pay")]
    method: Option<String>,
    /// The default is POS for MICROPAY and QFPay, RECURRING for agreements, and otherwise WEB.
    #[arg(long, requires = "pay")]
    scene: Option<String>,
    #[command(flatten)]
    api: ApiArgs,
}

impl PayArgs {
    pub(super) fn resumes(&self) -> bool {
        self.number.is_some()
    }
}

pub(super) struct Payment<'a> {
    trial: &'a Trial<'a>,
    args: &'a PayArgs,
    admin: Client,
    api: ApiClient,
    merchant: MchId,
    order_id: OutTradeNo,
}

impl<'a> Payment<'a> {
    /// Finds usage errors before anything is sent. `None` without `--pay`.
    pub(super) fn prepare(
        trial: &'a Trial<'a>,
        config_path: &Path,
        args: &'a PayArgs,
    ) -> Result<Option<Self>, Failure> {
        let Some(merchant) = args.merchant.as_ref().filter(|_| args.pay) else { return Ok(None) };
        if trial.channel.cards.as_ref().is_some_and(|it| it.refunds == CardRefunds::Off) {
            return Err(usage("--pay: this channel takes no refunds"));
        }
        if trial.channel.product() == Some(&crate::channel::wechatpay::SIGN_ORDER) {
            return Err(usage("--pay: signing needs a plan; use --pay at the `agreement` channel"));
        }
        // A mistaken ID must not refund a customer's payment.
        let order_id = match &args.number {
            None => Some(trial.order_id()),
            Some(id) => {
                OutTradeNo::parse(id.as_bytes()).ok().filter(|_| id.starts_with(ORDER_PREFIX))
            }
        };
        Ok(Some(Self {
            trial,
            args,
            merchant: MchId::parse(merchant.as_bytes())
                .map_err(|_| usage("--merchant: not a merchant ID"))?,
            order_id: order_id
                .ok_or_else(|| usage("--number: not an order ID that --pay has printed"))?,
            admin: Client::new(trial.config)?,
            api: ApiClient::new(trial.config, config_path, &args.api)?,
        }))
    }

    pub(super) fn check(&self, transcript: &mut Transcript<'_>) {
        if !transcript.has_failures()
            && let Some(paid) = self.pay(transcript)
        {
            transcript.report("refund", self.refund(&paid), "the provider confirms it");
            if transcript
                .report("account", self.was_charged_here(), "this channel and account were used")
                .is_some()
            {
                self.check_callback(transcript);
            }
        }
        transcript.skip_rest(&["route", "payment", "refund", "account", "callback"]);
    }

    fn pay(&self, transcript: &mut Transcript<'_>) -> Option<Resource> {
        let (id, path) = (self.order_id, self.path());
        let first = if self.args.resumes() {
            transcript.skip("route", "the payment is resumed");
            self.api.send("GET", &path, String::new())
        } else {
            let request =
                transcript.report("route", self.route(), "routing selects this account")?;
            transcript.line(&format!("Order ID {id}. If interrupted, repeat with --number {id}"));
            self.api.send("PUT", &path, body(&request))
        };
        let paid = first.and_then(|first| match first.amount {
            1 => self.wait_for("PAID", &path, first),
            _ => Err("it is not a payment of one minor unit".to_owned()),
        });
        transcript.report("payment", paid, "one minor unit is paid")
    }

    /// Returns a payment that can only go to this channel and account first.
    fn route(&self) -> Result<RouteRequest, String> {
        self.check_merchant()?;
        let (mut request, id) = (self.request()?, self.trial.channel.id);
        let candidate = |request: &RouteRequest| {
            let route: Route = self.admin.post("/v1/route", request).map_err(text)?;
            let (method, scene) = (&request.method, &request.scene);
            let own = route.channels.into_iter().find(|it| it.number == id);
            own.ok_or_else(|| format!("the route of {method} in scene {scene} lacks this channel"))
        };
        request.wallets = candidate(&request)?.wallet.unwrap_or_default();
        let own = candidate(&request)?;
        match own.why {
            Some(why) => {
                Err(format!("routing skips this channel: {why} {}", own.field.unwrap_or_default()))
            }
            None if own.share < 1.0 => {
                Err("another channel may get the payment; add a route for this merchant".to_owned())
            }
            None => Ok(request),
        }
    }

    fn check_merchant(&self) -> Result<(), String> {
        let (merchant, kind, account) =
            (self.merchant, &self.trial.channel.accounts_key(), self.trial.account);
        let entry: MerchantInUse =
            self.admin.get(&format!("/v1/merchant?mch={merchant}")).map_err(text)?;
        let is_assigned =
            entry.accounts.iter().any(|it| it.provider == *kind && it.account == account);
        (is_assigned || account.is_empty()).then_some(()).ok_or_else(|| {
            format!("{merchant} does not use this account; see `payswitch admin account`")
        })
    }

    fn request(&self) -> Result<RouteRequest, String> {
        let is_recurring = self.trial.channel.product().is_some_and(|it| it.is_recurring());
        let method = self.args.method.as_deref().unwrap_or(match self.trial.channel.product() {
            _ if is_recurring => "WALLET",
            Some(product) if product.contract.rules.offers => "QR_CODE",
            Some(product) if product.methods == [Method::Micropay] => "MICROPAY",
            _ => "CARD",
        });
        let scene = match method {
            _ if is_recurring => "RECURRING",
            "MICROPAY" => "POS",
            _ if self.trial.channel.product().is_some_and(|it| !it.serves_checkout()) => "POS",
            _ => "WEB",
        };
        let payer = match method {
            "QR_CODE" => String::new(),
            _ if is_recurring => read_payer_token("the test agreement's number")?,
            _ => read_payer_token("the payer's barcode or token (never a card number)")?,
        };
        Ok(RouteRequest {
            mch: self.merchant.to_string(),
            method: method.to_owned(),
            scene: self.args.scene.as_deref().unwrap_or(scene).to_owned(),
            amount: 1,
            currency: self.trial.currency.to_string(),
            payer,
            ..RouteRequest::default()
        })
    }

    /// The refund's ID is fixed, so a resumed run finds the first run's refund.
    fn refund(&self, paid: &Resource) -> Result<Resource, String> {
        let path = format!("{}/refunds/{}", self.path(), percent_encode(self.order_id.as_str()));
        let body = json!({ "amount": 1, "currency": paid.currency }).to_string();
        self.wait_for("SUCCESS", &path, self.api.send("PUT", &path, body)?)
    }

    fn wait_for(&self, state: &str, path: &str, mut current: Resource) -> Result<Resource, String> {
        let (until, mut is_shown) = (Instant::now() + OUTCOME_WAIT, false);
        while !current.is_final && current.state != "MANUAL" && Instant::now() < until {
            if let Some(offer) = current.offer.take().filter(|_| !is_shown) {
                // Not in the transcript, because anyone who has the offer can pay.
                print_err(format_args!(
                    "Pay this offer: {}",
                    offer.data.replace(char::is_control, " ")
                ));
                is_shown = true;
            }
            sleep(POLL);
            current = self.api.send("GET", path, String::new())?;
        }
        if current.state == state {
            return Ok(current);
        }
        let Self { merchant, order_id, .. } = self;
        let Resource { state, reason, .. } = current;
        Err(format!(
            "it is {state} ({reason}); see `payswitch admin explain {merchant} {order_id}`"
        ))
    }

    /// Checks the channel and account, because the payment may have failed over.
    fn was_charged_here(&self) -> Result<(), String> {
        let explain: Explain = self.admin.get(&self.admin_path("story")).map_err(text)?;
        let last = explain.story.attempts.last().ok_or("the site reports no attempt")?;
        let is_here = last.channel == self.trial.channel.id && last.account == self.trial.account;
        is_here.then_some(()).ok_or_else(|| {
            format!("the payment went to channel {} {}", last.channel_name, last.account)
        })
    }

    fn check_callback(&self, transcript: &mut Transcript<'_>) {
        if !self.trial.channel.product().is_some_and(|it| it.needs_callbacks()) {
            return transcript.skip("callback", "this product does not use callbacks");
        }
        let until = Instant::now() + CALLBACK_WAIT;
        let sites = loop {
            let sites = sites::query_all::<Vec<ProviderResponse>>(
                self.trial.config,
                &self.admin_path("answers"),
            );
            for (site, responses) in &sites {
                if responses.iter().flatten().any(|it| it.text == CALLBACK_REMARK) {
                    return transcript.pass("callback", &format!("verified at site {site}"));
                }
            }
            if Instant::now() >= until {
                break sites;
            }
            sleep(POLL);
        };
        for (site, error) in sites.into_iter().filter_map(|(site, it)| Some((site, it.err()?))) {
            transcript.detail(format!("site {site}: {error}"));
        }
        transcript.fail(
            "callback",
            "no site has verified a callback since it started; check notices.public",
        );
    }

    fn path(&self) -> String {
        format!("/v1/payments/{}/{}", self.merchant, percent_encode(self.order_id.as_str()))
    }

    fn admin_path(&self, resource: &str) -> String {
        let order_id = percent_encode(self.order_id.as_str());
        format!("/v1/{resource}?mch={}&out_trade_no={order_id}", self.merchant)
    }
}

fn body(request: &RouteRequest) -> String {
    let mut body = json!({
        "amount": request.amount,
        "currency": request.currency,
        "method": request.method,
        "scene": request.scene,
        "time_expire": host_time().0 + PAYER_TIME_MS,
    });
    if !request.payer.is_empty() {
        body["payer_token"] = request.payer.as_str().into();
    }
    if !request.wallets.is_empty() {
        body["tags"] = json!({ "wallets": request.wallets });
    }
    body.to_string()
}

/// Reads the token from stdin, because arguments end up in process lists and shell histories.
fn read_payer_token(what: &str) -> Result<String, String> {
    print_err(format_args!("Enter {what}:"));
    let mut line = String::new();
    std::io::stdin().lock().take(LINE_MAX).read_line(&mut line).map_err(text)?;
    Ok(line.trim().to_owned())
}
