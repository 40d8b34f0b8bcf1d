//! `admin.first_staff`: the names and roles with which a cluster begins.

use serde::Deserialize;
use std::collections::BTreeMap;

/// The names must fit into one log record, together with two policies.
const NAMES_MAX: usize = 30;

/// Valid names and roles, with at least two operators.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "BTreeMap<String, String>")]
pub struct FirstStaff(BTreeMap<String, String>);

impl FirstStaff {
    /// The roles, as the admin API names them.
    pub const ROLES: [&str; 5] = ["viewer", "support", "finance", "onboarding", "operator"];

    /// Each name with its role.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, role)| (name.as_str(), role.as_str()))
    }
}

impl TryFrom<BTreeMap<String, String>> for FirstStaff {
    type Error = String;

    fn try_from(roles: BTreeMap<String, String>) -> Result<Self, String> {
        let is_plain = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-');
        for (name, role) in &roles {
            if !(1..=32).contains(&name.len()) || !name.bytes().all(is_plain) {
                return Err(format!("the name {name:?} must be 1 to 32 of a-z 0-9 _ -"));
            }
            if !Self::ROLES.contains(&role.as_str()) {
                return Err(format!(
                    "the role of {name} must be one of {}",
                    Self::ROLES.join(", ")
                ));
            }
        }
        if roles.values().filter(|role| *role == "operator").count() < 2 {
            return Err("name at least two operators, because approvals need two".into());
        }
        if roles.len() > NAMES_MAX {
            return Err(format!(
                "the initial staff list has at most {NAMES_MAX} names: add others later"
            ));
        }
        Ok(Self(roles))
    }
}
