//! An `axum` server that responds to each payment from memory, on one thread like the HTTP API
//! server. It is the baseline for `loadgen run --http` (docs/internals/benchmarks.md).

use axum::http::header::CONTENT_TYPE;
use axum::routing::put;
use axum::{Router, body::Bytes};
use std::net::Ipv4Addr;

const PAID: &str = r#"{"state":"PAID","reason":"NONE","final":true,"replayed":false,"mch_id":"M000001","out_trade_no":"order-1001","transaction_id":"105000000000000003","amount":1250,"currency":"CNY","refunded":0,"refunding":0,"finished_at":1797620948736,"channel":1,"channel_ref":"P98062243f248"}"#;

#[tokio::main(flavor = "current_thread")]
async fn main() -> std::io::Result<()> {
    let handler = |_: Bytes| async { ([(CONTENT_TYPE, "application/json")], PAID) };
    let app =
        Router::new().route("/v1/payments/{mch_id}/{out_trade_no}", put(handler).get(handler));
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 7416)).await?;
    axum::serve(listener, app).await
}
