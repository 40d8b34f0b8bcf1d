//! `payswitch admin agreement`: queries or cancels a payer's agreement at its wallet.

use super::Failure;
use super::show::{Screen, percent_encode};
use crate::admin::api::{AgreementView, StaffAgreementRequest};
use crate::admin::client::Client;
use crate::cli::Exit;
use clap::{Args, Subcommand};
use std::io::Write;

#[derive(Subcommand, Debug)]
pub(super) enum AgreementCommand {
    /// Show an agreement's state. Its number is never shown.
    Show(Named),
    /// End an agreement. This refunds nothing, and stops no charge that the wallet has accepted.
    Cancel(Named),
}

#[derive(Args, Debug)]
pub(super) struct Named {
    /// Merchant ID.
    mch: String,
    /// The order ID of the payment that signed it.
    #[arg(long, value_name = "ID", required_unless_present = "signing")]
    order: Option<String>,
    /// Its signing ID, if it was signed without a payment.
    #[arg(long, value_name = "ID", conflicts_with = "order")]
    signing: Option<String>,
    /// WeChat Pay's plan ID, or Alipay's scene.
    #[arg(long)]
    scene: String,
    /// With --signing: the account at which it was signed; default: the current one.
    #[arg(long, conflicts_with = "order")]
    account: Option<String>,
}

pub(super) fn run<W: Write>(
    screen: &mut Screen<'_, W>,
    client: &Client,
    command: AgreementCommand,
) -> Result<(), Failure> {
    let cancels = matches!(command, AgreementCommand::Cancel(_));
    let view: AgreementView = match command {
        AgreementCommand::Show(named) => {
            client.get(&format!("/v1/merchant/agreement?{}", query(named)))?
        }
        AgreementCommand::Cancel(Named { mch, order, signing, scene, account }) => {
            let (sign_scene, out_trade_no, signing_id) = (scene, order, signing);
            let request =
                StaffAgreementRequest { mch, sign_scene, out_trade_no, signing_id, account };
            client.post("/v1/merchant/agreement/cancel", &request)?
        }
    };
    screen.show(&view, text)?;
    if cancels && view.state != "ENDED" {
        let why = "nothing was cancelled: check the ID, --scene and --account, or retry later";
        return Err(Failure::new(Exit::Failed, why));
    }
    Ok(())
}

fn query(Named { mch, order, signing, scene, account }: Named) -> String {
    let parameters = [
        ("mch", Some(mch)),
        ("sign_scene", Some(scene)),
        ("out_trade_no", order),
        ("signing_id", signing),
        ("account", account),
    ];
    let encode = |(name, value): (&str, Option<String>)| {
        value.map(|it| format!("{name}={}", percent_encode(&it)))
    };
    Vec::from_iter(parameters.into_iter().filter_map(encode)).join("&")
}

fn text(AgreementView { state, wallet, account, next_date }: &AgreementView) -> String {
    let meaning = match state.as_str() {
        "ACTIVE" => "it is in force",
        "INACTIVE" => "it is incomplete or suspended, and can still come into force",
        "ENDED" => "it has ended",
        _ => "it is not signed yet, has ended, or has another scene or account",
    };
    let account = account.as_ref().map(|it| format!(" {it}")).unwrap_or_default();
    let next = next_date.as_ref().map(|it| format!("; next charge on {it}")).unwrap_or_default();
    format!("{state} at {wallet}{account}: {meaning}{next}\n")
}
