//! An entry of the staff list, and the rights that follow from it.

use super::is_enforced;
use crate::api::{RefundLimits, StaffMember, StaffRequest, StaffRole};
use crate::auth::passkey::PublicKey;
use crate::engine::settings::{Change, Kind, Settings};
use crate::shared::request::{ApiError, currency};
use crate::tls::Role;
use protocol::money::Amount;
use serde::{Deserialize, Serialize};

const KEYS_MAX: usize = 4;
const CURRENCIES_MAX: usize = 16;

/// Stored as JSON in the log, so a new field or role needs a new format level. The default is an
/// unlisted person.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Person {
    /// `None` for an unlisted person. Everybody with a passkey has a role.
    role: Option<StaffRole>,
    refund_limits: RefundLimits,
    pub(crate) keys: Vec<PublicKey>,
    pub(crate) disabled: bool,
    /// When they were last disabled. Enabling does not revive earlier sessions.
    pub(crate) disabled_ms: u64,
    /// Whether the list is enforced: an unlisted name has no rights instead of its certificate's.
    #[serde(skip)]
    needs_role: bool,
}

/// What a caller may do as a member of staff.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rights {
    /// `None` if the caller has no rights.
    pub(crate) role: Option<StaffRole>,
    pub(crate) refund_limits: RefundLimits,
}

impl Person {
    pub(crate) fn named(name: &str, settings: &Settings) -> Self {
        let stored = settings.get(Kind::Staff, name).map(|it| Self::decode(it.value));
        Self { needs_role: is_enforced(settings), ..stored.unwrap_or_default() }
    }

    pub(super) fn all(settings: &Settings) -> impl Iterator<Item = (&str, Self)> {
        let needs_role = is_enforced(settings);
        settings
            .of(Kind::Staff)
            .map(move |it| (it.name, Self { needs_role, ..Self::decode(it.value) }))
    }

    /// An unreadable entry must not pass for an unlisted person.
    fn decode(value: &str) -> Self {
        serde_json::from_str(value).unwrap_or_else(|_| Self { disabled: true, ..Self::default() })
    }

    pub(super) fn to_change(&self, name: &str) -> Change {
        // Strings and numbers always serialise.
        Change::set(Kind::Staff, name, &serde_json::to_string(self).unwrap_or_default(), b"")
    }

    /// Returns the rights that both the list and the certificate or session allow.
    pub(crate) fn rights(&self, credential: Role) -> Rights {
        let role = match (credential, self.highest_role()) {
            _ if self.disabled => None,
            (Role::Admin, role) => role,
            (Role::Viewer, Some(role)) if role != StaffRole::Onboarding => Some(StaffRole::Viewer),
            _ => None,
        };
        let limits = (role == Some(StaffRole::Support)).then(|| self.refund_limits.clone());
        Rights { role, refund_limits: limits.unwrap_or_default() }
    }

    /// Returns `None` if no credential of this name has access.
    pub(crate) fn highest_role(&self) -> Option<StaffRole> {
        self.role.or((!self.needs_role).then_some(StaffRole::Operator))
    }

    pub(super) fn is_operator(&self) -> bool {
        self.rights(Role::Admin).role == Some(StaffRole::Operator)
    }

    pub(super) fn is_listed(&self) -> bool {
        self.role.is_some()
    }

    /// Enables the person with this role. A disabled person's passkeys may be stolen, and are
    /// removed.
    pub(super) fn appoint(self, role: StaffRole) -> Self {
        let keys = if self.disabled { Vec::new() } else { self.keys };
        Self { role: Some(role), keys, refund_limits: RefundLimits::new(), disabled: false, ..self }
    }

    pub(super) fn disable(self, now_ms: u64) -> Self {
        Self { disabled: true, disabled_ms: now_ms.max(self.disabled_ms), ..self }
    }

    /// Returns the entry with the request applied.
    pub(super) fn with(&self, request: &StaffRequest) -> Result<Self, ApiError> {
        let mut next = Self { disabled: self.disabled && !request.enable, ..self.clone() };
        check_limits(request)?;
        if request.role.is_some() {
            (next.role, next.refund_limits) = (request.role, request.refund_limits.clone());
        }
        next.highest_role()
            .ok_or_else(|| ApiError::bad_request("role: required for a new name"))?;
        if let Some(id) = &request.remove_key {
            let at = next.keys.iter().position(|key| key.id() == *id);
            next.keys.remove(at.ok_or_else(|| ApiError::bad_request("remove_key: no such key"))?);
        }
        if let Some(text) = &request.add_key {
            // Otherwise one operator could choose the role before the two add the key.
            request.role.ok_or_else(|| ApiError::bad_request("add_key: requires `role`"))?;
            next.add_key(text)?;
        }
        Ok(next)
    }

    fn add_key(&mut self, text: &str) -> Result<(), ApiError> {
        let key = PublicKey::parse(text).ok_or_else(|| {
            ApiError::bad_request(
                "add_key: expected the whole public key, as the login page shows it",
            )
        })?;
        if !self.keys.contains(&key) {
            self.keys.push(key);
        }
        match self.keys.len() {
            ..=KEYS_MAX => Ok(()),
            _ => {
                Err(ApiError::bad_request(format!("add_key: a person has at most {KEYS_MAX} keys")))
            }
        }
    }

    /// Whether this entry allows anything that the earlier one did not.
    pub(super) fn exceeds(&self, earlier: &Self) -> bool {
        let mut limits = self.refund_limits.iter();
        let raises = match (earlier.highest_role(), self.highest_role()) {
            (Some(StaffRole::Operator), _)
            | (Some(StaffRole::Support | StaffRole::Finance), Some(StaffRole::Viewer)) => false,
            (before, after) if before != after => true,
            _ => limits.any(|(code, limit)| Some(limit) > earlier.refund_limits.get(code)),
        };
        let adds_key = self.keys.iter().any(|key| !earlier.keys.contains(key));
        raises || adds_key || (earlier.disabled && !self.disabled)
    }

    pub(super) fn view(&self, name: &str) -> StaffMember {
        StaffMember {
            name: name.to_owned(),
            role: self.role,
            disabled: self.disabled,
            refund_limits: self.refund_limits.clone(),
            keys: self.keys.iter().map(PublicKey::id).collect(),
        }
    }

    pub(super) fn describe(&self, name: &str) -> String {
        let role = self.role.map_or("of their certificate", StaffRole::name);
        let mut parts = vec![format!("{name} has the role {role}")];
        parts.extend(self.refund_limits.iter().filter_map(|(code, limit)| {
            Some(format!("refund limit {}", currency(code).ok()?.display(*limit)))
        }));
        parts.extend(self.keys.iter().map(|key| format!("passkey {}", key.id())));
        parts.extend(self.disabled.then(|| "and is disabled".to_owned()));
        parts.join(", ")
    }
}

fn check_limits(StaffRequest { role, refund_limits, .. }: &StaffRequest) -> Result<(), ApiError> {
    if !refund_limits.is_empty() && *role != Some(StaffRole::Support) {
        return Err(ApiError::bad_request("refund_limits: allowed only for the role `support`"));
    }
    let is_valid = |(code, limit): (&String, &i64)| {
        currency(code).is_ok_and(|it| it.exponent().is_some()) && Amount::new(*limit).is_some()
    };
    if refund_limits.len() > CURRENCIES_MAX || !refund_limits.iter().all(is_valid) {
        return Err(ApiError::bad_request(format!(
            "refund_limits: up to {CURRENCIES_MAX} ISO 4217 codes, each with a positive amount"
        )));
    }
    Ok(())
}
