//! Tests the interpretation of UnionPay's callbacks.

use super::*;

fn verify(body: &str) -> Result<Callback, Unverified> {
    adapter(&BARCODE, KEYS).callback(&message(body), NOW)
}

#[test]
fn the_vectors_are_verified_and_only_a_payment_counts() {
    let [paid, refunded, tampered] = ["consume_success", "refund_success", "tampered"]
        .map(|name| verify(&vector("notifications", name, "form_body")));
    let paid = paid.unwrap();
    assert!(paid.reports_payment());
    let name = (&*paid.account, paid.charge_no.as_str(), paid.begun_s);
    assert_eq!(name, (MER_ID, CHARGE_NO, Some(BEGUN_MS / 1000)));
    assert_eq!((paid.outcome.amount, paid.outcome.channel_ref.as_str()), (88, QUERY_ID));
    assert!(!refunded.unwrap().reports_payment());
    assert_eq!(tampered, Err(Unverified::Forged));
}

#[test]
fn an_acceptance_that_is_posted_as_a_callback_pays_nothing() {
    let response = vector("responses", "consume_accepted", "raw");
    let posted = form::encode(response.split('&').map(|field| field.split_once('=').unwrap()));
    assert!(!verify(&posted).unwrap().reports_payment());
}

#[test]
fn a_payment_is_a_successful_purchase_of_one_of_the_accounts() {
    for (field, expected) in [
        (("respCode", "A6"), Ok(true)),
        (("reqReserved", "100%25+"), Ok(true)),
        (("cardTransData", "{a=1&b=2}"), Ok(true)),
        (("respCode", "64"), Ok(false)),
        (("txnType", "31"), Ok(false)),
        (("origRespCode", "05"), Ok(false)),
        (("origRespCode=05&origRespMsg", "x"), Err(Unverified::Unreadable)),
        (("merId", "777290058110049"), Err(Unverified::UnknownKey)),
    ] {
        let values =
            [("respCode", "00"), ("txnType", "01"), ("txnAmt", "88"), ("settleAmt", "88"), field];
        let callback = verify(&form::encode(pairs(&signed(&call(kind::CHARGE), &values))));
        assert_eq!(callback.map(|it| it.reports_payment()), expected, "{field:?}");
    }
}

#[test]
fn another_merchants_callback_cannot_be_split_into_one_of_ours() {
    let ours = format!("x&merId={MER_ID}&orderId={CHARGE_NO}&reqReserved=y");
    let paid = [("respCode", "00"), ("txnType", "01"), ("txnAmt", "88"), ("settleAmt", "88")];
    let theirs = [("accessType", "0"), ("merId", "777290058110049"), ("reqReserved", &*ours)];
    let genuine = signed(&call(kind::CHARGE), &[&paid[..], &theirs].concat());
    let swallowed = format!("0&merId=777290058110049&orderId={CHARGE_NO}&reqReserved=x");
    let mut forged = genuine.clone();
    let split = [("accessType", &*swallowed), ("merId", MER_ID), ("reqReserved", "y")];
    forged.extend(split.map(|(name, value)| (name.into(), value.into())));
    assert_eq!(fields::digest(pairs(&forged)), fields::digest(pairs(&genuine)));
    assert_eq!(verify(&form::encode(pairs(&forged))), Err(Unverified::Unreadable));
}

#[test]
fn the_acknowledgement_is_200() {
    let statuses = [Ok(()), Err((503, "later"))].map(|it| (PROVIDER.callback_reply)(it).status);
    assert_eq!(statuses, [200, 503]);
}
