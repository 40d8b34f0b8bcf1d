//! The sandbox's payment links, its collection code, and the phone that pays them.

use super::WALLETS;
use super::saved::SavedState;
use super::setup::admin;
use super::shops::{FIRST_SHOP, Shops};
use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use loadgen_simulators::phone;

pub(super) struct Checkout {
    code_url: String,
    store_url: String,
    /// The phone's apps and their addresses.
    pub(super) apps: Vec<(&'static str, String)>,
}

impl Checkout {
    /// Creates the collection code and the shopkeeper's page, and returns their URLs.
    pub(super) async fn create(deployment: &Deployment) -> Result<[String; 2], Failure> {
        admin(deployment, &["merchant", "rename", FIRST_SHOP, "Harbour Coffee"]).await?;
        let printed =
            admin(deployment, &["merchant", "code", "create", FIRST_SHOP, "--store", "harbour"])
                .await?;
        let store = deployment
            .retry("the shopkeeper's page", async || {
                // If the first response is lost, only a reset shows a URL again.
                match deployment
                    .admin_output(1, &["merchant", "store", "create", FIRST_SHOP, "harbour"])
                    .await
                {
                    Err(_) => {
                        deployment
                            .admin_output(1, &["merchant", "store", "reset", FIRST_SHOP, "harbour"])
                            .await
                    }
                    created => created,
                }
            })
            .await?;
        Ok([printed, store].map(|it| it.lines().last().unwrap_or_default().to_owned()))
    }

    pub(super) async fn open(deployment: &Deployment, saved: &SavedState) -> Result<Self, Failure> {
        let wallets = Vec::from_iter(WALLETS.iter().map(|wallet| wallet.kind));
        let apps = phone::start(&deployment.phone(&wallets)).await?;
        Ok(Self { code_url: saved.code_url.clone(), store_url: saved.store_url.clone(), apps })
    }

    pub(super) async fn print(&self, shops: &Shops) {
        let link = shops.new_link().await;
        println!("Be the payer. Here are a payment link and a shop's collection code:");
        println!(
            "  link     {}",
            link.as_deref().unwrap_or("unavailable: type `link` to try again")
        );
        println!("  code     {}", self.code_url);
        println!("The shopkeeper's page shows each payment of that code:");
        println!("  store    {}", self.store_url);
        println!("To scan the link or code, paste it into an app of the simulated phone:");
        for (name, origin) in &self.apps {
            println!("  {name:<8} {origin}");
        }
        println!();
    }
}
