//! Tests of the requests, responses and callbacks of a service provider's sellers.

use super::callbacks::changed;
use super::requests::Signed;
use super::*;
use protocol::code::Scene;
use switch_contract::testing::content;

const SELLER: &str = "2088000000000007";
const OTHER_SELLER: &str = "2088000000000008";
const ACCOUNT: &str = "2021000000000001/2088000000000007";
const TOKEN: &str = "202601BB0123456789abcdef0123456789abcX07";

fn platform() -> Box<dyn Adapter> {
    adapter(&ORDER, &format!("{WITH_PUBLIC_KEY}service_provider = true"))
}

fn of_seller(kind: u8) -> ProviderCall<'static> {
    ProviderCall { account: ACCOUNT, grant: TOKEN, ..call(kind) }
}

#[test]
fn every_request_and_link_is_signed_with_the_token_or_not_at_all() {
    let (adapter, encoded) = (platform(), content("", "", &[]));
    for kind in kind::CHARGE..=kind::QUERY_REFUND {
        for method in [Method::QrCode, Method::Wallet] {
            let payer = PayerDetails::read(method, Scene::Web, [0; 16], &encoded);
            let call = ProviderCall { payer, ..of_seller(kind) };
            let signed = match adapter.request(&call, NOW, &[0; 16]).unwrap() {
                Call::Reply(it) => Signed::read(it.offer.unwrap().text.split_once('?').unwrap().1),
                request => Signed::of(request),
            };
            assert_eq!(
                ["app_id", "app_auth_token"].map(|it| signed.get(it)),
                [APP_ID, TOKEN].map(Some)
            );
            for (account, grant) in [(ACCOUNT, ""), (APP_ID, ""), (APP_ID, TOKEN)] {
                assert!(
                    adapter
                        .request(&ProviderCall { account, grant, ..call }, NOW, &[0; 16])
                        .is_err()
                );
            }
        }
    }
}

#[test]
fn only_a_signed_valid_authorisation_by_this_seller_is_confirmed() {
    let response = |seller: &str, status: &str| {
        let content = json!({ "code": "10000", "user_id": seller, "status": status });
        envelope(sellers::TOKEN_QUERY, &content)
    };
    let confirm = |body: &str| sellers::confirm(&*platform(), ACCOUNT, &message(body.as_bytes()));
    assert_eq!(confirm(&response(SELLER, "valid")), Ok(()));
    let other = response(OTHER_SELLER, "valid");
    for body in [other.replace(OTHER_SELLER, SELLER), other, response(SELLER, "invalid")] {
        assert!(confirm(&body).is_err(), "{body}");
    }
}

#[test]
fn a_rejected_token_decides_no_query_or_refund_and_spares_the_platforms_keys() {
    let rejected = rejection("20001", "aop.invalid-app-auth-token");
    let unsigned = json!({ "error_response": rejected }).to_string();
    let signed = envelope("error", &rejected);
    for (kind, body, status) in [
        (kind::CHARGE, &signed, ChannelStatus::Declined),
        (kind::CHARGE, &unsigned, ChannelStatus::Unavailable),
        (kind::QUERY, &signed, ChannelStatus::Unavailable),
        (kind::REFUND, &signed, ChannelStatus::Unavailable),
    ] {
        let reply = platform().response(&of_seller(kind), &message(body.as_bytes()), NOW, &[0; 16]);
        assert_eq!((reply.status, reply.unprocessed), (status, kind == kind::REFUND));
        assert!(reply.grant_rejected && !reply.failed && !reply.keys_rejected);
    }
}

#[test]
fn a_quoted_request_does_not_reveal_the_token() {
    let quote = format!("验签出错：app_auth_token={TOKEN}&app_id={APP_ID}&biz_content=");
    let body = json!({ "error_response": { "code": "40002", "sub_msg": quote } }).to_string();
    assert_eq!(platform().remark(&message(body.as_bytes())).message, "验签出错：");
}

#[test]
fn a_merchants_own_keys_do_not_vouch_for_a_seller() {
    let (merchant, body) = (adapter(&ORDER, WITH_PUBLIC_KEY), changed(&[("seller_id", SELLER)]));
    let callback = merchant.callback(&message(body.as_bytes()), NOW).unwrap();
    assert!(!(PROVIDER.is_same_account)(&callback.account, &format!("2021000000000002/{SELLER}")));
}

#[test]
fn a_callback_counts_only_for_its_seller() {
    let counts = |changes: &[(&str, &str)], account: &str| {
        let callback = platform().callback(&message(changed(changes).as_bytes()), NOW);
        callback.is_ok_and(|it| (PROVIDER.is_same_account)(&it.account, account))
    };
    let by_own_app = [("seller_id", SELLER), ("app_id", "2021000000000009")];
    assert!(counts(&by_own_app[..1], ACCOUNT) && counts(&by_own_app, ACCOUNT));
    assert!(!counts(&by_own_app, APP_ID));
    assert!(!counts(&[("seller_id", OTHER_SELLER)], ACCOUNT));
    assert!(!counts(&[("seller_id", SELLER), ("subject", "a&seller_id=1")], ACCOUNT));
}

#[test]
fn the_probe_rejects_an_application_that_is_no_service_provider() {
    let passes = |sub_code: &str| {
        let body = envelope(sellers::TOKEN_QUERY, &rejection("40004", sub_code));
        platform().check_probe(APP_ID, &message(body.as_bytes()), NOW).is_ok()
    };
    assert!(passes("AUTH_TOKEN_NOT_EXISTED") && passes("ILLEGAL_PARAM"));
    assert!(!passes("APP_NOT_ISV") && !passes("SYSTEM_ERROR"));
}

#[test]
fn an_exchange_yields_exactly_one_token_in_either_form() {
    let grant = json!({ "app_auth_token": "t" });
    for (content, expected) in [
        (grant.clone(), Some("t")),
        (json!({ "tokens": [grant] }), Some("t")),
        (json!({ "tokens": [grant, grant] }), None),
        (rejection("40004", "AUTH_CODE_NOT_VALID"), None),
    ] {
        let body = envelope("alipay.open.auth.token.app", &content);
        assert_eq!(sellers::exchanged_token(&message(body.as_bytes())).ok().as_deref(), expected);
    }
}
