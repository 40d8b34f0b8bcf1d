//! The namespace of provider IDs in a cluster. `alipay` and `bills` test it at providers.

use tests::cluster::Cluster;
use tests::{Deployment, done, wait_until};

/// Gives a site whatever `init --production` says about namespaces.
pub(crate) fn as_in_production(deployment: &Deployment, site: u8) {
    let dir = deployment.file(&format!("production-{site}"));
    let (path, port) = (dir.to_str().unwrap(), deployment.port_base());
    let init = format!(
        "init --production --site 1 --dir {path} --data-dir {path}/data --hosts 127.0.0.1 \
         --port-base {port} --channel bank=127.0.0.1:{} --gateways shop --operator alice",
        port + 90
    );
    done(&deployment.payswitch(&Vec::from_iter(init.split(' '))));
    let production = deployment.settings(&format!("production-{site}/site.toml"));
    deployment.site(site).set("log.namespace", production.get("log.namespace"));
}

#[test]
fn all_shards_of_all_sites_use_the_namespace_that_one_site_generated() {
    let mut cluster = Cluster::init(3, 12);
    cluster.sites().for_each(|site| as_in_production(&cluster.deployment, site));
    cluster.start();
    let of = |site| cluster.status(site)["namespace"].as_str().map(str::to_owned);
    wait_until("every shard has it", || cluster.sites().all(|site| of(site).is_some()));
    assert_eq!([of(2), of(3)], [of(1), of(1)]);
    assert!(cluster.admin(1, &["status"]).contains(&of(1).unwrap()));
}
