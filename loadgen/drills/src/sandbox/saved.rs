//! The state needed to resume a sandbox, such as the secrets that sites show only once.

use super::{SITES, setup};
use loadgen_cluster::{Deployment, ports_are_free};
use loadgen_common::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// The state file, which exists once the first start has succeeded.
const FILE: &str = "resume.json";
const TEMP_FILE: &str = "resume.json.new";
/// The processes of a killed sandbox need a moment to release their ports.
const PORT_TRIES: u32 = 30;
const PORT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default, Serialize, Deserialize)]
pub(super) struct SavedState {
    /// How often the sandbox has resumed. Each run has its own order IDs.
    pub(super) run: u32,
    pub(super) port_base: u16,
    /// The time of the sample sales, in Unix seconds.
    pub(super) samples_s: Option<i64>,
    pub(super) code_url: String,
    pub(super) store_url: String,
    /// The latest `--webhook`.
    pub(super) webhook: Option<String>,
    /// The webhooks' secrets, by merchant.
    pub(super) secrets: BTreeMap<String, String>,
}

impl SavedState {
    /// Loads the state for the next run in `dir`, and waits until its ports are free.
    pub(super) async fn next(dir: Option<&Path>, port_base: Option<u16>) -> Result<Self, Failure> {
        let Some(dir) = dir.filter(|it| it.join(FILE).exists()) else {
            return Ok(Self::default());
        };
        let cannot = |why: String| format!("cannot resume in {}: {why}", dir.display());
        let read = std::fs::read(dir.join(FILE)).and_then(|it| Ok(serde_json::from_slice(&it)?));
        let saved: Self = read.map_err(|error| {
            Failure::usage(cannot(format!("{FILE}: {error}: use an empty --dir")))
        })?;
        let base = saved.port_base;
        if port_base.is_some_and(|it| it != 0 && it != base) {
            return Err(Failure::usage(cannot(format!("its --port-base is {base}"))));
        }
        for _ in 0..PORT_TRIES {
            if ports_are_free(base, SITES) {
                return Ok(Self { run: saved.run.saturating_add(1), ..saved });
            }
            tokio::time::sleep(PORT_PAUSE).await;
        }
        Err(Failure::environment(cannot(format!(
            "ports from {base} on are in use. Is it running?"
        ))))
    }

    pub(super) fn write(&self, deployment: &Deployment) -> Result<(), Failure> {
        deployment.write(TEMP_FILE, &serde_json::json!(self).to_string())?;
        std::fs::rename(deployment.file(TEMP_FILE), deployment.file(FILE))
            .map_err(|error| Failure::environment(format_args!("cannot write {FILE}: {error}")))
    }

    /// Sets a merchant's webhook and returns its secret. An existing secret is kept.
    pub(super) async fn set_webhook(
        &mut self,
        deployment: &Deployment,
        merchant: &str,
        url: &str,
    ) -> Result<String, Failure> {
        let secret = match self.secrets.remove(merchant) {
            Some(old) => setup::webhook(deployment, &["set", merchant, url]).await?.unwrap_or(old),
            None => setup::set_webhook(deployment, merchant, url).await?,
        };
        self.secrets.insert(merchant.to_owned(), secret.clone());
        Ok(secret)
    }
}
