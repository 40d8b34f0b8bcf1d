//! What a session may still do when its login is no longer recent.

use super::*;

#[test]
fn an_old_session_passes_only_the_routes_that_cannot_move_money() {
    let site = site();
    let token = token(&site, "admin", Operator, now_ms() - 2 * 3_600_000);
    let changes = rows(|method, path, access| {
        method != Method::GET && !access.staff().is_empty() && !HARMLESS_POSTS.contains(&path)
    });
    // The last is a leader, to which another site has forwarded the request.
    for port in [Port::Loopback, Port::Console, Port::Certificate("site-1")] {
        let user = User::at(&site, port).with(&format!("authorization: Bearer {token}"));
        let passed = changes.iter().filter(|(method, path)| {
            user.send(method, path, "no JSON").rejection() != rejected(403, "session_too_old")
        });
        let mut passed: Vec<_> = passed.map(|(_, path)| path.as_str()).collect();
        passed.sort_unstable();
        let harmless = [
            "/v1/ask",
            "/v1/bills/file",
            "/v1/bills/reconcile",
            "/v1/channel/drain",
            "/v1/drain",
            "/v1/events/resend",
            "/v1/merchant/token/revoke",
            "/v1/payment/resend",
            "/v1/staff/disable",
            "/v1/transfer",
        ];
        assert_eq!(passed, harmless, "{port:?}");
        assert_eq!(user.get("/v1/merchants").status, 200);
    }
}
