//! The routes of the admin API, and the handlers that pass requests to the running site.

use super::access::{Access, Table};
use super::api::{
    AskRequest, ChannelDrainRequest, ChannelRequest, Done, MemberRequest, MemberStep, RaiseRequest,
    RaisedAlarm, ReleaseRequest, ResendRequest, SiteState, Status, SuspendRequest, TransferRequest,
};
use super::books::{self, Books};
use super::control::{Answer, Control, Work};
use super::decisions::Proposals;
use super::live::Live;
use super::login::Logins;
use super::neighbours::Neighbours;
use super::request::{Json, Query, Refusal, Routed, TEXT, json, mch_id, text, wait};
use super::{accounts, onboarding, tokens};
use super::{backup, cluster, decide, drain, login, lookup, merchants, page, risk, routing, story};
use super::{refund, staff};
use crate::clock;
use crate::engine::GivenUpEvents;
use crate::engine::input::AdminCommand;
use crate::metrics::alarms::Alarm;
use crate::secret::Kek;
use axum::Router;
use axum::extract::{Extension, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use protocol::id::ShortText;
use serde::de::DeserializeOwned;
use std::sync::{Arc, Mutex};

const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The state that the handlers share.
pub(super) struct Context {
    pub(super) control: Arc<dyn Control>,
    pub(super) books: Books,
    pub(super) live: Arc<Live>,
    pub(super) neighbours: Neighbours,
    pub(super) logins: Logins,
    pub(super) returned_approvals: super::returned::ReturnedApprovals,
    pub(super) staff: staff::Staff,
    /// The sites that never lead.
    pub(super) witnesses: Vec<u64>,
    pub(super) channel_kinds: super::statement::ChannelKinds,
    pub(super) kek: Arc<Kek>,
    pub(super) checkout_url: Option<crate::config::checkout::CheckoutUrl>,
    pub(super) shop_rates: super::shops::Rates,
    pub(super) link_key: Option<std::path::PathBuf>,
    pub(super) proposals: Mutex<Proposals>,
    pub(super) account_approvals: accounts::AccountApprovals,
    pub(super) receiver_approvals: super::receivers::ReceiverApprovals,
    pub(super) exchanges: super::auth_codes::Exchanges,
}

pub(super) type Site = State<Arc<Context>>;
/// The operator's name, for the routes that change something.
pub(super) type Operator = Extension<ShortText>;

/// Every route, and whom it admits.
pub(super) fn table() -> Table {
    use Access::{Change, Decide, Lists, Local, Merchants, Public, Read, Refund, Resend};
    Table::default()
        .reads(Public, page::files())
        .with(page::routes)
        .get("/ready", Local, ready)
        .get("/status", Local, async |State(site): Site| json(&site.live.status()))
        .get("/alarms", Local, alarms)
        .get("/metrics", Local, metrics)
        .with(login::routes)
        .with(backup::routes)
        .with(super::bills::routes)
        .with(books::routes)
        .with(super::shops::routes)
        .get("/v1/merchant", Read, merchants::show)
        .post("/v1/merchant", Merchants, merchants::put)
        .post("/v1/merchant/suspend", Merchants, carry_out::<SuspendRequest>)
        .post("/v1/merchant/link/create", Merchants, super::links::create)
        .get("/v1/merchants", Read, merchants::list)
        .post("/v1/merchants", Merchants, merchants::put_many)
        .post("/v1/merchants/names", Read, super::names::list)
        .get("/v1/limit/hits", Read, merchants::limited)
        .post("/v1/limit", Merchants, merchants::limit)
        .with(accounts::routes)
        .with(super::actions::routes)
        .with(super::alipay::routes)
        .with(super::receivers::routes)
        .with(super::statement::routes)
        .with(onboarding::routes)
        .with(tokens::routes)
        .with(super::kek::routes)
        .with(super::codes::routes)
        .post("/v1/decide", Decide, decide::decide)
        .post("/v1/decide/check", Decide, decide::check)
        .get("/v1/channel", Lists, channels)
        .post("/v1/channel", Change, carry_out::<ChannelRequest>)
        .post("/v1/channel/drain", Change, carry_out::<ChannelDrainRequest>)
        .post("/v1/channel/release", Change, carry_out::<ReleaseRequest>)
        .with(super::restore::routes)
        .get("/v1/routes", Read, routing::overview)
        .post("/v1/route", Read, routing::route)
        .with(drain::routes)
        .post("/v1/transfer", Change, transfer)
        .post("/v1/ask", Change, ask)
        .post("/v1/member", Change, carry_out::<MemberRequest>)
        .post("/v1/member/step", Change, member_step)
        .post("/v1/level/raise", Change, raise_level)
        .get("/v1/in-doubt", Lists, decide::in_doubt)
        .get("/v1/events", Lists, given_up_events)
        .post("/v1/events/resend", Resend, carry_out::<ResendRequest>)
        .with(cluster::routes)
        .with(lookup::routes)
        .post("/v1/payments/refunded", Read, super::refunded::list)
        .with(story::routes)
        .with(super::webhooks::routes)
        .with(super::returned::routes)
        .with(risk::routes)
        .with(staff::routes)
        .with(super::stores::routes)
        .post("/v1/refund", Refund, refund::refund)
}

/// The API as one service. Each port adds its `Listener` as an extension.
pub(super) fn app(context: Arc<Context>) -> Router {
    table()
        .into_router()
        .method_not_allowed_fallback(async |method: Method, uri: Uri| {
            let message = format!("{} does not support {method}", uri.path());
            Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
        })
        .fallback(async || Refusal::new(StatusCode::NOT_FOUND, "no_such_path", "no such path"))
        .layer(map_response(async |mut response: Response| {
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            response
        }))
        .layer(Extension(Arc::clone(&context)))
        .with_state(context)
}

async fn ready(State(site): Site, query: Query) -> Routed {
    let work = match query.optional("for")?.as_deref() {
        None | Some("payments") => Work::Payments,
        Some("queries") => Work::Queries,
        Some("liveness") => Work::Liveness,
        Some(_) => return Err(Refusal::bad_request("for: expected payments, queries or liveness")),
    };
    let (status, text) = match site.control.ready(work) {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("not ready: {reason}\n")),
    };
    Ok((status, [(CONTENT_TYPE, TEXT)], text).into_response())
}

/// Lists this site's alarms, then those of the other sites. A site that is there and does not tell
/// its alarms gets a line of its own, because silence would pass for health.
async fn alarms(State(site): Site) -> Response {
    let Status { site: own, alarms, sites, .. } = site.live.status();
    let mut all = alarms.unwrap_or_default();
    let mut answers = site.neighbours.ask("/status").await;
    for other in sites.iter().filter(|other| other.site != own) {
        let at = answers.iter().position(|answer| answer.site == other.site);
        let theirs = match alarms_of(at.map(|at| answers.swap_remove(at))) {
            Ok(theirs) => theirs,
            Err(_) if matches!(other.state, SiteState::Away | SiteState::NoMember) => continue,
            Err(why) => vec![RaisedAlarm {
                name: Alarm::SiteSilent.row().name.to_owned(),
                severity: "ticket".to_owned(),
                text: format!("cannot fetch the alarms of site {} ({why})", other.site),
                since_ms: clock::now().wall_us / 1000,
                command: "payswitch check".to_owned(),
                ..RaisedAlarm::default()
            }],
        };
        for alarm in theirs {
            if !all.iter().any(|known| known.text == alarm.text) {
                all.push(alarm);
            }
        }
    }
    json(&all)
}

/// The alarms in another site's answer to `GET /status`, or why there are none.
fn alarms_of(answer: Option<page::Other>) -> Result<Vec<RaisedAlarm>, String> {
    let answer = answer.ok_or("its [[sites]] entry has no `admin`")?;
    let status = answer.sample.ok_or(answer.why.unwrap_or_default())?;
    let status: Status = serde_json::from_value(status).map_err(|error| error.to_string())?;
    status.alarms.ok_or_else(|| "it runs an older version".to_owned())
}

async fn metrics(State(site): Site) -> Response {
    let mut text = String::with_capacity(64 << 10);
    site.control.render_metrics(&mut text);
    ([(CONTENT_TYPE, METRICS)], text).into_response()
}

async fn channels(State(site): Site) -> Routed {
    Ok(json(&wait(site.control.channels()).await?))
}

async fn given_up_events(State(site): Site, query: Query) -> Routed {
    let of = query.optional("mch")?.as_deref().map(mch_id).transpose()?;
    Ok(json(&wait(site.control.given_up_events(of, query.shards()?, query.limit()?)).await?))
}

async fn transfer(
    State(site): Site,
    Json(TransferRequest { shard, site: to }): Json<TransferRequest>,
) -> Routed {
    done(site.control.transfer(shard, to)).await
}

async fn ask(
    State(site): Site,
    Extension(operator): Operator,
    Json(AskRequest { channel }): Json<AskRequest>,
) -> Routed {
    done(site.control.ask_channel(operator, channel)).await
}

async fn raise_level(
    State(site): Site,
    Extension(operator): Operator,
    Json(RaiseRequest {}): Json<RaiseRequest>,
) -> Routed {
    done(site.control.raise_level(operator)).await
}

async fn member_step(
    State(site): Site,
    Extension(operator): Operator,
    Json(MemberStep { shard, site: number, member }): Json<MemberStep>,
) -> Routed {
    let step = site.control.seek_member(operator, shard, number, member);
    Ok(json(&wait(step).await?))
}

/// A request that is one command for the log.
pub(super) trait Command {
    fn command(self) -> Result<AdminCommand, Refusal>;
}

/// Handles a request that is a single [`Command`].
pub(super) async fn carry_out<T>(
    State(site): Site,
    Extension(operator): Operator,
    Json(request): Json<T>,
) -> Routed
where
    T: DeserializeOwned + Command,
{
    command(&site, operator, request.command()?).await
}

/// Answers with the effect of [`execute`].
pub(super) async fn command(site: &Context, operator: ShortText, command: AdminCommand) -> Routed {
    Ok(json(&Done { done: execute(site, operator, command).await? }))
}

/// Executes a command through the log. Changes to merchants appear as events on the page.
pub(super) async fn execute(
    site: &Context,
    operator: ShortText,
    command: AdminCommand,
) -> Result<String, Refusal> {
    let event = match &command {
        AdminCommand::PutMerchant { merchant, .. } => {
            Some(format!("put merchant {}", merchant.mch_id))
        }
        AdminCommand::SuspendMerchant { mch_id, suspended: true, .. } => {
            Some(format!("suspended merchant {mch_id}"))
        }
        AdminCommand::SuspendMerchant { mch_id, .. } => Some(format!("resumed merchant {mch_id}")),
        AdminCommand::ChangeLimits { mch_id, .. } => {
            Some(format!("changed the limits of merchant {mch_id}"))
        }
        AdminCommand::DrainChannel { channel, drained } => {
            let known = site.control.metrics().channel(*channel);
            let name = known.map_or_else(|| channel.to_string(), |it| it.name.clone());
            Some(format!("{} channel {name}", if *drained { "drained" } else { "undrained" }))
        }
        AdminCommand::ReleaseChannels { .. } => Some("released the channels".to_owned()),
        AdminCommand::PutAccount { kind, .. } => Some(format!("changed an account at {kind}")),
        _ => None,
    };
    let answer = wait(site.control.command(operator, command)).await?;
    if let Some(event) = event {
        site.live.note(&event);
    }
    Ok(answer)
}

async fn done(answer: Answer<String>) -> Routed {
    Ok(json(&Done { done: wait(answer).await? }))
}

pub(super) fn site_number(site: u16) -> Result<u8, Refusal> {
    u8::try_from(site).map_err(|_| Refusal::bad_request("site: no such site"))
}

impl Command for ChannelRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        let ChannelRequest { channel, name } = self;
        Ok(AdminCommand::RenameChannel { channel, name: text("name", &name)? })
    }
}

impl Command for ReleaseRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        Ok(AdminCommand::ReleaseChannels { keep_held: self.keep_held })
    }
}

impl Command for MemberRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        let MemberRequest { site, member } = self;
        Ok(AdminCommand::SetMember { site: site_number(site)?, member })
    }
}

impl Command for ResendRequest {
    fn command(self) -> Result<AdminCommand, Refusal> {
        let which = match self {
            ResendRequest { event_id: Some(id), mch: None, shard: None } => {
                let id = id
                    .parse()
                    .map_err(|_| Refusal::bad_request("event_id: not a valid event ID"))?;
                GivenUpEvents::One(id)
            }
            ResendRequest { event_id: None, mch: Some(mch), shard: None } => {
                GivenUpEvents::Of(mch_id(&mch)?)
            }
            ResendRequest { event_id: None, mch: None, shard: Some(shard) } => {
                GivenUpEvents::All(shard)
            }
            _ => {
                return Err(Refusal::bad_request("specify exactly one of event_id, mch and shard"));
            }
        };
        Ok(AdminCommand::SendEventsAgain(which))
    }
}
