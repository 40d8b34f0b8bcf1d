//! Validates a changed `keys.kek` before a reload uses it.

use super::NodeControl;
use crate::inspect;
use crate::secret::{Kek, has_keys};

impl NodeControl {
    /// Checks that these keys may replace the site's.
    ///
    /// # Errors
    /// A secret would become unreadable.
    pub async fn check_kek(&self, fresh: &Kek) -> Result<(), String> {
        let (file, mut removed) = (fresh.check_value(), self.keys.split());
        removed.retain(|key| !has_keys(&file, &key.check_value()));
        let usage =
            inspect::kek::usage(self.engines(), removed).await.map_err(|it| it.to_string())?;
        usage.iter().find_map(|key| key.missing_from(&file)).map_or(Ok(()), Err)
    }
}
