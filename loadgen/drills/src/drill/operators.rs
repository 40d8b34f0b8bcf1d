//! A drill's operators. They list the payments *in doubt*, whose outcome at the provider is
//! unknown, and two of them decide whether the money moved.

use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use serde::Deserialize;
use std::time::Duration;

/// Together these outlast the longest `max_msg_life_ms` of a simulated provider.
const TRANSIT_WAIT: Duration = Duration::from_secs(2);
const TRANSIT_WAITS_MAX: u32 = 90;

/// The state of an attempt or refund that waits for an operator.
pub(crate) const MANUAL: &str = "MANUAL";

/// The fields of an entry of `admin in-doubt --json` that drills need.
#[derive(Debug, Deserialize)]
pub(crate) struct InDoubtEntry {
    pub(crate) mch_id: String,
    pub(crate) out_trade_no: String,
    pub(crate) out_refund_no: Option<String>,
    pub(crate) shard: u16,
    /// The state of the attempt or refund.
    pub(crate) state: String,
    /// The channel ID.
    pub(crate) channel: String,
    pub(crate) amount: i64,
    /// The charge or refund ID that was sent to the provider.
    #[serde(rename = "number", default)]
    pub(crate) provider_id: String,
    #[serde(rename = "said")]
    pub(crate) response: Option<LastResponse>,
}

/// The channel's last response, if the log keeps it.
#[derive(Debug, Deserialize)]
pub(crate) struct LastResponse {
    /// The amount that the provider reported.
    pub(crate) moved: Option<i64>,
}

/// The payments and refunds in doubt in all shards, queried through one site.
pub(crate) async fn list_in_doubt(
    deployment: &Deployment,
    site: u8,
) -> Result<Vec<InDoubtEntry>, Failure> {
    let response =
        deployment.admin_output(site, &["in-doubt", "--limit", "5000", "--json"]).await?;
    serde_json::from_str(&response).map_err(|error| {
        Failure::environment(format_args!("cannot read the in-doubt list of site {site}: {error}"))
    })
}

impl InDoubtEntry {
    /// Two operators submit the same decision.
    pub(crate) async fn decide(
        &self,
        deployment: &Deployment,
        site: u8,
        decision: &[&str],
    ) -> Result<(), Failure> {
        let file = |name: &str| deployment.file(name).to_string_lossy().into_owned();
        let (cert, key) = (file("certs/admin-2.pem"), file("certs/admin-2.key"));
        let mut args = vec!["decide", &self.mch_id, &self.out_trade_no, "--note", "drill"];
        args.extend(decision);
        // Operators cannot deny an operation while a copy of it may be in transit.
        for waits_left in (0..TRANSIT_WAITS_MAX).rev() {
            match deployment.run_admin(site, &args).await {
                Err(it)
                    if waits_left > 0 && it.message.contains("may still reach the provider") =>
                {
                    tokio::time::sleep(TRANSIT_WAIT).await;
                }
                first => {
                    first?;
                    break;
                }
            }
        }
        args.extend(["--cert", &cert, "--key", &key]);
        deployment.run_admin(site, &args).await
    }
}
