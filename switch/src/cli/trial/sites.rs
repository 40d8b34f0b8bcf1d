//! Queries every site that connects to providers.

use crate::admin::client::{Client, ClientError};
use crate::config::Config;
use serde::de::DeserializeOwned;
use std::thread;

/// Returns each site's ID and response. Queries run in parallel, so timeouts do not add up.
pub(super) fn query_all<T: DeserializeOwned + Send>(
    config: &Config,
    path: &str,
) -> Vec<(u16, Result<T, ClientError>)> {
    let query = |site: u16| -> Result<T, ClientError> {
        let own = Client::new(config)?;
        match site == config.site {
            true => own.get(path),
            false => own.at(site).ok_or(ClientError::NotConfigured("sites.admin"))?.get(path),
        }
    };
    thread::scope(|scope| {
        let sites = config.sites.iter().filter(|site| !site.witness).map(|site| site.id);
        let threads: Vec<_> = sites.map(|site| scope.spawn(move || (site, query(site)))).collect();
        threads.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
    })
}
