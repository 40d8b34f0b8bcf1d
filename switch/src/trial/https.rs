//! The checks of a provider that is reached over HTTP: files, addresses, clock and credentials.

use super::transcript::Transcript;
use super::{Keys, TIMEOUT, Trial, app_secret, bill, order, random, text};
use crate::channel::keys::ClientCertificate;
use crate::channel::wechatpay::{BARCODE_V2, agreement, recurring};
use crate::channel::{Adapter, HttpRequest, ProbeError, Product, Unverified};
use crate::config::AccessUrl;
use crate::engine::signer;
use crate::link::https::{Client, HttpResponse, accounts, host_time};
use jiff::fmt::rfc2822::DateTimeParser;
use protocol::id::ShortText;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CHECKS: [&str; 7] = ["address", "clock", "credentials", "query", "order", "close", "bill"];
/// The clock skew that the strictest adapter tolerates.
const SKEW_MAX_S: i64 = 15;

/// A provider, with an account's keys.
#[derive(Clone)]
pub(super) struct Provider {
    pub(super) adapter: Arc<dyn Adapter>,
    pub(super) client: Arc<Client>,
    /// The part of the account that names its keys.
    pub(super) signer: ShortText,
}

pub(super) struct TimedResponse {
    pub(super) http: HttpResponse,
    elapsed: Duration,
}

pub(crate) fn check(trial: &Trial<'_>, product: &'static Product, transcript: &mut Transcript<'_>) {
    let keys = trial.channel.keys.display().to_string();
    let provider = match &trial.keys {
        Keys::Running(adapter) => {
            let provider = adapter.clone().and_then(|it| Provider::new(trial, it));
            transcript.report("keys", provider, &format!("in use at site {}", trial.config.site))
        }
        _ => trial.load_keys(transcript, &keys, || Provider::load(trial, product)),
    };
    if let Some(mut provider) = provider
        && let Some(access) = provider.check_addresses(trial, transcript)
    {
        if provider.check_v2_key(trial, &access, transcript) {
            order::check(trial, &provider, &access, transcript);
            provider.check_contract(trial, &access, transcript);
        }
        app_secret::check(trial, &provider, transcript);
        bill::check(trial, &provider, &access, transcript);
    }
    transcript.skip_rest(&CHECKS);
    if product.is_global() {
        transcript.skip_rest(&["refund query"]);
    }
    if product.needs_v2_key() {
        transcript.skip_rest(&["API v2 key"]);
    }
    if recurring::has_contracts(product) {
        transcript.skip_rest(&["contract"]);
    }
    if *product == BARCODE_V2 {
        transcript.skip_rest(&["certificate"]);
    }
}

impl Provider {
    fn load(trial: &Trial<'_>, product: &'static Product) -> Result<Self, String> {
        let loaded = accounts::load(&trial.channel, product).map_err(text)?;
        let signer = signer(trial.account);
        if let Some((_, error)) = loaded.broken.iter().find(|(it, _)| it == signer.as_str()) {
            return Err(text(error));
        }
        if loaded.other_kind.iter().any(|it| it == signer.as_str()) {
            let (has, kind) =
                if product.is_global() { ("lacks", "mainland") } else { ("has", "global") };
            return Err(format!(
                "account {signer} {has} `global = true`, so it needs a {kind} channel"
            ));
        }
        if !loaded.adapter.accounts().iter().any(|it| it == signer.as_str()) {
            return Err(format!("{} has no account {signer}", trial.channel.keys.display()));
        }
        Self::new(trial, loaded.adapter.into())
    }

    fn new(trial: &Trial<'_>, adapter: Arc<dyn Adapter>) -> Result<Self, String> {
        let client = Client::of(&trial.channel, TIMEOUT)?.until(trial.deadline);
        Ok(Self { adapter, client: Arc::new(client), signer: signer(trial.account) })
    }

    /// Returns the first address that accepts the credentials.
    fn check_addresses(
        &mut self,
        trial: &Trial<'_>,
        transcript: &mut Transcript<'_>,
    ) -> Option<AccessUrl> {
        let mut first = None;
        for access in trial.channel.access.iter().filter_map(|url| AccessUrl::parse(url)) {
            let scheme = if access.is_plain { "without TLS" } else { "over TLS" };
            let proxy = if trial.channel.proxy.is_some() { ", through the proxy" } else { "" };
            let finding = format!("{access} responds {scheme}{proxy}");
            let reached = self.reach(&access, transcript);
            let Some(response) = transcript.report("address", reached, &finding) else { continue };
            let hint =
                if check_clock(&response, transcript) { "" } else { "; correct the clock first" };
            let verified = self.check_credentials(&access, transcript).map_err(|why| why + hint);
            if transcript.report("credentials", verified, "accepted in both directions").is_some() {
                first.get_or_insert(access);
            }
        }
        first
    }

    fn reach(
        &self,
        access: &AccessUrl,
        transcript: &mut Transcript<'_>,
    ) -> Result<TimedResponse, String> {
        let response = self.probe(access).map_err(|why| format!("cannot reach {why}"))?;
        if response.http.is_served() {
            return Ok(response);
        }
        self.describe("probe", &response, "not verified", transcript);
        Err(format!("{access} is unavailable or overloaded"))
    }

    /// Verifies the credentials, as a site does before it uses an account.
    fn check_credentials(
        &mut self,
        access: &AccessUrl,
        transcript: &mut Transcript<'_>,
    ) -> Result<(), String> {
        let (signer, mut download) = (self.signer, Ok(()));
        let signer = signer.as_str();
        if let Some(request) = self.adapter.keys_request(signer, host_time(), &random()?) {
            let keys = self.send(access, &request)?;
            download = self.add_keys(&keys, transcript);
            match keys.http.view(|it| self.adapter.decrypts(signer, it, host_time())) {
                Some(true) => {
                    transcript.pass("callback key", "api_key decrypts the provider's certificates")
                }
                Some(false) => transcript
                    .fail("callback key", "api_key is wrong: callbacks cannot be decrypted"),
                None => transcript.skip("callback key", "the response has no usable certificates"),
            }
        }
        let probe = self.probe(access)?;
        if let Some(request) =
            probe.http.view(|it| self.adapter.signer_request(signer, it, host_time()))
        {
            let keys = self.send(access, &request)?;
            download = self.add_keys(&keys, transcript);
        }
        let verdict = probe.http.view(|it| self.adapter.check_probe(signer, it, host_time()));
        self.describe(
            "probe",
            &probe,
            if verdict.is_ok() { "verified" } else { "not verified" },
            transcript,
        );
        let causes = [verdict.err().map(cause), download.err()];
        let causes: Vec<_> = causes.into_iter().flatten().collect();
        if causes.is_empty() {
            Ok(())
        } else {
            Err(self.client.redactor().redact(&causes.join("; ")))
        }
    }

    /// Unlike a site's probe, this one names the sub-merchant. Returns `false` if it fails.
    fn check_v2_key(
        &self,
        trial: &Trial<'_>,
        access: &AccessUrl,
        transcript: &mut Transcript<'_>,
    ) -> bool {
        let request = random().map(|nonce| self.adapter.second_probe(trial.account, &nonce));
        let Some(request) = request.transpose() else { return true };
        let verdict = request.and_then(|it| self.send(access, &it)).and_then(|response| {
            self.describe("probe", &response, "", transcript);
            let verdict =
                response.http.view(|it| self.adapter.check_second_probe(trial.account, it));
            verdict.map_err(|why| self.client.redactor().redact(&cause(why)))
        });
        transcript.report("API v2 key", verdict, "the provider accepts it").is_some()
    }

    fn check_contract(
        &self,
        trial: &Trial<'_>,
        access: &AccessUrl,
        transcript: &mut Transcript<'_>,
    ) {
        let Some(request) = agreement::probe(&*self.adapter, trial.account) else {
            return;
        };
        let verdict = self.send(access, &request).and_then(|response| {
            self.describe("contract query", &response, "", transcript);
            let hint = "unexpected response; check that the account may take recurring charges";
            response.http.view(agreement::is_unknown).then_some(()).ok_or(hint.to_owned())
        });
        transcript.report("contract", verdict, "an unknown contract is not found, as expected");
    }

    fn add_keys(
        &mut self,
        keys: &TimedResponse,
        transcript: &mut Transcript<'_>,
    ) -> Result<(), String> {
        self.describe("keys", keys, "", transcript);
        let renewed =
            keys.http.view(|it| self.adapter.with_keys(self.signer.as_str(), it, host_time()));
        self.adapter = renewed?.into();
        Ok(())
    }

    fn probe(&self, access: &AccessUrl) -> Result<TimedResponse, String> {
        let request = self.adapter.probe(self.signer.as_str(), host_time(), &random()?);
        self.send(access, &request.map_err(text)?)
    }

    pub(super) fn send(
        &self,
        access: &AccessUrl,
        request: &HttpRequest,
    ) -> Result<TimedResponse, String> {
        self.send_as(None, access, request)
    }

    pub(super) fn send_as(
        &self,
        certificate: Option<&ClientCertificate>,
        access: &AccessUrl,
        request: &HttpRequest,
    ) -> Result<TimedResponse, String> {
        let started = Instant::now();
        let http = self.client.exchange_as(certificate, access, request)?;
        Ok(TimedResponse { http, elapsed: started.elapsed() })
    }

    /// Adds an exchange to the transcript. `verdict` is about its authenticity, and may be empty.
    pub(super) fn describe(
        &self,
        call: &str,
        TimedResponse { http, elapsed }: &TimedResponse,
        verdict: &str,
        transcript: &mut Transcript<'_>,
    ) {
        let redactor = self.client.redactor();
        let remark = redactor.redact(&http.view(|it| self.adapter.remark(it)).to_string());
        let (status, ms) = (http.status, elapsed.as_millis());
        let comma = if verdict.is_empty() { "" } else { ", " };
        transcript.detail(format!("{call}: HTTP {status} in {ms} ms{comma}{verdict}{remark}"));
        let fields = redactor.outline(&http.body);
        if !fields.is_empty() {
            transcript.detail(format!("  fields: {fields}"));
        }
    }
}

fn cause(error: ProbeError) -> String {
    let is_wrong_key = |why: &str| {
        [Unverified::Forged, Unverified::UnknownKey].iter().any(|it| why.contains(&it.to_string()))
    };
    match error {
        ProbeError::Unavailable => {
            "the provider is busy, or another server has responded".to_owned()
        }
        ProbeError::Rejected(why) if is_wrong_key(&why) => {
            format!("{why}; check the provider's public key or certificate")
        }
        ProbeError::Rejected(why) | ProbeError::Foreign(why) => why,
    }
}

/// Returns `false` if the clock is known to be wrong.
fn check_clock(response: &TimedResponse, transcript: &mut Transcript<'_>) -> bool {
    let date =
        response.http.view(|it| DateTimeParser::new().parse_timestamp(it.header("date")?).ok());
    let Some(date) = date else {
        transcript.skip("clock", "the response has no Date header");
        return true;
    };
    let ahead_s = host_time().seconds() as i64 - date.as_second();
    let direction = if ahead_s > 0 { "ahead of" } else { "behind" };
    let result = (ahead_s.abs() <= SKEW_MAX_S).then_some(()).ok_or_else(|| {
        format!(
            "this host is {} s {direction} the provider; synchronise it with NTP",
            ahead_s.abs()
        )
    });
    transcript
        .report("clock", result, &format!("within {SKEW_MAX_S} s of the provider's"))
        .is_some()
}
