//! The admin API's routes, each with its access level and handler. `auth/access.rs` defines and
//! enforces the access levels.

use crate::auth::access::Access::*;
use crate::auth::access::RouteTable;
use crate::merchants::providers;
use crate::shared::Context;
use crate::shared::command::submit;
use crate::shared::request::ApiError;
use crate::{api, console};
use axum::Router;
use axum::extract::Extension;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderValue, Method, StatusCode, Uri};
use axum::middleware::map_response;
use axum::response::Response;
use std::sync::Arc;

pub(super) fn table() -> RouteTable {
    let files = RouteTable::default().reads(Public, console::files());
    [auth, merchants, payments, finance, cluster].iter().fold(files, |table, add| add(table))
}

fn auth(table: RouteTable) -> RouteTable {
    use crate::auth::login;
    use crate::auth::staff::{self, enforce, recover, unlisted};
    table
        .post("/v1/session/link", Read, login::create_link)
        .post("/v1/session", Login, login::log_in)
        .post("/v1/session/challenge", Login, login::passkey::challenge)
        .post("/v1/session/passkey", Login, login::passkey::log_in)
        .get("/v1/session", Read, login::who_am_i)
        .get("/v1/staff", Read, staff::list)
        .get(unlisted::PATH, Lists, unlisted::at_this_site)
        .post("/v1/staff", Decide, staff::set)
        .post("/v1/staff/disable", Change, staff::disable)
        .post("/v1/staff/enforce", Decide, enforce::enforce)
        .post("/v1/staff/recover", Recovery, recover::recover)
}

fn merchants(table: RouteTable) -> RouteTable {
    use crate::merchants::accounts::{self, alipay, proposals, receivers};
    use crate::merchants::{
        agreements, codes, keys, links, names, onboarding, portal_link, registry, risk, shops,
        stores, tokens, webhooks,
    };
    table
        .get("/v1/merchant", Read, registry::show)
        .post("/v1/merchant", Merchants, registry::put)
        .post("/v1/merchant/suspend", Merchants, submit::<api::SuspendRequest>)
        .get("/v1/merchants", Read, registry::list)
        .post("/v1/merchants", Merchants, registry::put_many)
        .get("/v1/limit/hits", Read, registry::limited)
        .post("/v1/limit", Merchants, registry::limit)
        .post("/v1/merchants/names", Read, names::list)
        .post("/v1/merchant/create", Onboard, onboarding::create)
        .post("/v1/merchant/name", Merchants, onboarding::rename)
        .post("/v1/merchant/h5", Merchants, onboarding::switch_h5)
        .get("/v1/merchant/tokens", Read, tokens::list)
        .post("/v1/merchant/token/create", Merchants, tokens::create)
        .post("/v1/merchant/token/revoke", Merchants, tokens::revoke)
        .get("/v1/merchant/webhook", Read, webhooks::show)
        .post("/v1/merchant/webhook/set", Merchants, webhooks::set)
        .post("/v1/merchant/webhook/rotate", Merchants, webhooks::rotate)
        .post("/v1/merchant/webhook/remove", Merchants, webhooks::remove)
        .post("/v1/account", Merchants, accounts::put)
        .get("/v1/account/known", Read, accounts::known)
        .post("/v1/account/try", Read, providers::try_account)
        .get("/v1/account/effects", Read, accounts::effect::preview)
        .get("/v1/account/holders", Read, accounts::holders)
        .get("/v1/account/keys", Lists, keys::view::show)
        .get("/v1/account/keys/waiting", Read, keys::view::waiting)
        .post("/v1/account/keys", Merchants, keys::put)
        .post("/v1/account/keys/remove", Merchants, keys::remove)
        .post("/v1/account/keys/approve", Decide, keys::approve)
        .post("/v1/account/keys/discard", Merchants, keys::discard)
        .get("/v1/policy", Read, accounts::show_policy)
        .post("/v1/policy", Decide, accounts::set_policy)
        .post("/v1/account/propose", Decide, proposals::propose)
        .post("/v1/account/reject", Decide, proposals::reject)
        .get("/v1/account/proposals", Read, proposals::of_merchant)
        .get("/v1/cluster/proposed-accounts", Read, proposals::of_cluster)
        .get(proposals::PART_PATH, Lists, proposals::of_site)
        .get("/v1/account/grants", Read, alipay::wrapped_grants)
        .post("/v1/merchant/receiver/add", Decide, receivers::add)
        .post("/v1/merchant/receiver/remove", Merchants, receivers::remove)
        .get("/v1/merchant/codes", Read, codes::list)
        .get("/v1/merchant/code/poster", Read, codes::print)
        .post("/v1/merchant/code/create", Merchants, codes::create)
        .post("/v1/merchant/code/reset", Merchants, codes::reset)
        .post("/v1/merchant/code/revoke", Merchants, codes::revoke)
        .get("/v1/merchants/stores", Read, stores::find)
        .get("/v1/merchant/stores", Read, stores::list)
        .post("/v1/merchant/store/create", Merchants, stores::create)
        .post("/v1/merchant/store/reset", Merchants, stores::reset)
        .post("/v1/merchant/store/remove", Merchants, stores::remove)
        .get("/v1/merchant/portal-link", Read, portal_link::show)
        .post("/v1/merchant/portal-link/create", Merchants, portal_link::create)
        .post("/v1/merchant/portal-link/reset", Merchants, portal_link::reset)
        .post("/v1/merchant/portal-link/remove", Merchants, portal_link::remove)
        .post("/v1/shops/{mch_id}", Gateways, shops::execute)
        .get("/v1/merchant/agreement", Read, agreements::staff::show)
        .post("/v1/merchant/agreement/cancel", Decide, agreements::staff::cancel)
        .post("/v1/merchant/link/create", Merchants, links::create)
        .get("/v1/risk", Read, risk::findings)
        .get("/v1/risk/rules", Read, risk::rules)
}

fn payments(table: RouteTable) -> RouteTable {
    use crate::payments::{
        actions, decide, events, external_refunds, lookup, refund, refunded, story,
    };
    table
        .get("/v1/lookup", Read, lookup::lookup)
        .get("/v1/lookup/part", Lists, lookup::part)
        .get("/v1/story", Read, story::story)
        .get("/v1/explain", Lists, story::explain)
        .get("/v1/attempts", Lists, story::attempts)
        .get("/v1/answers", Read, story::responses)
        .post("/v1/refund", Refund, refund::refund)
        .post("/v1/payments/refunded", Read, refunded::list)
        .post("/v1/returned", Decide, external_refunds::record)
        .post("/v1/merchant/events", Merchants, external_refunds::events)
        .post("/v1/payment/close", Decide, actions::close)
        .post("/v1/payment/capture", Decide, submit::<api::StaffCaptureRequest>)
        .post("/v1/payment/finish", Decide, actions::finish)
        .post("/v1/payment/resend", Resend, submit::<api::ResendEventRequest>)
        .post("/v1/merchant/link/close", Decide, actions::close_link)
        .get("/v1/cluster/in-doubt", Read, decide::cluster_in_doubt)
        .post("/v1/decide", Decide, decide::decide)
        .post("/v1/decide/check", Decide, decide::check)
        .post("/v1/ask", Change, decide::query_channel)
        .get("/v1/in-doubt", Lists, decide::in_doubt)
        .get("/v1/cluster/events", Read, events::list)
        .get("/v1/events", Lists, events::part)
        .post("/v1/events/resend", Resend, submit::<api::ResendRequest>)
}

fn finance(table: RouteTable) -> RouteTable {
    use crate::finance::bills::{self, acceptances, upload};
    use crate::finance::books;
    use crate::finance::books::scope::{Merchant, Operator};
    use crate::finance::statement::{self, copies, monthly, platform};
    use switch_base::merchants::store::TALLIES_PATH;
    table
        .get("/v1/books/lines", Lists, books::records::<Operator>)
        .get("/v1/books/totals", Lists, books::totals::<Operator>)
        .get("/v1/books/export", Read, books::export::<Operator>)
        .get("/v1/books/refunds", Read, books::refunds::<Operator>)
        .get("/v1/books/receipt", Read, books::receipt::<Operator>)
        .get("/v1/books/changes", Read, books::list_changes)
        .get("/v1/books/trail", Sites, books::copies::trail)
        .get("/v1/books/tags", Sites, books::copies::tags)
        .get("/v1/books/start", Lists, books::show_start)
        .get("/v1/books/merchants/{mch_id}/lines", Gateways, books::records::<Merchant>)
        .get("/v1/books/merchants/{mch_id}/totals", Gateways, books::totals::<Merchant>)
        .get("/v1/books/merchants/{mch_id}/export", Gateways, books::export::<Merchant>)
        .get("/v1/books/merchants/{mch_id}/refunds", Gateways, books::refunds::<Merchant>)
        .get("/v1/books/merchants/{mch_id}/receipt", Gateways, books::receipt::<Merchant>)
        .get("/v1/books/merchants/{mch_id}/operations", Gateways, books::operations::list)
        .get("/v1/books/merchants/{mch_id}/statement", Gateways, monthly::show)
        .post(TALLIES_PATH, Gateways, books::tallies)
        .get("/v1/receipt-keys", Local, books::keys)
        .get("/v1/bills", Read, bills::list)
        .get("/v1/bills/part", Lists, bills::part)
        .get("/v1/bills/uploads", Lists, bills::upload_trail::list)
        .get("/v1/bills/report", Lists, bills::report)
        .get("/v1/bills/acceptances", Read, acceptances::list)
        .post("/v1/bills/accept", Reconcile, acceptances::accept)
        .post("/v1/bills/file", Reconcile, bills::file)
        .post("/v1/bills/reconcile", Reconcile, bills::reconcile)
        .post(upload::PATH, Reconcile, upload::upload)
        .get("/v1/bills/progress", Lists, bills::progress)
        .get("/v1/bills/signers", Read, providers::bill_signers)
        .post("/v1/bills/fetch", Read, providers::fetch_bill)
        .get("/v1/statement", Read, statement::statement)
        .get("/v1/statement/part", Lists, statement::part)
        .get("/v1/statements", Read, platform::show)
        .get("/v1/statements/export", Read, platform::export)
        .get("/v1/statements/part", Lists, platform::part)
        .get("/v1/statements/bundles", Lists, copies::versions)
        .get("/v1/statements/bundle", Lists, copies::bundle)
}

fn cluster(table: RouteTable) -> RouteTable {
    use crate::cluster::{backup, drain, health, kek, restore, routing, shards};
    table
        .get("/v1/live", Local, health::live)
        .get("/v1/sample", Local, health::sample)
        .get("/ready", Local, health::ready)
        .get("/status", Local, health::status)
        .get("/alarms", Local, health::alarms)
        .get("/metrics", Local, health::metrics)
        .get("/v1/channel", Lists, routing::channels)
        .post("/v1/channel", Change, submit::<api::ChannelRequest>)
        .post("/v1/channel/drain", Change, submit::<api::ChannelDrainRequest>)
        .get("/v1/routes", Read, routing::overview)
        .post("/v1/route", Read, routing::route)
        .get("/v1/drain", Read, drain::show_plan)
        .post("/v1/drain", Change, drain::drain)
        .post("/v1/transfer", Change, shards::transfer)
        .post("/v1/member", Change, submit::<api::MemberRequest>)
        .post("/v1/member/step", Change, shards::member_step)
        .post("/v1/switch/step", Change, shards::switch_step)
        .post("/v1/level/raise", Change, shards::raise_level)
        .post("/v1/restore/resume", Change, submit::<api::RestoreResumeRequest>)
        .get("/v1/restore/plan", Read, restore::plan)
        .post("/v1/restore/bills", Change, restore::fetch_bills)
        .get("/v1/restore/lost", Read, restore::lost_in_bills)
        .post("/v1/restore/check", Change, restore::check)
        .post("/v1/restore/import", Change, restore::import)
        .post("/v1/restore/finish", Change, restore::finish)
        .get("/v1/restore/unclaimed", Read, restore::unclaimed)
        .post("/v1/restore/dismiss", Change, submit::<api::RestoreDismissRequest>)
        .get("/v1/kek", Read, kek::usage)
        .post("/v1/kek/rewrap", Merchants, kek::rewrap)
        .get(backup::POSITIONS, Sites, backup::positions)
        .get(backup::ROWS, Sites, backup::rows)
}

/// Builds the API's router. Each port adds its `Listener` as an extension.
pub(super) fn app(context: Arc<Context>) -> Router {
    table()
        .into_router()
        .method_not_allowed_fallback(async |method: Method, uri: Uri| {
            let message = format!("{} does not support {method}", uri.path());
            ApiError::new(StatusCode::METHOD_NOT_ALLOWED, "method_not_allowed", message)
        })
        .fallback(async || ApiError::new(StatusCode::NOT_FOUND, "no_such_path", "no such path"))
        .layer(map_response(async |mut response: Response| {
            response
                .headers_mut()
                .entry(CACHE_CONTROL)
                .or_insert(HeaderValue::from_static("no-store"));
            response
        }))
        .layer(Extension(Arc::clone(&context)))
        .with_state(context)
}
