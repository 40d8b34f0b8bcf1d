//! Tests of the HTTP API servers' announcements of their `[[webhooks]]` entries.

use super::*;

#[test]
fn only_a_changed_announcement_is_saved() {
    let mut cluster = Cluster::new(1);
    cluster.configs[0].gateways[0].api_server = true;
    with_cluster(&cluster, OUTSTANDING_MAX, 1, async |Site { server, .. }| {
        let file = server.config.data_dir.join("webhook-merchants");
        let one = WebhookMerchants { listed: [mch_id()].into(), ..WebhookMerchants::default() };
        for (new, saved) in [
            (one.clone(), Some("gw-1 site M000001\n")),
            (one, None),
            (WebhookMerchants::default(), Some("")),
        ] {
            server.announce_file_webhooks(1, new);
            assert_eq!(std::fs::read_to_string(&file).ok().as_deref(), saved);
            let _ = std::fs::remove_file(&file);
        }
    });
}
