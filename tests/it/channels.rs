//! Sites whose `[[channels]]` are not in the order that the log knows.

mod routes;

use std::time::Duration;

use protocol::code::OrderState;
use protocol::message::Pay;
use tests::cluster::Cluster;
use tests::{Deployment, Process, text, wait_until};

use crate::cluster::{connect, one_of_each_shard, paid, same_pay, wait_for_balanced_leaders};
use crate::run;

/// Adds a second provider as channel 2, at each of these sites.
fn second_channel(deployment: &Deployment, sites: impl Iterator<Item = u8>) -> Process {
    let (first, second) = (deployment.port_base() + 90, deployment.port_base() + 91);
    for site in sites {
        let path = deployment.site_file(site);
        let text = std::fs::read_to_string(&path).unwrap();
        // Payments in doubt stay so until the channel responds.
        let text =
            text.replace("fence_on_cancel = true", "fence_on_cancel = true\nreverse_after_ms = 0");
        let text = text.replace("default_route = [1]", "default_route = [1, 2]");
        let start = text.find("\n[[channels]]\n").unwrap();
        let end = start + text[start..].find("[[gateways]]").unwrap();
        let table = text[start..end]
            .replace("number = 1", "number = 2")
            .replace("name = \"native-1\"", "name = \"native-2\"")
            .replace(&format!(":{first}\""), &format!(":{second}\""));
        std::fs::write(&path, format!("{}{table}{}", &text[..end], &text[end..])).unwrap();
    }
    let text = deployment.read("channel.toml");
    let text = text
        .replace(&format!(":{first}\""), &format!(":{second}\""))
        .replace("\"data/channel\"", "\"data/channel-2\"");
    let path = deployment.file("channel-2.toml");
    std::fs::write(&path, text).unwrap();
    let config = path.to_str().unwrap();
    deployment.loadgen_ready("channel-2.out", &["channel", "--config", config])
}

/// Swaps the providers configured as channels 1 and 2.
fn swap_channels(deployment: &Deployment, site: u8) {
    let base = deployment.port_base();
    let addresses = [90, 91].map(|port| format!("address = \"127.0.0.1:{}\"", base + port));
    let names = ["name = \"native-1\"", "name = \"native-2\""].map(str::to_owned);
    let path = deployment.site_file(site);
    let mut text = std::fs::read_to_string(&path).unwrap();
    for [one, two] in [addresses, names] {
        text = text.replace(&one, "#").replace(&two, &one).replace("\n#\n", &format!("\n{two}\n"));
    }
    std::fs::write(&path, text).unwrap();
}

/// Stops a channel and returns the number of charges in its ledger.
fn charges(channel: Process, output: &str, deployment: &Deployment) -> u64 {
    assert!(channel.stop().success());
    let printed = deployment.read(output);
    let book = printed.lines().find_map(|line| line.strip_prefix("book: ")).expect("a book");
    book.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn a_dead_channel_raises_no_alarm_once_it_is_off_the_routes() {
    let deployment = Deployment::init(1);
    second_channel(&deployment, 1..=1).kill();
    let _channel = deployment.channel(&[]);
    let site = deployment.serve();
    let is_raised = || deployment.status().unwrap()["alarms"].to_string().contains("ChannelDown");
    wait_until("the alarm", is_raised);
    deployment.edit("default_route = [1, 2]", "[[routes]]\nchannels = [1]");
    site.signal("HUP");
    wait_until("the alarm's end", || !is_raised());
    assert_eq!(deployment.labelled_metric("channel_unused", "channel=\"native-2\""), 1);
}

#[test]
fn a_site_with_swapped_channels_charges_nobody_twice_and_payments_go_on() {
    let mut cluster = Cluster::init(3, 40);
    let sites = cluster.sites();
    let second = second_channel(&cluster.deployment, sites);
    let plan = cluster.deployment.file("channel.plan");
    std::fs::write(&plan, "--drop-reply=100%\n").unwrap();
    let first = cluster.deployment.channel(&["--plan", plan.to_str().unwrap()]);
    cluster.start();
    wait_for_balanced_leaders(&cluster, 1);
    let merchants = one_of_each_shard(&cluster);
    run(async {
        let client = connect(&cluster).await;
        for merchant in &merchants {
            // The provider charges but does not respond.
            let order = Pay { wait_ms: 1, ..same_pay(merchant, "doubt") };
            let signer = merchant.signer();
            let reply = client.pay(&order, &signer, Duration::from_secs(120)).await.unwrap();
            assert_eq!(reply.state, OrderState::Processing);
        }
        cluster.stop(2);
        swap_channels(&cluster.deployment, 2);
        let offline = text(&cluster.deployment.check(2));
        assert!(offline.contains("warning      channel 1 is native-2 in this"), "{offline}");
        cluster.bring_up(2);
        wait_until("site 2 says what is wrong", || {
            let misfit = cluster.status(2)["channels"][0]["misfit"].to_string();
            misfit.contains("native-1 in the log")
        });
        // Now `check` queries the running site. It knows the staff list, and maybe more open
        // payments.
        let online = text(&cluster.deployment.check(2));
        let uncounted = |text: &str| -> Vec<String> {
            text.lines()
                .filter(|line| !line.starts_with("staff "))
                .filter_map(|line| line.split("Open operations").next())
                .map(Into::into)
                .collect()
        };
        assert_eq!(uncounted(&online), uncounted(&offline));
        wait_until("all are counted", || {
            text(&cluster.deployment.check(2)).contains("Open operations: 12")
        });
        cluster.kill(1);
        wait_until("the site that fits leads all", || cluster.leads(3)[3] == 12);
        std::fs::write(&plan, "").unwrap();
        first.signal("HUP");
        for merchant in &merchants {
            paid(&client, merchant, "doubt").await;
            paid(&client, merchant, "after").await;
        }
    });
    cluster.kill(2);
    cluster.kill(3);
    let deployment = &cluster.deployment;
    let booked =
        [charges(first, "channel.out", deployment), charges(second, "channel-2.out", deployment)];
    assert_eq!(booked, [24, 0]);
}
