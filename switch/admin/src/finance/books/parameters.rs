//! Reads the query string of a question to the books. Nothing in it is ignored: a misspelt filter
//! would widen the answer.

use crate::bookkeeper::queries::{Parameters, Querier};
use crate::shared::request::{self, Refusal, percent_decode};
use protocol::id::{MchId, OutTradeNo};

/// Names and values, as forms encode them: `+` is a space.
pub(super) fn decode(query: &str) -> Result<Parameters, Refusal> {
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let decoded = |text: &str| percent_decode(&text.replace('+', " "));
        decoded(name).zip(decoded(value)).ok_or_else(|| {
            Refusal::bad_request(format!("{name:.64}: expected percent-encoded UTF-8"))
        })
    };
    query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect()
}

/// The parameters of a question that has no filter.
pub(super) struct Named {
    left: Parameters,
    known: Vec<&'static str>,
}

impl Named {
    pub(super) fn new(parameters: Parameters) -> Self {
        Self { left: parameters, known: Vec::new() }
    }

    pub(super) fn take<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, Refusal>,
    ) -> Result<Option<T>, Refusal> {
        self.known.push(name);
        let mut found = self.left.extract_if(.., |(other, _)| other == name);
        match (found.next(), found.next()) {
            (first, None) => first.map(|(_, text)| read(&text)).transpose(),
            _ => Err(Refusal::bad_request(format!("{name}: appears more than once"))),
        }
    }

    /// The payment that is asked about. A merchant cannot name another one.
    pub(super) fn payment(&mut self, asker: Querier) -> Result<(MchId, OutTradeNo), Refusal> {
        let missing = |name| Refusal::bad_request(format!("{name}: it is missing"));
        let mch_id = match asker {
            Querier::Merchant(mch_id) => mch_id,
            Querier::Operator => {
                self.take("mch", request::mch_id)?.ok_or_else(|| missing("mch"))?
            }
        };
        let number = self.take("out_trade_no", request::out_trade_no)?;
        Ok((mch_id, number.ok_or_else(|| missing("out_trade_no"))?))
    }

    pub(super) fn time(&mut self, name: &'static str) -> Result<Option<u64>, Refusal> {
        let wrong = |_| Refusal::bad_request(format!("{name}: expected Unix milliseconds"));
        self.take(name, |text| text.parse().map_err(wrong))
    }

    /// Refuses what was not taken.
    pub(super) fn end(self) -> Result<(), Refusal> {
        let Some((name, _)) = self.left.first() else { return Ok(()) };
        let (name, known) = (name.escape_debug().to_string(), self.known.join(", "));
        Err(Refusal::bad_request(format!("{name:.64}: unknown parameter; expected one of {known}")))
    }
}
