//! The OpenAPI descriptions of the health and cluster routes.

use crate::api::*;
use crate::openapi::Content::{Bytes, Text};
use crate::openapi::{Operation, get, post};

pub(crate) fn health() -> Vec<Operation> {
    vec![
        Operation::new("/ready", "Check readiness for payments or queries", Text).query("for?"),
        Operation::new("/metrics", "Get Prometheus metrics", Text),
        get::<Status>("/status", "Get this site's status"),
        get::<Vec<RaisedAlarm>>("/alarms", "List the alarms of all sites"),
        get::<super::health::Live>("/v1/live", "Get all sites' statistics since a given time")
            .query("since:integer?"),
        get::<super::live::Sample>("/v1/sample", "Get this site's statistics since a given time")
            .query("since:integer?"),
    ]
}

pub(crate) fn cluster() -> Vec<Operation> {
    vec![
        get::<Vec<KnownChannel>>("/v1/channel", "List channels"),
        post::<ChannelRequest, Done>("/v1/channel", "Rename a channel"),
        post::<ChannelDrainRequest, Done>("/v1/channel/drain", "Drain or undrain a channel"),
        post::<RestoreResumeRequest, Done>(
            "/v1/restore/resume",
            "Resume payments and refunds after a restore",
        ),
        get::<RestorePlan>("/v1/restore/plan", "List the accounts that a restore needs lists for"),
        post::<RestoreBillsRequest, ReconcileRun>(
            "/v1/restore/bills",
            "Start searching a wallet's bills for what a restore has lost",
        ),
        Operation::new("/v1/restore/lost", "Download the result of that search as CSV", Bytes)
            .query("service"),
        post::<RestoreImportRequest, Vec<RowProblem>>(
            "/v1/restore/check",
            "List the entries that an import would reject",
        ),
        post::<RestoreImportRequest, Done>(
            "/v1/restore/import",
            "Import charges and refunds lost in a restore",
        ),
        post::<RestoreFinishRequest, Done>("/v1/restore/finish", "End a channel's restore window"),
        get::<Unclaimed>("/v1/restore/unclaimed", "List lost charges that no merchant knows of"),
        post::<RestoreDismissRequest, Done>("/v1/restore/dismiss", "Dismiss an unclaimed charge"),
        get::<RoutesOverview>("/v1/routes", "Get routing rules and channel statistics"),
        post::<RouteRequest, Route>("/v1/route", "Preview a payment's routing"),
        get::<DrainPlan>("/v1/drain", "Preview a site drain")
            .query("site:integer drained:boolean? force:boolean?"),
        post::<DrainRequest, DrainDone>("/v1/drain", "Drain or undrain a site")
            .query("wait:boolean?"),
        post::<TransferRequest, Done>("/v1/transfer", "Transfer a shard's leadership"),
        post::<MemberRequest, Done>("/v1/member", "Record a request to add or remove a site"),
        post::<MemberStep, MemberProgress>("/v1/member/step", "Change one shard's membership"),
        post::<SwitchStep, MemberProgress>("/v1/switch/step", "Move one shard's votes"),
        get::<Vec<KekUsage>>("/v1/kek", "List this site's key-encryption keys"),
        post::<RewrapRequest, RewrapProgress>(
            "/v1/kek/rewrap",
            "Re-encrypt a batch of secrets with the active key",
        ),
        post::<RaiseRequest, Done>("/v1/level/raise", "Finalise an upgrade"),
        get::<super::backup::Positions>("/v1/backup/positions", "Get the shards' log positions"),
        Operation::new("/v1/backup/rows", "Read the payment history", Bytes)
            .query("shard:integer since:integer through:integer payments:integer from:integer"),
    ]
}
