//! Request and response bodies for the staff list.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most that may be refunded of one payment, in minor units by currency.
pub type RefundLimits = BTreeMap<String, i64>;

/// The roles of certificates that have access without being listed, by name.
pub type Unlisted = BTreeMap<String, StaffRole>;

/// What a member of staff may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum StaffRole {
    /// Reads.
    Viewer,
    /// Reads, resends events, and refunds up to a limit.
    Support,
    /// Reads, reconciles, exports, and accepts a day's differences.
    Finance,
    /// Only creates merchants.
    Onboarding,
    /// Does everything.
    Operator,
}

impl StaffRole {
    /// All roles.
    pub const ALL: [Self; 5] =
        [Self::Viewer, Self::Support, Self::Finance, Self::Onboarding, Self::Operator];

    /// Returns the role's name in JSON and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Support => "support",
            Self::Finance => "finance",
            Self::Onboarding => "onboarding",
            Self::Operator => "operator",
        }
    }
}

/// `GET /v1/staff`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StaffList {
    /// Ordered by name.
    pub people: Vec<StaffMember>,
    /// Whether all other names are rejected. Otherwise their certificates keep their own role.
    pub enforced: bool,
    /// The roles of such certificates, if they have used a reachable site since it started.
    pub unlisted: Unlisted,
    /// Changes that wait for a second operator. Only the leader of shard 0 knows them.
    pub proposals: Vec<StaffProposal>,
}

/// A member of staff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StaffMember {
    /// A certificate and a passkey of one name are one person.
    pub name: String,
    /// Absent: the certificate's role, or none if the list is enforced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<StaffRole>,
    /// Their certificates and sessions are rejected.
    pub disabled: bool,
    /// For support: the most that may be refunded of one payment, in minor units by currency.
    pub refund_limits: RefundLimits,
    /// The IDs of their passkeys.
    pub keys: Vec<String>,
}

/// A proposed change. It omits the key, which the second operator must get from its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StaffProposal {
    /// Whom it is about.
    pub name: String,
    /// Who proposed it.
    pub operator: String,
}

/// `POST /v1/staff`. If it grants anything, two operators must send the same request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct StaffRequest {
    /// 1 to 32 of `a-z 0-9 _ -`.
    pub name: String,
    /// Replaces the role and the refund limits. Required with `add_key`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role: Option<StaffRole>,
    /// With the role support: minor units by currency. Other currencies cannot be refunded.
    #[serde(default)]
    pub refund_limits: RefundLimits,
    /// A public key, as the login page shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add_key: Option<String>,
    /// The ID of a passkey.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remove_key: Option<String>,
    /// Enables a disabled person.
    #[serde(default)]
    pub enable: bool,
}

/// `POST /v1/staff/disable`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct DisableRequest {
    /// The person, who need not be listed until the list is enforced.
    pub name: String,
}

/// `POST /v1/staff/enforce`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EnforceRequest {
    /// Exactly the enabled operators on the list, so that nobody confirms one unseen.
    pub operators: Vec<String>,
}

/// `GET /v1/staff/unlisted`: access that the list does not show.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SiteAccess {
    /// The roles of the unlisted certificates that have used this site since it started.
    pub unlisted: Unlisted,
    /// The owner of `admin.admin_cert` at that start, if it is an admin certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_identity: Option<String>,
}

/// `POST /v1/staff/recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoverRequest {
    /// The names that become enabled operators.
    pub operators: Vec<String>,
    /// The names that are disabled in the same step.
    #[serde(default)]
    pub disable: Vec<String>,
}
