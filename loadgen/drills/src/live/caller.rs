//! Sends a live drill's payments and later queries them, over HTTP or QUIC.
//!
//! The `Plan` defines each payment by its index `k`. The *acknowledgement log* records every
//! response for the audit.

use super::LiveArgs;
use loadgen_common::config::{GatewayFile, Merchant};
use loadgen_common::key::Key;
use loadgen_common::{Failure, Stop};
use loadgen_load::acks::{AckWriter, flag};
use loadgen_load::drive::{Options, Outcome, Part, Phase, Session, SiteResponse};
use loadgen_load::http::{self, ApiServer, Client, Wait};
use loadgen_load::pace::{Pace, TICK};
use loadgen_load::plan::encode::Encoder;
use loadgen_load::plan::{Op, Plan};
use protocol::code::Code;
use protocol::id::MchId;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

const OPTIONS: Options = Options {
    connections: 2,
    grow_to: Some(4),
    streams: 4,
    in_flight_max: 50_000,
    ignores_throttle: false,
    rejects_excess: false,
    deadline: Duration::from_secs(10),
    follow: Duration::ZERO,
    pace: Pace::Tick,
    tick: TICK,
    part: Part::ALL,
    stops_early: true,
    events: false,
};
/// Concurrent queries over HTTP.
const QUERIES_AT_ONCE: usize = 64;

pub(super) struct Caller<'a> {
    args: &'a LiveArgs,
    plan: Rc<Plan>,
    /// `None` over HTTP. Queries reuse it, because a new session needs most of the sites.
    session: Option<Session>,
    /// The acknowledgement log, if the session does not have it.
    acks: Option<AckWriter>,
    /// When the load began, by the clock of the acknowledgement log.
    pub(super) start_us: u64,
}

impl<'a> Caller<'a> {
    pub(super) async fn connect(
        args: &'a LiveArgs,
        plan: Rc<Plan>,
        mut acks: Option<AckWriter>,
    ) -> Result<Self, Failure> {
        let mut session = None;
        if let Some(config) = &args.config {
            let gateway = GatewayFile::load(config)?;
            let encoder = Encoder::new(with_keys(&plan, &gateway)?);
            let connected = Session::connect(&gateway, plan.clone(), encoder, acks.take(), OPTIONS);
            session = Some(connected.await?);
        }
        Ok(Self { args, plan, session, acks, start_us: 0 })
    }

    /// Sends a phase's payments. A second `stop` also ends all retries.
    pub(super) async fn pay(
        &mut self,
        phase: &Phase,
        stop: &Stop,
    ) -> Result<(Outcome, Result<(), Failure>), Failure> {
        if let Some(session) = &self.session {
            self.start_us = session.now_us();
            return session.drive(phase, stop).await;
        }
        let planned = (self.plan.clone(), Encoder::new(without_keys(&self.plan)));
        http::drive(self.api_server()?, planned, phase, OPTIONS, self.acks.take(), stop).await
    }

    /// Queries each payment once, and logs the responses in `dir`. It may be cancelled.
    pub(super) async fn query(&mut self, payments: &[u64], dir: &Path) -> Result<(), Failure> {
        if let Some(session) = &self.session {
            return session.query(payments, &Stop::new()).await.map(drop);
        }
        let shared = Rc::new((Client::from(self.api_server()?), without_keys(&self.plan)));
        let acks = match &mut self.acks {
            Some(acks) => acks,
            none => none.insert(AckWriter::create(dir, self.plan.params())?),
        };
        for batch in payments.chunks(QUERIES_AT_ONCE) {
            let mut queries = JoinSet::new();
            for &k in batch {
                let (shared, plan) = (shared.clone(), self.plan.clone());
                queries
                    .spawn_local(async move { (k, query(&shared.0, &plan, &shared.1, k).await) });
            }
            while let Some(Ok((k, response))) = queries.join_next().await {
                let flags = flag::REQUERY | if response.is_none() { flag::UNKNOWN } else { 0 };
                acks.push(&response.unwrap_or(SiteResponse::bare(Code::Ok)).ack(k, 0, flags));
                acks.flush()?;
            }
        }
        Ok(())
    }

    pub(super) async fn close(self) {
        if let Some(session) = self.session {
            session.close().await;
        }
    }

    fn api_server(&self) -> Result<ApiServer, Failure> {
        let server = self.args.http.api_server(&self.args.profile)?;
        server.ok_or_else(|| Failure::usage("give --http or --config"))
    }
}

async fn query(
    client: &Client,
    plan: &Plan,
    merchants: &[Merchant],
    k: u64,
) -> Option<SiteResponse> {
    let merchant = &merchants[plan.merchant(k) as usize];
    let sent = client.send((plan, merchant), k, Op::Query, k, 0, Wait::No);
    match timeout(OPTIONS.deadline, sent).await.ok()?? {
        Ok(response) => Some(response),
        Err(problem) => {
            Code::ALL.iter().find(|it| it.name() == problem.code).map(|it| SiteResponse::bare(*it))
        }
    }
}

/// The plan's merchants for HTTP, where the token authenticates them.
fn without_keys(plan: &Plan) -> Vec<Merchant> {
    let ids = plan.params().merchants.iter().flat_map(|id| MchId::parse(id.as_bytes()));
    ids.map(|id| Merchant { id, key_id: 0, key: Key::hmac(&[0; 32]) }).collect()
}

fn with_keys(plan: &Plan, gateway: &GatewayFile) -> Result<Vec<Merchant>, Failure> {
    let mut known = gateway.load_merchants()?;
    let take = |id: &String| match known.iter().position(|it| it.id.as_str() == id) {
        Some(at) => Ok(known.swap_remove(at)),
        None => Err(Failure::usage(format_args!("{} lacks {id}", gateway.merchants.display()))),
    };
    plan.params().merchants.iter().map(take).collect()
}
