//! A merchant's printed QR code is scanned just before the disaster. The restore loses the
//! resulting offers, which are then paid. No shop knows their order IDs, so nobody queries them.

use super::ledgers::Ledgers;
use super::shops::CODE_MERCHANT;
use super::{PAUSE, RestoreReport};
use crate::page::Page;
use crate::stage::Stage;
use loadgen_cluster::Deployment;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::phone::Wallet;
use serde_json::Value;

/// The number of payers. The wallet declines some of them.
const PAYERS: usize = 4;
const TRIES: u32 = 30;

fn failure(why: String) -> Failure {
    Failure::new(Exit::Missed, format_args!("the collection code was not paid: {why}"))
}

/// Creates the collection code, and returns its URL.
pub(super) async fn create(deployment: &Deployment) -> Result<String, Failure> {
    let args = ["merchant", "code", "create", CODE_MERCHANT, "--amount", "500"];
    Ok(deployment.admin_output(1, &args).await?.lines().last().unwrap_or_default().to_owned())
}

/// Lets each payer scan the code, and returns their offers.
pub(super) async fn scan(deployment: &Deployment, url: &str) -> Result<Vec<String>, Failure> {
    let mut offers = Vec::new();
    for _ in 0..PAYERS {
        let mut page = Page::new(deployment.checkout_url(0))?;
        let purchase = page.scan(url).await.map_err(failure)?;
        offers.push(page.offer(&purchase).await.map_err(failure)?);
    }
    Ok(offers)
}

/// Pays the offers. Returns the charge IDs of those that the wallet accepted.
pub(super) async fn pay(stage: &Stage, offers: &[String]) -> Result<Vec<String>, Failure> {
    let (wallet, mut ids) = (Wallet::load(&stage.deployment.file("wechatpay.toml"))?, Vec::new());
    for offer in offers {
        let id = wallet.open(offer, Vec::new()).await.map_err(failure)?.number;
        ids.extend(wallet.pay(&id).await.is_ok().then_some(id));
    }
    if ids.is_empty() { Err(failure("the wallet declined every payer".into())) } else { Ok(ids) }
}

/// Checks that each charge became a PAID payment of the code's merchant, and was not undone.
pub(super) async fn check(
    stage: &Stage,
    new: &Deployment,
    ids: &[String],
    restored: &mut RestoreReport,
) -> Result<(), Failure> {
    let ledgers = Ledgers::read(stage)?;
    for id in ids {
        let mut found = Value::Null;
        for _ in 0..TRIES {
            let printed = new.admin_output(1, &["--json", "explain", id]).await.unwrap_or_default();
            found = printed.parse::<Value>().unwrap_or_default()["hits"][0].take();
            if found["state"] == "PAID" {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        let order = found["out_trade_no"].as_str().filter(|_| found["state"] == "PAID");
        let moved = order.map(|order| ledgers.of_order(CODE_MERCHANT, order)).unwrap_or_default();
        restored.codes_found.count(&(id, &found, moved), matches!(moved, [it] if it.id == *id));
    }
    Ok(())
}
