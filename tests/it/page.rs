//! The console and the portal in a real browser. This file tests the console's overview
//! while sites die.

mod abroad;
mod actions;
mod amounts;
mod back_office;
mod desk;
mod forms;
mod key_mistakes;
mod login;
mod outages;
mod own_keys;
mod portal;
mod support;
mod words;
mod work;

use crate::browser::Browser;
use crate::cluster::wait_for_balanced_leaders;
use tests::browser;
use tests::cluster::Cluster;
use tests::wait_until;

/// Delays requests beyond the page's usual timeout.
const SLOW_CONNECTION: &str = "(real => { window.fetch = async (path, options) => {
    await new Promise(done => setTimeout(done, 1300));
    const response = await real(path, options);
    Object.assign(window, { fetch: real, has_slow_response: true });
    return response;
} })(fetch)";

#[test]
#[ignore = "needs Chromium: .ci/run tests"]
fn the_page_shows_who_died_who_took_over_and_where_to_look_when_its_own_site_is_gone() {
    let program = browser();
    let (mut cluster, _channel) = Cluster::serving(3, 40);
    let address = |site| cluster.deployment.admin_address(site);
    let (own, other) = (address(1), address(2).replace("127.0.0.1", "localhost"));
    let dir = tempfile::tempdir().unwrap();
    let mut page = Browser::open(program, dir.path(), &format!("http://{own}/"));
    wait_until("all is well", || page.text("h1").starts_with("Payments are operational. "));
    page.shows("main details", "Certificates valid until ");
    assert!(!page.text("main").contains("other sites\t"), "healthy certificates are folded");
    // The certificates of `init` last two years.
    page.value("window.real_now = Date.now; Date.now = () => real_now() + 720 * 86400000; 0");
    page.shows("[aria-label=Certificates]", "other sites");
    page.value("Date.now = real_now; 0");

    let gateway = cluster.deployment.file("gateway.toml");
    let run = ["run", "--config", gateway.to_str().unwrap(), "--rate", "100", "--duration", "600"];
    let _load = cluster.deployment.start_loadgen("load.out", &run);
    wait_until("approvals are told", || page.text("[aria-label=Channels]").contains("% of "));
    let channel = &cluster.deployment.config()["channels"][0]["name"];
    let approved = format!("channel={channel},outcome=\"approved\"");
    let counted = || cluster.deployment.labelled_metric("channel_outcomes_total", &approved);
    wait_until("the first site has approvals", || counted() > 0);

    wait_for_balanced_leaders(&cluster, 2);
    let before = page.text(".events");
    // On busy cores the site may have lost its shards for a moment meanwhile.
    wait_for_balanced_leaders(&cluster, 2);
    let killed = std::time::Instant::now();
    cluster.kill(3);
    wait_until("the dead site is named", || {
        page.text("h1").contains("Site 3 is down or unreachable (since ")
    });
    println!("the page names the dead site after {:?}", killed.elapsed());
    wait_until("the takeover is told", || {
        let events = page.text(".events");
        events.lines().any(|line| line.contains("leads shard") && !before.contains(line))
    });
    page.resize(390);
    page.until("document.documentElement.scrollWidth <= 390");
    page.click("Runbook: Site away");
    page.shows(".wanted + p", "The others have taken over");
    page.shows(".banner", "Site 3 is down or unreachable (since ");
    page.click("Overview");
    assert_eq!(page.errors, Vec::<String>::new());

    page.value(SLOW_CONNECTION);
    page.until("window.has_slow_response");

    cluster.kill(1);
    wait_until("the page says that its site is gone", || {
        page.text("h1").starts_with("Site 1, which serves this page, has not responded since ")
    });
    assert!(page.text(".verdict").contains(&format!("site 2: http://{other}/")));
    assert_eq!(page.value("document.querySelectorAll('main > :not(.verdict, .old)').length"), 0);
}
