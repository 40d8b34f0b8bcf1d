//! Checks decisions against the sites, before any of them is sent.

use crate::admin::api::{DecideRequest, Done, Explain, LatestEvidence};
use crate::admin::client::{Client, ClientError};
use crate::cli::admin::show::amount;
use crate::cli::admin::{Exit, Failure, doubt, explain};
use std::collections::HashMap;

/// What the sites know about the money of a payment, in minor units.
struct Amounts {
    requested: i64,
    /// The amount that the channel reported.
    reported: Option<i64>,
    currency: String,
}

/// The amounts of the payments in doubt, by merchant and order ID.
type Listed = HashMap<(String, String), Amounts>;

/// # Errors
/// Lists every row that would be rejected, or says why the table cannot be checked.
pub(super) fn table(
    client: &Client,
    requests: &[DecideRequest],
    override_amounts: bool,
) -> Result<(), Failure> {
    let compared = |request: &DecideRequest| request.amount.filter(|_| !override_amounts);
    let compares = requests.iter().any(|request| compared(request).is_some());
    let mut listed = if compares { listed(client)? } else { Listed::new() };
    let mut problems = Vec::new();
    for request in requests {
        let problem =
            match (rejection(client.post("/v1/decide/check", request))?, compared(request)) {
                (None, Some(given)) => {
                    amounts_of(client, &mut listed, request)?.contradiction(given)
                }
                (rejection, _) => rejection,
            };
        let (mch, order_id) = (&request.mch, &request.out_trade_no);
        problems.extend(problem.map(|why| format!("{mch} {order_id}: {why}")));
    }
    if problems.is_empty() {
        return Ok(());
    }
    let (count, all, problems) = (problems.len(), requests.len(), problems.join("\n  "));
    let text = format_args!(
        "{count} of {all} decisions were rejected:\n  {problems}\nNothing is proposed or decided."
    );
    Err(Failure::new(Exit::Failed, text))
}

/// Rejects a typed amount that is neither the provider's nor the order's, because it may be a slip.
pub(super) fn typed(client: &Client, request: &DecideRequest, given: i64) -> Result<(), Failure> {
    let known = amounts_of(client, &mut listed(client)?, request)?;
    match known.contradiction(given).filter(|_| given != known.requested) {
        Some(why) => Err(Failure::new(Exit::Failed, why)),
        None => Ok(()),
    }
}

/// Returns the reason if the site rejected a row.
fn rejection(response: Result<Done, ClientError>) -> Result<Option<String>, Failure> {
    match response {
        Ok(_) => Ok(None),
        Err(error @ ClientError::Rejected { .. }) => Ok(Some(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn listed(client: &Client) -> Result<Listed, Failure> {
    let charges = doubt::oldest(client)?.into_iter().filter(|item| item.out_refund_no.is_none());
    let known = charges.map(|item| {
        ((item.mch_id, item.out_trade_no), Amounts::new(item.amount, item.evidence, item.currency))
    });
    Ok(known.collect())
}

/// Fetching a timeline reads the log, so it is done only for a payment that the list omits.
fn amounts_of(
    client: &Client,
    listed: &mut Listed,
    request: &DecideRequest,
) -> Result<Amounts, Failure> {
    if let Some(known) = listed.remove(&(request.mch.clone(), request.out_trade_no.clone())) {
        return Ok(known);
    }
    let Explain { amount, evidence: reported, currency, .. } =
        explain::fetch(client, &request.mch, &request.out_trade_no)?;
    Ok(Amounts::new(amount, reported, currency))
}

impl Amounts {
    fn new(requested: i64, reported: Option<LatestEvidence>, currency: String) -> Self {
        Self { requested, reported: reported.and_then(|reported| reported.moved), currency }
    }

    /// Explains why an amount is implausible. A spreadsheet saves 1200.00 as `1200`, which is
    /// 12.00.
    fn contradiction(&self, given: i64) -> Option<String> {
        let shown = |minor| format!("{} {}", amount(minor, &self.currency), self.currency);
        let (whose, minor) = match self.reported {
            Some(reported) if reported != given => ("the provider reported", reported),
            None if given != self.requested => ("the payment is for", self.requested),
            _ => return None,
        };
        Some(format!(
            "amount {given} is {}, but {whose} {}. Write {minor} (minor units); if {} really is \
             the amount, both operators must add --override-amounts",
            shown(given),
            shown(minor),
            shown(given)
        ))
    }
}
