//! The `pay` command, which pays a payment link for tests that have no browser.

use crate::page::Page;
use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use loadgen_simulators::phone::Wallet;
use loadgen_simulators::test_values::TestValue;
use loadgen_simulators::web::bill::yuan;

/// Chooses WeChat Pay on a link's desktop page, scans its QR code and pays.
pub(super) async fn pay_link(deployment: &Deployment, url: &str) -> Result<(), Failure> {
    let unpaid = |why: String| Failure::usage(format_args!("The link was not paid: {why}"));
    let origin = deployment.checkout_url(0);
    if !url.starts_with(&format!("{origin}/c/")) {
        return Err(unpaid("it is not a payment link of this sandbox".to_owned()));
    }
    let offer = Page::new(origin)?.offer(url).await.map_err(unpaid)?;
    let wallet = Wallet::load(&deployment.file("wechatpay.toml"))?;
    let cashier = wallet.open(&offer, Vec::new()).await.map_err(unpaid)?;
    if [TestValue::Declined, TestValue::NeverPaid]
        .map(|it| yuan(it as i64))
        .contains(&cashier.amount)
    {
        return Err(unpaid("its amount is a test value that simulates another outcome".to_owned()));
    }
    wallet.pay(&cashier.number).await.map_err(unpaid)?;
    println!("The payer paid {} CNY.", cashier.amount);
    Ok(())
}
