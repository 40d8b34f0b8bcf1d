//! Continues three sites at format level 5, which `tests/released/make-sites.sh` killed under load.

use std::fs;

use tests::cluster::Cluster;
use tests::{done, wait_until};

use super::{adopt, records, wait_raised};

#[test]
fn two_of_three_released_sites_raise_their_log_and_end_its_open_work_before_the_third_returns() {
    let mut cluster = Cluster::init(3, 1);
    let deployment = &cluster.deployment;
    adopt(deployment, "level-5.tar.gz");
    fs::rename(deployment.file("released/acks"), deployment.file("acks")).unwrap();
    // The archived payments age with the real clock, and must stay refundable.
    deployment.set("engine.refund_window_h", 87_600);
    let counts = ["begin", "end", "refund", "refund_end"].map(|it| records(deployment, it).len());
    assert_eq!(counts, [134, 124, 38, 36], "ten payments and two refunds are open");
    let _channel = deployment.channel(&[]);

    (1..=2).for_each(|site| cluster.start_site(site));
    (1..=2).for_each(|site| wait_until_final(&mut cluster, site));
    assert_clean_audit(&cluster);

    cluster.start_site(3);
    wait_until_final(&mut cluster, 3);
    assert_clean_audit(&cluster);
}

/// Waits until a site has applied the raise, and the end of all open work.
fn wait_until_final(cluster: &mut Cluster, site: u8) {
    cluster.wait_ready(site);
    wait_raised(&cluster.deployment, site);
    wait_until("what was open has ended", || cluster.deployment.total(site, "open") == 0);
    assert_eq!(cluster.deployment.total(site, "orders"), 134);
}

/// Audits the sites' logs against the provider's ledger and the release's acknowledgements.
fn assert_clean_audit(Cluster { deployment, .. }: &Cluster) {
    let audit = done(&deployment.loadgen(&["audit", &deployment.path("")]));
    assert!(audit.contains("254 acknowledgements") && audit.contains(": clean\n"), "{audit}");
}
