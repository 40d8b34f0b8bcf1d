//! Accepts or reconciles a day through the admin API, in the name of a member of staff.

use super::{ReconcileArgs, show};
use crate::admin::api::{
    AcceptBillRequest, BillDetails, BillFinding, BillId, BillState, Done, ReconcileRequest,
    ReconcileRun,
};
use crate::admin::client::{Client, ClientError};
use crate::bills::Accounts;
use crate::cli::progress_line::ProgressLine;
use crate::cli::{Exit, Failure, check_write, print};
use crate::config::{AdminView, Config};
use crate::progress::Unit;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

const POLL: Duration = Duration::from_millis(250);

pub(super) fn run(
    out: &mut impl Write,
    config: &Path,
    args: &ReconcileArgs,
) -> Result<(), Failure> {
    let (Some(layout), Some(name), Some(day)) = (args.service, &args.account, args.day) else {
        unreachable!("--site and --accept require these options");
    };
    let mut view = AdminView::load(config)?;
    if args.cert.is_some() {
        (view.admin.admin_cert, view.admin.admin_key) = (args.cert.clone(), args.key.clone());
    }
    let client = Client::from_view(&view)?;
    // Only a site's host has the keys files, which map an app_id to its seller.
    let accounts = Config::load(config).map(|it| Accounts::of(&it)).unwrap_or_default();
    let scope = accounts.named(layout, name).map_err(|why| Failure::new(Exit::Usage, why))?.scope;
    let site = args.site.or(view.this_site.map(|own| own.id)).ok_or_else(|| {
        Failure::new(Exit::Usage, "with a profile, --site must name the site that reconciles")
    })?;
    let account = scope.name.clone();
    let id = BillId { site, provider: layout.kind.to_owned(), account, day: day.to_string() };
    let Some(note) = args.note.clone() else {
        reconcile(&client, &id)?;
        return report(out, &client, &id, args.json);
    };
    let differences = accept(&client, id, note).map_err(failure)?;
    show::acceptance(out, &scope, day, differences, args.json)
}

/// Returns the number of differences.
fn accept(client: &Client, id: BillId, note: String) -> Result<u64, ClientError> {
    let result = client.get::<BillDetails>(&id.report_path())?.result;
    let request = AcceptBillRequest { id, fingerprint: result.fingerprint, note };
    client.post::<Done>("/v1/bills/accept", &request).map(|_| result.differences)
}

/// Exit code 1 is reserved for differences.
fn failure(error: ClientError) -> Failure {
    let exit = match &error {
        ClientError::Rejected { status: ..500, code, .. } if code != "reconciling" => Exit::Usage,
        _ => Exit::Environment,
    };
    Failure::new(exit, error)
}

fn reconcile(client: &Client, id: &BillId) -> Result<(), Failure> {
    let request = ReconcileRequest { bills: vec![id.clone()] };
    let mut run: ReconcileRun = client.post("/v1/bills/reconcile", &request).map_err(failure)?;
    let started_ms = run.started_ms;
    let _line = ProgressLine::show("waiting for the site to reconcile", Unit::None);
    while run.finished < run.total {
        std::thread::sleep(POLL);
        run = client.get(&format!("/v1/bills/progress?site={}", id.site)).map_err(failure)?;
        if run.started_ms != started_ms {
            let why = "the site has restarted or begun another run: retry";
            return Err(Failure::new(Exit::Environment, why));
        }
    }
    run.failures.pop().map_or(Ok(()), |it| Err(Failure::new(Exit::Environment, it.message)))
}

fn report(
    out: &mut impl Write,
    client: &Client,
    id: &BillId,
    is_json: bool,
) -> Result<(), Failure> {
    let details: BillDetails = client.get(&id.report_path()).map_err(|error| match error {
        ClientError::Rejected { status: 404, .. } => {
            let why = "the run saved no result for this account: at Alipay, specify the seller ID";
            Failure::new(Exit::Usage, why)
        }
        error => failure(error),
    })?;
    let (verdict, exit) = match details.result.state {
        BillState::Differs => ("Not accepted.", Some(Exit::Failed)),
        BillState::Overdue => ("A required bill is overdue.", Some(Exit::Environment)),
        BillState::Accepted => ("Accepted.", None),
        BillState::Unfinished => ("Reconcile this day again later.", None),
        BillState::Matched => ("The bill matches the books.", None),
    };
    if is_json {
        check_write(serde_json::to_writer(&mut *out, &details).map_err(Into::into))?;
    } else {
        for BillFinding { finding, number: row_id, mch, text, .. } in
            details.report.iter().flat_map(|it| &it.findings)
        {
            let mch = show::merchant(mch.as_deref());
            print(out, format_args!("{finding:<10}  {row_id}{mch}\n{:12}{text}\n\n", ""))?;
        }
        let differences = show::counted(details.result.differences, "difference");
        print(out, format_args!("{differences}. {verdict}"))?;
    }
    print(out, format_args!("\n"))?;
    exit.map_or(Ok(()), |exit| Err(Failure::new(exit, "")))
}
