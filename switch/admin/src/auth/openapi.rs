//! The OpenAPI descriptions of the session and staff routes.

use crate::api::*;
use crate::openapi::{Operation, get, post};

pub(crate) fn staff() -> Vec<Operation> {
    vec![
        get::<SessionView>("/v1/session", "Get the current session"),
        post::<LinkRequest, LoginLink>(
            "/v1/session/link",
            "Create a login link, with a certificate",
        ),
        post::<LoginRequest, Login>("/v1/session", "Log in with a link's code"),
        post::<ChallengeRequest, Challenge>("/v1/session/challenge", "Begin a passkey login"),
        post::<PasskeyLogin, Login>("/v1/session/passkey", "Complete a passkey login"),
        get::<StaffList>("/v1/staff", "List staff"),
        post::<StaffRequest, Approval>("/v1/staff", "Add or change a staff member")
            .by_two_operators(),
        post::<DisableRequest, Done>("/v1/staff/disable", "Disable a staff member"),
        get::<SiteAccess>(
            "/v1/staff/unlisted",
            "List the unlisted certificates that used this site",
        ),
        post::<EnforceRequest, Approval>(
            "/v1/staff/enforce",
            "Reject names that are not on the staff list",
        )
        .by_two_operators(),
        post::<RecoverRequest, Done>("/v1/staff/recover", "Appoint operators with the CA's key"),
    ]
}
