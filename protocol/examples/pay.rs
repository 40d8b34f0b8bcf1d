//! A minimal gateway to copy from: makes one payment and queries its state.
//!
//! `docs/integrate/gateway.md` sets up its certificate and its merchant, and runs it.

use protocol::client::{Client, ClientConfig, Signer, Site};
use protocol::code::{Method, Scene};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{Auth, OrderRef, OrderRequest, Pay, Tags};
use protocol::money::{Amount, Currency};
use protocol::sign::SigningKey;
use std::error::Error;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const USAGE: &str = "usage: PAYSWITCH_SECRET=HEX pay ADDRESS CERTS GATEWAY MERCHANT ORDER_ID";
/// The `key_id` of the merchant's signing key.
const KEY_ID: u32 = 1;
/// How long to wait for a response. After that the outcome is unknown.
const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let Err(error) = pay_and_query().await else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

async fn pay_and_query() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [address, certs, gateway, merchant, order_id] = args.as_slice() else {
        return Err(USAGE.into());
    };
    let secret = std::env::var("PAYSWITCH_SECRET").map_err(|_| USAGE)?;
    let signer = Signer::new(KEY_ID, SigningKey::hmac(&unhex(&secret)?));

    // List every site of a cluster.
    let site = Site { address: address.parse()?, server_name: "site-1.site.payswitch".into() };
    let read = |name: &str, extension: &str| {
        let path = format!("{certs}/{name}.{extension}");
        std::fs::read(&path).map_err(|error| format!("{path}: {error}"))
    };
    let (cert, key) = (read(gateway, "pem")?, read(gateway, "key")?);
    let config = ClientConfig::new(vec![site], read("ca", "pem")?, cert, key);
    let client = Client::connect(ClientConfig { connect_timeout: TIMEOUT, ..config }).await?;

    let mch_id = MchId::parse(merchant.as_bytes()).map_err(|_| "not a merchant ID")?;
    // Store the order ID before the first send: it is the idempotency key.
    let out_trade_no = OutTradeNo::parse(order_id.as_bytes()).map_err(|_| "not an order ID")?;
    let pay = Pay {
        mch_id,
        out_trade_no,
        amount: Amount::new(12_34).ok_or("not an amount")?,
        currency: Currency::new(*b"CNY").ok_or("not a currency")?,
        method: Method::Wallet,
        scene: Scene::App,
        payer_token: b"tok_demo",
        device_id: b"",
        client_ip: [0; 16],
        time_expire_ms: now_ms() + 600_000,
        notify: b"",
        wait_ms: 5_000,
        tags: Tags::default(),
        auth: Auth::NONE, // filled by the signer
        second: Auth::NONE,
    };
    match client.pay(&pay, &signer, TIMEOUT).await {
        Ok(response) => {
            println!("pay: {} {}", response.code.name(), response.state.name());
            if let Some(detail) = response.detail() {
                println!("detail: {detail}");
            }
            if let Some(name) = response.field_at_fault() {
                println!("field at fault: {name}");
            }
            if let Some(offer) = response.offer() {
                println!("the payer needs the offer, a {}", offer.kind.name());
            }
            if !response.code.may_have_acted() {
                return Err("the switch rejected the payment".into());
            }
        }
        // Never retry under a new order ID: query, or send the same content again.
        Err(error) if error.may_have_acted() => println!("pay: {error}"),
        Err(error) => return Err(error.into()),
    }
    let order = OrderRef::OutTradeNo(out_trade_no);
    let query = OrderRequest { mch_id, order, refresh: false, wait_ms: 1_000, auth: Auth::NONE };
    let found = client.query(&query, &signer, TIMEOUT).await?;
    println!("query: {} {} {}", found.code.name(), found.state.name(), found.amount);
    client.shutdown(TIMEOUT).await;
    Ok(())
}

fn unhex(text: &str) -> Result<Vec<u8>, Box<dyn Error>> {
    let digits = text.as_bytes().chunks(2);
    digits.map(|two| Ok(u8::from_str_radix(std::str::from_utf8(two)?, 16)?)).collect()
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}
