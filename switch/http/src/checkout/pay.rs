//! Lets a payer start or abandon a *try*, which is one payment for a payment link.
//!
//! Starting a try never abandons another, or two tabs would keep closing each other's tries.

use super::amount;
use super::cookies::{LastLink, OwnTry, Payer};
use super::device::Device;
use super::rejection::Rejection;
use super::seal::random;
use super::status::{State, Status};
use super::terms::LinkTags;
use super::tries::{self, Position, TRIES_MAX, Try};
use super::visit::{DEADLINE, Progress, Visit};
use crate::engine::routing::WALLETS_TAG;
use crate::hex;
use crate::merchants::directory::mapped;
use crate::routes::now_ms;
use axum::body::{Body, to_bytes};
use axum::http::header::ORIGIN;
use axum::response::{IntoResponse, Response};
use protocol::code::{Code, Scene};
use protocol::message::{Auth, CodeTerms, FieldAtFault, Pay, Tags, WalletRoute};
use protocol::money::Amount;
use protocol::text::{self, TAG_VALUE_MAX};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::timeout;

/// A try's lifetime. It is short, because a payer who changes wallets may have to wait it out.
const TRY_LIFE_MS: u64 = 180_000;
const BODY_MAX: usize = 2 << 10;
const BODY_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Choice {
    wallet: String,
    /// The amount as the payer typed it. It is ignored if the link has a fixed amount.
    amount: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Abandon {
    r#try: u8,
}

/// A validated [`Choice`].
struct NewTry {
    ordinal: u8,
    route: WalletRoute,
    amount: Amount,
    payer: Option<Payer>,
    expire_ms: u64,
}

pub(super) async fn start(visit: Visit, body: Body) -> Result<Response, Rejection> {
    let choice: Choice = visit.read(body).await?;
    let progress = visit.progress().await?;
    let position = &progress.position;
    let (&Position::Free(ordinal), State::Open) = (position, visit.state(position)) else {
        return Ok(visit.status(&progress).into_response());
    };
    let declined = progress.declined_choices(visit.browser.cookie().as_ref());
    if declined.iter().any(|(_, wallet)| *wallet == choice.wallet) {
        return Err(Rejection::Withdrawn);
    }
    let new = visit.validate(ordinal, &choice)?;
    visit.admit_payment(&new)?;
    let sent = visit.send(&new).await;
    visit.forget_progress();
    let sent = sent?;
    match sent.reply.code {
        Code::Ok => visit.on_started(sent, &new, progress),
        // Another tab was first.
        Code::IdempotencyConflict => Ok(visit.status(&visit.progress().await?).into_response()),
        _ => Err(visit.on_rejected(&sent, &new)),
    }
}

pub(super) async fn abandon(visit: Visit, body: Body) -> Result<Status, Rejection> {
    let Abandon { r#try: ordinal } = visit.read(body).await?;
    if !(1..=TRIES_MAX).contains(&ordinal) {
        return Err(Rejection::BadRequest);
    }
    let request = tries::request(visit.link.mch_id, &visit.link.id, ordinal)?;
    let client = visit.browser.public.server.client.acquire().await?;
    client.close(&request, &visit.signer(), DEADLINE).await?;
    visit.forget_progress();
    Ok(visit.status(&visit.progress().await?))
}

impl Visit {
    async fn read<T: DeserializeOwned>(&self, body: Body) -> Result<T, Rejection> {
        let origin = self.browser.headers.get(ORIGIN).map(|origin| origin.as_bytes());
        if origin != Some(self.checkout().url().as_bytes()) {
            return Err(Rejection::BadRequest);
        }
        self.admit(1)?;
        let bytes = timeout(BODY_TIMEOUT, to_bytes(body, BODY_MAX)).await.ok().and_then(Result::ok);
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).ok_or(Rejection::BadRequest)
    }

    fn validate(&self, ordinal: u8, choice: &Choice) -> Result<NewTry, Rejection> {
        let minor = match self.link.amount {
            Some(fixed) => fixed,
            None => {
                let terms = self.profile.code.as_ref().ok_or(Rejection::Revoked)?;
                let typed = choice.amount.as_deref().unwrap_or_default();
                amount::parse(typed, terms.currency, terms.max)?
            }
        };
        let mut routes = self.routes(self.browser.device).into_iter();
        let route = routes.find(|it| it.wallet.as_str() == choice.wallet && it.is_up);
        Ok(NewTry {
            ordinal,
            route: route.ok_or(Rejection::WalletDown)?,
            amount: Amount::new(minor).ok_or(Rejection::AmountInvalid)?,
            payer: match self.browser.device {
                Device::WeChat => Some(self.payer().ok_or(Rejection::SignIn)?),
                _ => None,
            },
            expire_ms: self.link.expire_ms.min(now_ms() + TRY_LIFE_MS),
        })
    }

    fn admit_payment(&self, new: &NewTry) -> Result<(), Rejection> {
        let openid = new.payer.as_ref().map(|payer| payer.openid.as_str());
        self.limits().admit_payment(self.link.party(), openid, self.browser.address)
    }

    fn tags<'a>(
        &self,
        new: &NewTry,
        link_tags: &LinkTags,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Tags<'a>, Rejection> {
        // Two browsers may send the same order ID. The nonce makes their requests differ, so the
        // site rejects the second instead of treating it as a retry.
        let nonce = hex::encode(&random::<8>()?);
        let code = self.link.code.as_ref().map(CodeTerms::id);
        let label = self.link.subject.as_str();
        let named = format!("{} {label}", self.profile.name);
        let is_named = code.is_some() && text::encode(&named, TAG_VALUE_MAX).is_some();
        let mut pairs = vec![
            ("checkout", nonce.as_str()),
            (WALLETS_TAG, new.route.wallet.as_str()),
            ("subject", if is_named { named.trim() } else { label }),
            ("code", code.as_deref().unwrap_or_default()),
            ("store", if code.is_some() { label } else { "" }),
            // Otherwise a sub-merchant's own appid applies, and the openid is not valid there.
            ("appid", new.payer.as_ref().map_or("", |payer| payer.appid.as_str())),
        ];
        pairs.extend(self.profile.code_tags.pairs());
        pairs.retain(|(_, value)| !value.is_empty());
        pairs.extend(link_tags.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        Tags::from_texts(&pairs, buffer).ok_or(Rejection::Unavailable)
    }

    async fn send(&self, new: &NewTry) -> Result<Try, Rejection> {
        let (link, mut buffer) = (&self.link, Vec::new());
        let link_tags = self.link_tags().await?;
        let has_webhook =
            self.checkout().keys().webhook_merchants.iter().any(|it| it.covers(&link.mch_id));
        let pay = Pay {
            mch_id: link.mch_id,
            out_trade_no: tries::order_id(&link.id, new.ordinal)?,
            amount: new.amount,
            currency: link.currency,
            method: new.route.method,
            scene: Scene::Web,
            payer_token: new.payer.as_ref().map_or(b"", |payer| payer.openid.as_bytes()),
            device_id: b"",
            client_ip: mapped(self.browser.address),
            time_expire_ms: new.expire_ms,
            notify: if has_webhook { b"yes" } else { b"" },
            wait_ms: 0,
            tags: self.tags(new, &link_tags, &mut buffer)?,
            auth: Auth::NONE,
            second: Auth::NONE,
        };
        let client = self.browser.public.server.client.acquire().await?;
        let response = client.pay(&pay, &self.signer(), DEADLINE).await?;
        Ok(Try::new(new.ordinal, &response))
    }

    fn on_started(&self, sent: Try, new: &NewTry, before: Progress) -> Result<Response, Rejection> {
        let own = sent.reply.transaction_id.map(|id| {
            let mut choices = before.declined_choices(self.browser.cookie().as_ref());
            choices.push((id.as_u64(), new.route.wallet.to_string()));
            OwnTry { transaction_id: id.as_u64(), expire_ms: new.expire_ms, choices }
        });
        let failure =
            sent.permanent_decline().map_or(Rejection::WalletDown, |_| Rejection::Withdrawn);
        let mut response = match sent.position()? {
            Some(position) => {
                self.status_for(&Progress { position, ..before }, own.as_ref()).into_response()
            }
            None => {
                self.forget_profile();
                failure.into_response()
            }
        };
        if let Some(own) = own {
            self.set_cookies(&own, &mut response)?;
        }
        Ok(response)
    }

    fn set_cookies(&self, own: &OwnTry, response: &mut Response) -> Result<(), Rejection> {
        let (checkout, back) = (self.checkout(), LastLink(self.path.clone()));
        checkout.set_cookie(response, &self.path, own)?;
        checkout.set_cookie(response, "/", &back)?;
        if let Some(code) = self.link.code_path() {
            checkout.set_cookie(response, &code, own)?;
            checkout.set_cookie(response, &code, &back)?;
        }
        Ok(())
    }

    fn on_rejected(&self, sent: &Try, new: &NewTry) -> Rejection {
        let (code, mch_id, wallet) = (sent.reply.code, self.link.mch_id, new.route.wallet);
        // These are configuration faults, which otherwise only payers would see.
        if matches!(code, Code::NoRoute | Code::InvalidField) {
            let field = FieldAtFault::of(sent.parts()).map(|it| format!(", field {}", it.0));
            let detail = format!("{mch_id} cannot use {wallet}{}", field.unwrap_or_default());
            self.browser.public.warn(code.name(), &detail);
        }
        let rejection = Rejection::of_pay(code, sent.reply.retry_after_ms);
        // Drop the cached profile, so that the next status shows the cause, such as a revoked code.
        if matches!(rejection, Rejection::Expired | Rejection::Suspended | Rejection::WalletDown) {
            self.forget_profile();
        }
        rejection
    }
}
