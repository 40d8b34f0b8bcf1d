//! Checks the full account, including any sub-merchant: a query, then a QR code order that no payer
//! sees.

use super::https::Provider;
use super::transcript::Transcript;
use super::{AGENT_HINT, Keys, PARTNER_HINT, Trial, random, text};
use crate::channel::{Call, ProviderCall, ProviderReply, unionpay, wechatpay};
use crate::config::AccessUrl;
use crate::engine::input::{Operation, OperationId, Phase, StoreProfile};
use crate::engine::payer::PayerDetails;
use crate::link::https::host_time;
use protocol::channel::{ChannelStatus, kind};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, ShortText};
use protocol::message::Tags;

/// The last sequence number, so that the order's callback URL names no payment.
const SEQUENCE: u64 = (1 << 44) - 1;
/// "Miscellaneous retail". A global order needs a category, and the test order has no merchant.
const MCC: &str = "5999";
const EXPIRES: &str = "it expires in five minutes, and was not shown to any payer";

struct Order<'a> {
    trial: &'a Trial<'a>,
    provider: &'a Provider,
    access: &'a AccessUrl,
    store: StoreProfile,
}

pub(super) fn check(
    trial: &Trial<'_>,
    provider: &Provider,
    access: &AccessUrl,
    transcript: &mut Transcript<'_>,
) {
    let store = StoreProfile { mcc: MCC.to_owned(), ..StoreProfile::default() };
    let (order, contract) =
        (Order { trial, provider, access, store }, provider.adapter.product().contract);
    let is_absent = if provider.adapter.product().is_global() {
        let is_absent = order.check_not_found_code(Operation::Query, transcript);
        order.check_not_found_code(Operation::QueryFollowUp, transcript);
        is_absent
    } else {
        let absent = order.query_unknown_order(transcript);
        transcript.report("query", absent, "a random order ID is not found, as expected").is_some()
    };
    if !is_absent {
        return transcript.skip_rest(&["order", "close"]);
    }
    if *provider.adapter.product() == wechatpay::BARCODE_V2 {
        let reversed = order.reverse_unknown_order(transcript);
        let reversed = reversed.map_err(|why| format!("payments could not be reversed: {why}"));
        transcript.report("certificate", reversed, "accepted in a reversal of that order ID");
    }
    let without_order = match provider.adapter.product() {
        // Not a failure, because the console tests a sub-merchant at every channel.
        it if *it == wechatpay::SIGN_ORDER && trial.account.contains('/') => {
            Some("a partner's sub-merchant cannot sign, so this channel rejects its payments")
        }
        it if *it == wechatpay::SIGN_ORDER => Some("this product's orders need a merchant's plan"),
        it if it.delays_charges() => Some("this product has no unpaid orders"),
        _ if contract.rules.offers => None,
        _ => Some("this product charges immediately, so it has no unpaid orders"),
    };
    if let Some(reason) = without_order {
        transcript.skip("order", reason);
        return transcript.skip("close", "there is no order");
    }
    let created = order.create(transcript);
    let is_created = created.is_ok();
    let unpaid = created.and_then(|()| order.find_unpaid(transcript));
    let id = trial.request(kind::QUERY).charge_no;
    transcript.report("order", unpaid, &format!("{id} is created and unpaid"));
    match (is_created, contract.reversible) {
        (false, _) => transcript.skip("close", &format!("if the order exists, {EXPIRES}")),
        (true, false) => {
            transcript.skip("close", &format!("the provider cannot close the order; {EXPIRES}"))
        }
        (true, true) if contract.rules.reverse_not_before_us > 0 => {
            transcript.skip("close", &format!("the order is too new to be closed; {EXPIRES}"))
        }
        (true, true) => {
            let closed = order.close(transcript).map_err(|why| format!("{why}; {EXPIRES}"));
            transcript.report("close", closed, "a query confirms it");
        }
    }
}

impl Order<'_> {
    /// The probe is not enough: WeChat Pay's names no sub-merchant, and accepts any signed error.
    fn query_unknown_order(&self, transcript: &mut Transcript<'_>) -> Result<(), String> {
        match self.send(Operation::Query, transcript)?.status {
            ChannelStatus::NotFound => Ok(()),
            _ => Err(self.query_rejection()),
        }
    }

    /// Checks the setting that says how a global account reports an unknown order or refund, and
    /// prints the code if it differs. Returns whether the account may make queries.
    fn check_not_found_code(&self, operation: Operation, transcript: &mut Transcript<'_>) -> bool {
        let (check, what) = match operation {
            Operation::Query => ("query", "order"),
            _ => ("refund query", "refund"),
        };
        let mut may_query = false;
        let result = self.send(operation, transcript).and_then(|reply| {
            let code = reply.channel_ref.as_str();
            may_query = reply.status == ChannelStatus::NotFound
                || reply.unknown_code && wechatpay::may_mean_not_found(code);
            match reply.status {
                ChannelStatus::NotFound => Ok(()),
                _ if may_query => Err(format!(
                    "if the message below says that the {what} does not exist, put \
                     `{what}_not_found = \"{code}\"` at the top of {}",
                    self.trial.channel.keys.display()
                )),
                _ => Err(self.query_rejection()),
            }
        });
        transcript.report(check, result, &format!("a random {what} ID is not found, as expected"));
        may_query
    }

    fn query_rejection(&self) -> String {
        let signer = self.provider.signer;
        let hint = match self.trial.account.split('/').nth(1) {
            Some(sub) => format!("check that {signer} is authorised for the sub-merchant {sub}"),
            None if self.trial.channel.kind == "wechatpay" => PARTNER_HINT.to_owned(),
            None if self.trial.channel.kind == "qfpay" => AGENT_HINT.to_owned(),
            None => "check the account's permissions".to_owned(),
        };
        format!("the provider rejects this account's query; {hint}")
    }

    /// Only a reversal uses the client certificate. The order is known not to exist.
    fn reverse_unknown_order(&self, transcript: &mut Transcript<'_>) -> Result<(), String> {
        let reply = self.send(Operation::Reverse, transcript)?;
        let code = reply.channel_ref.as_str();
        if reply.keys_rejected || reply.unknown_code || self.provider.adapter.blames_account(code) {
            return Err(format!("the provider responds with {code}"));
        }
        Ok(())
    }

    fn create(&self, transcript: &mut Transcript<'_>) -> Result<(), String> {
        let reply = self.send(Operation::Charge, transcript)?;
        let hint = match &*reply.channel_ref.as_str().replace('_', "") {
            _ if reply.offer.is_some() => return Ok(()),
            "APPIDMCHIDNOTMATCH" | "APPIDNOTEXIST"
                if matches!(self.trial.keys, Keys::Running(_)) =>
            {
                "enter an `appid` that is bound to this account".to_owned()
            }
            "APPIDMCHIDNOTMATCH" | "APPIDNOTEXIST" => format!(
                "the `appid` in {} is wrong, or is not bound to this account",
                self.trial.channel.keys.display()
            ),
            "PARAMERROR" => "it rejects a field, such as the `appid`".to_owned(),
            _ => "check that the account may take QR code payments".to_owned(),
        };
        Err(format!("the provider returned no QR code or payment URL; {hint}"))
    }

    fn find_unpaid(&self, transcript: &mut Transcript<'_>) -> Result<(), String> {
        match self.send(Operation::Query, transcript)?.status {
            ChannelStatus::Pending => Ok(()),
            // Such a provider learns of an order when the payer scans it.
            ChannelStatus::NotFound if !self.provider.adapter.product().contract.reversible => {
                Ok(())
            }
            status => Err(format!("a query reports the new order as {}", status.name())),
        }
    }

    fn close(&self, transcript: &mut Transcript<'_>) -> Result<(), String> {
        self.send(Operation::Reverse, transcript)?;
        match self.send(Operation::Query, transcript)?.status {
            ChannelStatus::Reversed => Ok(()),
            status => Err(format!("a query still reports the order as {}", status.name())),
        }
    }

    /// Returns the provider's verified response.
    fn send(
        &self,
        operation: Operation,
        transcript: &mut Transcript<'_>,
    ) -> Result<ProviderReply, String> {
        let (name, kind) = match operation {
            Operation::Charge => ("create", kind::CHARGE),
            Operation::Reverse => ("close", kind::REVERSE),
            Operation::QueryFollowUp => ("refund query", kind::QUERY_REFUND),
            _ => ("query", kind::QUERY),
        };
        let (adapter, call, nonce) =
            (&self.provider.adapter, self.call(operation, kind), random()?);
        let response = match adapter.request(&call, host_time(), &nonce).map_err(text)? {
            Call::Send(request) => self.provider.send(self.access, &request),
            Call::SendAs(request, own) => self.provider.send_as(Some(&own), self.access, &request),
            _ => Err("the adapter sends no request for this operation, so it cannot be tested"
                .to_owned()),
        }?;
        let mut reply = response.http.view(|it| adapter.response(&call, it, host_time(), &nonce));
        // This adapter never reports "not found", but its probe accepts exactly that response.
        if *adapter.product() == unionpay::BARCODE
            && response.http.view(|it| adapter.check_probe(call.account, it, host_time())).is_ok()
        {
            reply.status = ChannelStatus::NotFound;
        }
        if let Some(offer) = &reply.offer {
            self.provider.client.redactor().add(&offer.text);
        }
        let verdict = if reply.unverified.is_none() { "verified" } else { "not verified" };
        self.provider.describe(name, &response, verdict, transcript);
        match (reply.bad_field, reply.unverified) {
            (Some(field), _) => {
                Err(format!("the response's field `{field}` is missing or invalid"))
            }
            (None, Some(why)) if !reply.throttled => {
                Err(format!("the response failed verification: {why}"))
            }
            _ if reply.throttled || reply.failed => {
                Err("the provider is unavailable or overloaded".to_owned())
            }
            _ => Ok(reply),
        }
    }

    fn call(&self, operation: Operation, kind: u8) -> ProviderCall<'_> {
        let (request, method, scene) = (self.trial.request(kind), Method::QrCode, Scene::Web);
        let payer = PayerDetails {
            method,
            scene,
            client_ip: None,
            payer_token: "",
            device_id: "",
            tags: Tags::default(),
        };
        ProviderCall {
            id: OperationId {
                shard: 0,
                sequence: SEQUENCE,
                operation,
                ordinal: 1,
                phase: Phase::Open,
            },
            request,
            account: self.trial.account,
            grant: &self.trial.grant,
            total: request.amount,
            begun_ms: self.trial.started_ms,
            charge_begun_ms: self.trial.started_ms,
            freezes: false,
            store: Some(&self.store),
            receiver: None,
            method,
            scene,
            channel_ref: ShortText::EMPTY,
            reason: "",
            mch_id: MchId::parse(b"try").expect("three letters"),
            out_trade_no: self.trial.order_id(),
            payer: (operation == Operation::Charge).then_some(payer),
            is_repeat: false,
        }
    }
}
