//! Parses the query string of a request to the books. Unknown parameters are errors, because a
//! misspelt filter would widen the result.

use crate::bookkeeper::queries::{Parameters, Querier};
use crate::channel::percent;
use crate::shared::request::{self, ApiError};
use protocol::id::{MchId, OutTradeNo};

/// Names and values, as forms encode them: `+` is a space.
pub(super) fn decode(query: &str) -> Result<Parameters, ApiError> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let decoded = |text: &str| percent::decode(text.replace('+', " "));
        decoded(name).zip(decoded(value)).ok_or_else(|| {
            ApiError::bad_request(format!("{name:.64}: expected percent-encoded UTF-8"))
        })
    };
    query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect()
}

/// Reads named parameters one by one, for requests that take no filter.
pub(in crate::finance) struct ParamReader {
    left: Parameters,
    known: Vec<&'static str>,
}

impl ParamReader {
    pub(in crate::finance) fn new(parameters: Parameters) -> Self {
        Self { left: parameters, known: Vec::new() }
    }

    pub(in crate::finance) fn take<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, ApiError>,
    ) -> Result<Option<T>, ApiError> {
        self.known.push(name);
        let mut found = self.left.extract_if(.., |(other, _)| other == name);
        match (found.next(), found.next()) {
            (first, None) => first.map(|(_, text)| read(&text)).transpose(),
            _ => Err(ApiError::bad_request(format!("{name}: appears more than once"))),
        }
    }

    /// Reads the merchant and order ID. A merchant cannot name another merchant.
    pub(super) fn payment(&mut self, querier: Querier) -> Result<(MchId, OutTradeNo), ApiError> {
        let missing = |name| ApiError::bad_request(format!("{name}: it is missing"));
        let mch_id = match querier {
            Querier::Merchant(mch_id) => mch_id,
            Querier::Operator => {
                self.take("mch", request::mch_id)?.ok_or_else(|| missing("mch"))?
            }
        };
        let order_id = self.take("out_trade_no", request::out_trade_no)?;
        Ok((mch_id, order_id.ok_or_else(|| missing("out_trade_no"))?))
    }

    pub(super) fn time(&mut self, name: &'static str) -> Result<Option<u64>, ApiError> {
        let wrong = |_| ApiError::bad_request(format!("{name}: expected Unix milliseconds"));
        self.take(name, |text| text.parse().map_err(wrong))
    }

    /// Rejects any parameter that was not read.
    pub(in crate::finance) fn finish(self) -> Result<(), ApiError> {
        let Some((name, _)) = self.left.first() else { return Ok(()) };
        let (name, known) = (name.escape_debug().to_string(), self.known.join(", "));
        Err(ApiError::bad_request(format!(
            "{name:.64}: unknown parameter; expected one of {known}"
        )))
    }
}
