//! WeChat Pay's drill at its global API, once for each reading of that API's documents.

use crate::drill::catalogue::Drill;
use crate::stage::{Extras, Stage};
use loadgen_cluster::Deployment;
use loadgen_common::Failure;

const UNLIKE: &str = "wechat-global";
const ALIKE: &str = "wechat-global-alike";
const KEYS: &str = "channels/wechat-global.toml";

/// Derives the drills from the mainland's.
pub(in super::super) fn drills(mainland: &Drill) -> [Drill; 2] {
    [(UNLIKE, "unlike"), (ALIKE, "alike")].map(|(name, reading)| {
        let about = format!(
            "as wechatpay, in HKD at the global API, with --global-reading {reading}; an \
             unpaid order takes five minutes to close"
        );
        let mut drill = Drill { name: name.to_owned(), about, ..mainland.clone() };
        drill.needs.providers[0].faults.push(format!("--global-reading={reading}"));
        drill
    })
}

/// Whether this is one of the drills. If so, also sets its options.
pub(in super::super) fn prepare(drill: &Drill, extras: &mut Extras<'_>) -> bool {
    extras.configure = match drill.name.as_str() {
        UNLIKE => Some(use_global_products),
        ALIKE => Some(|it| use_global_products(it).and_then(|()| use_mainland_code(it))),
        _ => return false,
    };
    (extras.currency, extras.no_accounts) = (Some("HKD"), true);
    true
}

fn use_global_products(deployment: &Deployment) -> Result<(), Failure> {
    deployment.configure("channels/wechat.toml", KEYS)?;
    deployment.configure("product = \"", "product = \"global-")
}

fn use_mainland_code(deployment: &Deployment) -> Result<(), Failure> {
    deployment.write(KEYS, &deployment.read(KEYS)?.replacen("NOT_FOUND", "RESOURCE_NOT_EXISTS", 1))
}

pub(in super::super) async fn assign_accounts(stage: &Stage) -> Result<(), Failure> {
    for (merchant, account) in stage.deployment.global_accounts()? {
        stage.retry_admin(1, &["account", &merchant, "wechatpay", &account, "--mcc=5812"]).await?;
    }
    Ok(())
}
