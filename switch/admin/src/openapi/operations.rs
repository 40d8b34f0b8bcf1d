//! The summary, parameters and bodies of every route.

use super::Content::{Bytes, Csv, Like, Text};
use super::shapes::ShopResponse;
use super::{Operation, get, post};
use crate::api::*;
use crate::config::merchants::MerchantSpec;
use switch_base::merchants::store::{TALLIES_PATH, TallyRequest, TallyResponse};

const PAYMENT: &str = "mch out_trade_no";
const LIMIT: &str = "limit:integer?";
const PART: &str = "shards? limit:integer?";

pub(super) fn all() -> Vec<Operation> {
    let groups = [
        ("Health", health()),
        ("Staff", staff()),
        ("Merchants", merchants()),
        ("Stores", stores()),
        ("Payments", payments()),
        ("Reports", reports()),
        ("Bills", bills()),
        ("Cluster", cluster()),
    ];
    groups
        .into_iter()
        .flat_map(|(tag, group)| group.into_iter().map(move |it| Operation { tag, ..it }))
        .collect()
}

fn health() -> Vec<Operation> {
    vec![
        Operation::new("/ready", "Check readiness for payments or queries", Text).query("for?"),
        Operation::new("/metrics", "Get Prometheus metrics", Text),
        get::<Status>("/status", "Get this site's status"),
        get::<Vec<RaisedAlarm>>("/alarms", "List the alarms of all sites"),
        get::<crate::page::Live>("/v1/live", "Get all sites' statistics since a given time")
            .query("since:integer?"),
        get::<crate::live::Sample>("/v1/sample", "Get this site's statistics since a given time")
            .query("since:integer?"),
    ]
}

fn staff() -> Vec<Operation> {
    vec![
        get::<SessionView>("/v1/session", "Get the current session"),
        post::<LinkRequest, LoginLink>(
            "/v1/session/link",
            "Create a login link, with a certificate",
        ),
        post::<LoginRequest, Login>("/v1/session", "Log in with a link's code"),
        post::<ChallengeRequest, Challenge>("/v1/session/challenge", "Begin a passkey login"),
        post::<PasskeyLogin, Login>("/v1/session/passkey", "Complete a passkey login"),
        get::<StaffList>("/v1/staff", "List staff"),
        post::<StaffRequest, Approval>("/v1/staff", "Add or change a staff member")
            .by_two_operators(),
        post::<DisableRequest, Done>("/v1/staff/disable", "Disable a staff member"),
        get::<SiteAccess>(
            "/v1/staff/unlisted",
            "List the unlisted certificates that used this site",
        ),
        post::<EnforceRequest, Approval>(
            "/v1/staff/enforce",
            "Reject names that are not on the staff list",
        )
        .by_two_operators(),
        post::<RecoverRequest, Done>("/v1/staff/recover", "Appoint operators with the CA's key"),
        get::<Policy>("/v1/policy", "Get the approval policy"),
        post::<Policy, Approval>("/v1/policy", "Set the approval policy").by_two_operators(),
    ]
}

fn merchants() -> Vec<Operation> {
    let put = "only_if_absent:boolean? replace:boolean?";
    vec![
        get::<MerchantInUse>("/v1/merchant", "Get a merchant").query("mch"),
        get::<MerchantPage>("/v1/merchants", "List merchants")
            .query("q? exact:boolean? status? after?")
            .query(LIMIT),
        post::<NamesRequest, MerchantNames>("/v1/merchants/names", "Get merchants' names"),
        post::<CreateRequest, MerchantCreated>("/v1/merchant/create", "Onboard a merchant"),
        post::<MerchantSpec, Done>("/v1/merchant", "Create or replace a merchant").query(put),
        post::<MerchantsRequest, Vec<EntryAnswer>>(
            "/v1/merchants",
            "Create or replace several merchants",
        )
        .query(put),
        post::<NameRequest, Done>("/v1/merchant/name", "Rename a merchant"),
        post::<H5Request, Done>("/v1/merchant/h5", "Turn the checkout's H5 payments on or off"),
        post::<MerchantEventsRequest, Done>(
            "/v1/merchant/events",
            "Choose a merchant's optional events",
        ),
        post::<SuspendRequest, Done>("/v1/merchant/suspend", "Suspend or resume a merchant"),
        post::<LimitRequest, LimitDone>("/v1/limit", "Change a merchant's limits"),
        get::<Vec<LimitedMerchant>>("/v1/limit/hits", "List merchants that keep hitting a limit"),
        get::<Vec<TokenView>>("/v1/merchant/tokens", "List API tokens").query("mch"),
        post::<TokenRequest, TokenCreated>("/v1/merchant/token/create", "Create an API token"),
        post::<RevokeRequest, Done>("/v1/merchant/token/revoke", "Revoke an API token"),
        post::<ShopCommand, ShopResponse>("/v1/shops/{mch_id}", "Relay a merchant's command"),
        get::<Vec<CollectionCode>>("/v1/merchant/codes", "List collection codes").query("mch"),
        get::<Poster>("/v1/merchant/code/poster", "Get a collection code for printing")
            .query("mch id"),
        post::<CreateLinkRequest, LinkCreated>("/v1/merchant/link/create", "Create a payment link"),
        post::<StaffCloseLinkRequest, Done>("/v1/merchant/link/close", "Close a payment link"),
        post::<CreateCodeRequest, CodeCreated>(
            "/v1/merchant/code/create",
            "Create a collection code",
        ),
        post::<ResetCodeRequest, CodeCreated>(
            "/v1/merchant/code/reset",
            "Replace a collection code",
        ),
        post::<RevokeCodeRequest, Done>("/v1/merchant/code/revoke", "Revoke a collection code"),
        get::<WebhookView>("/v1/merchant/webhook", "Get a webhook and its delivery attempts")
            .query("mch"),
        post::<WebhookSetRequest, WebhookChanged>("/v1/merchant/webhook/set", "Set a webhook"),
        post::<WebhookOfRequest, WebhookChanged>(
            "/v1/merchant/webhook/rotate",
            "Rotate a webhook's secret",
        ),
        post::<WebhookOfRequest, WebhookChanged>("/v1/merchant/webhook/remove", "Remove a webhook"),
        post::<AccountRequest, AccountChanged>("/v1/account", "Assign a receiving account"),
        post::<AccountRequest, AccountChanged>(
            "/v1/account/propose",
            "Propose or confirm an account",
        )
        .query("approve:boolean?")
        .by_two_operators(),
        get::<Vec<AccountProposal>>("/v1/account/proposals", "List a merchant's proposed accounts")
            .query("mch expired:boolean?"),
        get::<ClusterList<AccountProposal>>(
            "/v1/cluster/proposed-accounts",
            "List proposed accounts",
        )
        .query(LIMIT),
        get::<Vec<AccountProposal>>("/v1/proposed-accounts", "List proposed accounts at this site")
            .query(PART),
        post::<RejectAccountRequest, Done>("/v1/account/reject", "Reject a proposed account"),
        get::<Vec<String>>("/v1/account/holders", "List up to 10 merchants that have an account")
            .query("service account"),
        post::<AddReceiverRequest, Approval>(
            "/v1/merchant/receiver/add",
            "Add a profit-sharing receiver",
        )
        .by_two_operators(),
        post::<RemoveReceiverRequest, Done>(
            "/v1/merchant/receiver/remove",
            "Remove a profit-sharing receiver",
        ),
        get::<RiskReport>("/v1/risk", "List risk findings")
            .query("mch? cards:boolean?")
            .query(LIMIT),
        get::<RiskStatus>("/v1/risk/rules", "Compare the sites' risk rules"),
    ]
}

fn payments() -> Vec<Operation> {
    vec![
        get::<Lookup>("/v1/lookup", "Find payments by any ID").query("q mch?"),
        get::<Vec<Hit>>("/v1/lookup/part", "Find payments at this site")
            .query("number mch?")
            .query(PART),
        post::<RefundedRequest, RefundedAmounts>("/v1/payments/refunded", "Get refunded amounts"),
        get::<Explain>("/v1/story", "Get a payment's timeline").query(PAYMENT),
        get::<Explain>("/v1/explain", "Get a payment's timeline from its shard's leader")
            .query(PAYMENT),
        get::<Vec<ServiceAnswer>>("/v1/answers", "List recent provider responses").query(PAYMENT),
        post::<RefundRequest, Done>("/v1/refund", "Refund a payment"),
        post::<PaymentActionRequest, Done>("/v1/payment/close", "Close or void a payment"),
        post::<StaffCaptureRequest, Done>("/v1/payment/capture", "Capture an authorisation"),
        post::<PaymentActionRequest, Done>("/v1/payment/finish", "Finish profit sharing"),
        post::<ResendEventRequest, Done>(
            "/v1/payment/resend",
            "Resend an event, even if delivered",
        ),
        post::<ReturnedRequest, Approval>("/v1/returned", "Record an external refund")
            .by_two_operators(),
        get::<ClusterList<InDoubt>>("/v1/cluster/in-doubt", "List payments in doubt").query(LIMIT),
        get::<Vec<InDoubt>>("/v1/in-doubt", "List payments in doubt at this site").query(PART),
        post::<DecideRequest, Done>("/v1/decide", "Decide a payment in doubt").by_two_operators(),
        post::<DecideRequest, Done>(
            "/v1/decide/check",
            "Validate a manual decision without applying it",
        ),
        post::<AskRequest, Done>("/v1/ask", "Query a channel's open payments now"),
        get::<ClusterList<GivenUpEvent>>(
            "/v1/cluster/events",
            "List events whose delivery was abandoned",
        )
        .query("mch?")
        .query(LIMIT),
        get::<Vec<GivenUpEvent>>("/v1/events", "List abandoned events at this site")
            .query("mch?")
            .query(PART),
        post::<ResendRequest, Done>("/v1/events/resend", "Resend events"),
    ]
}

fn reports() -> Vec<Operation> {
    let mut all = vec![
        Operation::new(
            "/v1/receipt-keys",
            "Get the public keys that verify receipts",
            Like("/v1/receipt-keys"),
        ),
        get::<crate::books::Changes>("/v1/books/changes", "List staff actions, newest first")
            .query("mch? after?")
            .query(LIMIT),
    ];
    for (name, summary, like, query) in [
        ("lines", "List payments and refunds", "/v1/payments/{mch_id}", ""),
        ("totals", "Get totals", "/v1/totals/{mch_id}", ""),
        ("export", "Export payments and refunds", "/v1/export/{mch_id}", ""),
        (
            "refunds",
            "List a payment's refunds",
            "/v1/payments/{mch_id}/{out_trade_no}/refunds",
            "out_trade_no from:integer?",
        ),
        (
            "receipt",
            "Get a signed receipt",
            "/v1/payments/{mch_id}/{out_trade_no}/receipt",
            "out_trade_no out_refund_no? at:integer?",
        ),
    ] {
        let below = |prefix: &str| {
            Operation::new(&format!("{prefix}/{name}"), summary, Like(like)).query(query)
        };
        all.push(below("/v1/books").query(if query.is_empty() { "mch?" } else { "mch" }));
        all.push(below("/v1/books/merchants/{mch_id}"));
    }
    all
}

fn stores() -> Vec<Operation> {
    vec![
        get::<Vec<MerchantStore>>("/v1/merchant/stores", "List stores").query("mch"),
        post::<StoreRequest, StorePage>("/v1/merchant/store/create", "Create a store"),
        post::<StoreRequest, StorePage>("/v1/merchant/store/reset", "Replace a store's URL"),
        post::<StoreRequest, Done>("/v1/merchant/store/remove", "Remove a store"),
        post::<TallyRequest, TallyResponse>(TALLIES_PATH, "Get the data shown on store pages"),
    ]
}

fn bills() -> Vec<Operation> {
    let search = "account? day? limit:integer?";
    vec![
        get::<BillList>("/v1/bills", "List reconciliation results").query(search),
        get::<BillList>("/v1/bills/part", "List this site's reconciliation results").query(search),
        get::<BillDetails>("/v1/bills/report", "Get a day's reconciliation findings")
            .query("site:integer service account day"),
        post::<AcceptBillRequest, Done>("/v1/bills/accept", "Accept a day's differences"),
        get::<Vec<AcceptedDay>>("/v1/bills/acceptances", "List who accepted a day's differences")
            .query("day"),
        Operation {
            response: Bytes,
            ..post::<BillId, Done>("/v1/bills/file", "Download a provider's bill")
        },
        post::<ReconcileRequest, ReconcileRun>("/v1/bills/reconcile", "Start reconciling bills"),
        get::<ReconcileRun>("/v1/bills/progress", "Get reconciliation progress")
            .query("site:integer"),
        get::<BooksStart>("/v1/books/start", "Get the time from which bills must be reconciled"),
        get::<PlatformStatement>("/v1/statements", "Get the statement of all merchants")
            .query("from to"),
        Operation::new(
            "/v1/statements/export",
            "Export the statement of all merchants, if it is complete",
            Csv,
        )
        .query("from to lang?"),
        get::<Vec<HolderSums>>("/v1/statements/part", "Get this site's sums by merchant")
            .query("days holder?"),
        get::<MerchantStatement>("/v1/statement", "Get a merchant's statement")
            .query("mch from to"),
        get::<Vec<HolderPart>>("/v1/statement/part", "Get this site's part of a statement")
            .query("mch from to accounts?"),
        get::<Vec<WrappedGrant>>("/v1/account/grants", "List a merchant's encrypted seller tokens")
            .query("mch"),
    ]
}

fn cluster() -> Vec<Operation> {
    vec![
        get::<Vec<KnownChannel>>("/v1/channel", "List channels"),
        post::<ChannelRequest, Done>("/v1/channel", "Rename a channel"),
        post::<ChannelDrainRequest, Done>("/v1/channel/drain", "Drain or undrain a channel"),
        post::<ReleaseRequest, Done>("/v1/channel/release", "Release channels after a restore"),
        post::<RestoreResumeRequest, Done>(
            "/v1/restore/resume",
            "Resume payments and refunds after a restore",
        ),
        post::<RestoreImportRequest, Done>(
            "/v1/restore/import",
            "Import charges and refunds lost in a restore",
        ),
        post::<RestoreFinishRequest, Done>("/v1/restore/finish", "End a channel's restore window"),
        get::<RoutesOverview>("/v1/routes", "Get routing rules and channel statistics"),
        post::<RouteRequest, Route>("/v1/route", "Preview a payment's routing"),
        get::<DrainPlan>("/v1/drain", "Preview a site drain")
            .query("site:integer drained:boolean?"),
        post::<DrainRequest, DrainDone>("/v1/drain", "Drain or undrain a site")
            .query("wait:boolean?"),
        post::<TransferRequest, Done>("/v1/transfer", "Transfer a shard's leadership"),
        post::<MemberRequest, Done>("/v1/member", "Record a request to add or remove a site"),
        post::<MemberStep, MemberProgress>("/v1/member/step", "Change one shard's membership"),
        get::<Vec<KekUsage>>("/v1/kek", "List this site's key-encryption keys"),
        post::<RewrapRequest, RewrapProgress>(
            "/v1/kek/rewrap",
            "Re-encrypt a batch of secrets with the active key",
        ),
        post::<RaiseRequest, Done>("/v1/level/raise", "Finalise an upgrade"),
        get::<crate::backup::Positions>("/v1/backup/positions", "Get the shards' log positions"),
        Operation::new("/v1/backup/rows", "Read the payment history", Bytes)
            .query("shard:integer since:integer through:integer payments:integer from:integer"),
    ]
}
