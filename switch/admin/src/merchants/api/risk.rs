//! The bodies of `GET /v1/risk` and `GET /v1/risk/rules`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use switch_base::risk::{Finding, Frozen, Means, Mode};

/// What a site's risk rules have found, of all merchants or of one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RiskReport {
    /// The payments up to this time are counted, Unix milliseconds; absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub as_of: Option<u64>,
    /// Each rule's mode. A rule is `off` for a merchant that is exempt from it.
    pub modes: BTreeMap<String, Mode>,
    /// The frozen merchants, newest first.
    pub frozen: Vec<Frozen>,
    /// Newest first.
    pub findings: Vec<RiskFinding>,
    /// Whether `findings` was truncated at `limit`.
    pub more: bool,
    /// The merchant's totals today and its daily averages; empty without `mch`.
    pub means: Vec<Means>,
}

/// A risk finding, with a readable description.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RiskFinding {
    /// The rule's name.
    pub rule: String,
    /// The finding.
    #[serde(flatten)]
    pub finding: Finding,
    /// Its figures in words.
    pub figures_text: String,
    /// Its outcome in words.
    pub outcome_text: String,
}

impl From<Finding> for RiskFinding {
    fn from(finding: Finding) -> Self {
        Self {
            rule: finding.figures.rule().name().to_owned(),
            finding,
            figures_text: finding.figures.to_string(),
            outcome_text: finding.outcome.to_string(),
        }
    }
}

/// The risk rules that a site uses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RiskStatus {
    /// 8 hex digits that are the same for the same rules.
    pub digest: String,
    /// The sites that may lead, and have other rules or none. `GET /status` queries no other site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub differs_at: Vec<u16>,
}
