//! Sites whose files disagree.

use tests::cluster::Cluster;
use tests::wait_until;

#[test]
fn sites_detect_differing_routes_tokens_and_console_urls() {
    let mut cluster = Cluster::init(3, 1);
    let token = |name: &str| {
        format!("[[tokens]]\nname = '{name}'\nsha256 = '{}'\nmerchants = ['*']\n", name.repeat(64))
    };
    // The order does not count, and site 3 serves no HTTP API.
    for (site, names) in [(1, ["a", "b"]), (2, ["b", "a"])] {
        let settings = cluster.deployment.site(site);
        settings.set("http.listen", cluster.deployment.local(40 + u16::from(site)));
        settings
            .set("http.gateway_cert", "certs/http.pem")
            .set("http.gateway_key", "certs/http.key");
        settings.add(&names.map(token).concat());
    }
    let route = "[[routes]]\namount_min = 5\nchannels = [1]\n";
    cluster.deployment.site(3).add(route).set("admin.console_urls", ["http://localhost:1"]);
    cluster.start();
    let differences = |cluster: &Cluster| {
        let peers = ["peer=\"2\"", "peer=\"3\""];
        peers.map(|peer| cluster.deployment.labelled_metric("peer_settings_differ", peer))
    };
    wait_until("site 3 differs twice", || differences(&cluster) == [0, 2]);

    for (site, removed) in [(2, token("a").as_str()), (3, route)] {
        cluster.deployment.edit_site(site, removed, "");
        cluster.process(site).signal("HUP");
    }
    wait_until("the tokens differ, and the routes agree", || differences(&cluster) == [1, 1]);
}
