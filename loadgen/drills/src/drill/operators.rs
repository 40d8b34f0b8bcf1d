//! A drill's operators: they list payments in doubt, and two of them decide each.

use loadgen_cluster::Deployment;
use loadgen_common::Failure;
use serde::Deserialize;

/// The state of an attempt or refund that waits for an operator.
pub(crate) const MANUAL: &str = "MANUAL";

/// A line of `admin in-doubt --json`, as far as it matters here.
#[derive(Debug, Deserialize)]
pub(crate) struct Doubt {
    pub(crate) mch_id: String,
    pub(crate) out_trade_no: String,
    pub(crate) out_refund_no: Option<String>,
    pub(crate) shard: u16,
    /// Of the attempt or the refund.
    pub(crate) state: String,
    /// The channel's number.
    pub(crate) channel: String,
    pub(crate) amount: i64,
    pub(crate) said: Option<Said>,
}

/// The channel's last answer, if the log keeps it.
#[derive(Debug, Deserialize)]
pub(crate) struct Said {
    pub(crate) moved: Option<i64>,
}

/// The payments and refunds in doubt in all shards, queried through one site.
pub(crate) async fn doubts(deployment: &Deployment, site: u8) -> Result<Vec<Doubt>, Failure> {
    let answer = deployment.ask(site, &["in-doubt", "--limit", "5000", "--json"]).await?;
    serde_json::from_str(&answer).map_err(|error| {
        Failure::environment(format_args!("cannot read the in-doubt list of site {site}: {error}"))
    })
}

impl Doubt {
    /// Two operators submit the same decision.
    pub(crate) async fn decide(
        &self,
        deployment: &Deployment,
        site: u8,
        decision: &[&str],
    ) -> Result<(), Failure> {
        let file = |name: &str| deployment.file(name).to_string_lossy().into_owned();
        let (cert, key) = (file("certs/admin-2.pem"), file("certs/admin-2.key"));
        let mut words = vec!["decide", &self.mch_id, &self.out_trade_no, "--note", "drill"];
        words.extend(decision);
        deployment.operate(site, &words).await?;
        words.extend(["--cert", &cert, "--key", &key]);
        deployment.operate(site, &words).await
    }
}
