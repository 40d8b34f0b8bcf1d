//! The download of a bill.

use super::*;
use crate::bill::{Delivery, EnclosedDelivery, NoBill};
use flate2::Compression;
use flate2::read::ZlibEncoder;
use std::io::Read;

fn enclosures(adapter: &dyn Adapter) -> &dyn EnclosedDelivery {
    let Delivery::Enclosed(enclosures) = adapter.bills().unwrap().delivery() else { panic!() };
    enclosures
}

fn packed(file: &[u8]) -> String {
    let mut packed = Vec::new();
    ZlibEncoder::new(file, Compression::fast()).read_to_end(&mut packed).unwrap();
    data_encoding::BASE64.encode(&packed)
}

#[test]
fn the_request_matches_the_vectors_and_goes_to_the_gateways_file_host() {
    let (usual, next_day) = (adapter(&BARCODE, KEYS), HostTime(BEGUN_MS + 27 * 3_600_000));
    let request = usual.bills().unwrap().bill_request(
        MER_ID,
        "",
        "2026-01-01".parse().unwrap(),
        next_day,
        NONCE,
    );
    assert_eq!(decoded(&request.unwrap().body), decoded(&vector("requests", "file", "form_body")));
    assert_eq!(enclosures(&*usual).url(), "https://filedownload.test.example");
    let other = adapter(&BARCODE, &format!("bills = 'https://files.example'{KEYS}"));
    assert_eq!(enclosures(&*other).url(), "https://files.example");
}

#[test]
fn only_a_signed_response_delivers_a_file_or_proves_there_is_none() {
    let (adapter, content) = (adapter(&BARCODE, KEYS), packed(b"bill"));
    let file = |body: &str| enclosures(&*adapter).file(MER_ID, body.as_bytes(), NOW);
    let response =
        |code, content| body(&call(kind::QUERY), &[("respCode", code), ("fileContent", content)]);
    assert_eq!(file(&response("00", &content)), Ok(b"bill".to_vec()));
    assert_eq!(file(&response("98", "")), Err(NoBill::Absent));
    let changed = response("00", &content).replace(&content, &packed(b"other"));
    for body in [
        changed,
        "respCode=98".into(),
        response("32", ""),
        response("00", ""),
        response("00", "YWJj"),
    ] {
        assert!(matches!(file(&body), Err(NoBill::Rejected(_))));
    }
}

#[test]
fn a_file_is_bounded() {
    let content = packed(&[0; 1_000]);
    assert_eq!(download::inflate(&content, 1_000).unwrap().len(), 1_000);
    assert_eq!(download::inflate(&content, 999).unwrap_err(), "has more than 999 bytes");
}
