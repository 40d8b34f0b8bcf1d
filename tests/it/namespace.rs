//! The namespace of provider IDs in a cluster. `alipay` and `bills` test it at providers.

use tests::cluster::Cluster;
use tests::{Deployment, wait_until};

/// Gives a site the default namespace, which test deployments turn off.
pub(crate) fn as_in_production(deployment: &Deployment, site: u8) {
    deployment.site(site).unset("log.namespace");
}

#[test]
fn all_shards_of_all_sites_use_the_namespace_that_one_site_generated() {
    let mut cluster = Cluster::init(3, 12);
    cluster.sites().for_each(|site| as_in_production(&cluster.deployment, site));
    cluster.deployment.unset("log.first_level");
    cluster.start();
    let of = |site| cluster.status(site)["namespace"].as_str().map(str::to_owned);
    wait_until("every shard has it", || cluster.sites().all(|site| of(site).is_some()));
    assert_eq!([of(2), of(3)], [of(1), of(1)]);
    assert!(cluster.admin(1, &["status"]).contains(&of(1).unwrap()));
}
