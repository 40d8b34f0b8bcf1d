//! Checks a whole table of decisions against the sites, before any of its lines is sent.

use crate::admin::api::{DecideRequest, Done, Explain, Said};
use crate::admin::client::{Client, ClientError};
use crate::cli::admin::show::amount;
use crate::cli::admin::{Exit, Failure, doubt, explain};
use protocol::money::Currency;
use std::collections::HashMap;

/// What the sites know about the money of a payment, in minor units.
struct Known {
    asked: i64,
    /// The amount that the channel named.
    said: Option<i64>,
    currency: String,
}

/// By merchant and number.
type Listed = HashMap<(String, String), Known>;

/// # Errors
/// Every line that would be refused, or why the table cannot be checked.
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
        let problem = match (refusal(client.post("/v1/decide/check", request))?, compared(request))
        {
            (None, Some(named)) => known(client, &mut listed, request)?.contradiction(named),
            (refusal, _) => refusal,
        };
        let (mch, number) = (&request.mch, &request.out_trade_no);
        problems.extend(problem.map(|why| format!("{mch} {number}: {why}")));
    }
    if problems.is_empty() {
        return Ok(());
    }
    let (some, all, problems) = (problems.len(), requests.len(), problems.join("\n  "));
    let text = format_args!(
        "{some} of {all} decisions were rejected:\n  {problems}\nNothing is proposed or decided."
    );
    Err(Failure::new(Exit::Missed, text))
}

/// Why a site refuses a line, if it does.
fn refusal(answer: Result<Done, ClientError>) -> Result<Option<String>, Failure> {
    match answer {
        Ok(_) => Ok(None),
        Err(ClientError::Refused { code, .. }) if code == "no_such_path" => Err(Failure::new(
            Exit::Environment,
            "a site runs a version before 0.2.0, which cannot check a table. Nothing is proposed \
             or decided: upgrade every site, or decide each payment without --file",
        )),
        Err(error @ ClientError::Refused { .. }) => Ok(Some(error.to_string())),
        Err(error) => Err(error.into()),
    }
}

fn listed(client: &Client) -> Result<Listed, Failure> {
    let charges = doubt::oldest(client)?.into_iter().filter(|item| item.out_refund_no.is_none());
    let known = charges.map(|item| {
        ((item.mch_id, item.out_trade_no), Known::new(item.amount, item.said, item.currency))
    });
    Ok(known.collect())
}

/// A time line reads the log, so it is fetched only for a payment that the list has no room for.
fn known(client: &Client, listed: &mut Listed, request: &DecideRequest) -> Result<Known, Failure> {
    if let Some(known) = listed.remove(&(request.mch.clone(), request.out_trade_no.clone())) {
        return Ok(known);
    }
    let Explain { amount, said, currency, .. } =
        explain::fetch(client, &request.mch, &request.out_trade_no)?;
    Ok(Known::new(amount, said, currency))
}

impl Known {
    fn new(asked: i64, said: Option<Said>, currency: String) -> Self {
        Self { asked, said: said.and_then(|said| said.moved), currency }
    }

    /// Why a table's amount is not believed. A spreadsheet saves 1200.00 as `1200`, which is 12.00.
    fn contradiction(&self, named: i64) -> Option<String> {
        let shown = |minor| format!("{} {}", amount(minor, &self.currency), self.currency);
        let (whose, minor) = match self.said {
            Some(said) if said != named => ("the provider reported", said),
            None if self.is_asked_in_major_units(named) => ("the payment is for", self.asked),
            _ => return None,
        };
        Some(format!(
            "amount {named} is {}, but {whose} {}. Write {minor} (minor units); if {} really is \
             the amount, both operators must add --override-amounts",
            shown(named),
            shown(minor),
            shown(named)
        ))
    }

    /// Whether this is the amount asked in major units, rounded either way.
    fn is_asked_in_major_units(&self, named: i64) -> bool {
        let currency = self.currency.as_bytes().try_into().ok().and_then(Currency::new);
        let unit = 10_u64.pow(currency.and_then(Currency::exponent).map_or(0, u32::from));
        named != self.asked && named.saturating_mul(unit as i64).abs_diff(self.asked) < unit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_without_the_check_is_told_as_too_old() {
        let answer = crate::admin::testing::site().operator().post("/v1/decide/unknown", &());
        let failure = refusal(answer).expect_err("no line is at fault");
        assert!(failure.message.contains("upgrade every site"), "{}", failure.message);
    }
}
