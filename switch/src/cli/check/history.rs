//! Reports what `history.filter_mib` means for a site.

use history::{DiskHistory, KEYS_PER_FILTER_MIB};

use crate::config::{Config, HISTORY};

pub(super) fn filters(config: &Config) -> String {
    // Damage is reported by `serve`.
    let cold = DiskHistory::cold_keys(&config.data_dir.join(HISTORY)).unwrap_or(0);
    let limit = match config.history.filter_mib {
        Some(mib) => format!("in-memory lookup filters up to {mib} MiB"),
        None => "in-memory lookup filters grow without limit (history.filter_mib)".to_owned(),
    };
    match (cold, config.history.filter_mib) {
        (0, None) => limit,
        (0, Some(mib)) => {
            let millions = (u64::from(mib) * KEYS_PER_FILTER_MIB) as f64 / 1e6;
            format!("{limit}; beyond {millions:.1} million payments, each new one reads the disk")
        }
        _ => format!(
            "{limit}; {cold} keys have no filter in memory, so each new payment reads the disk"
        ),
    }
}
