//! Host names in place of addresses: sites and channels that move are found without a restart.

mod wallet;

use std::net::{TcpListener, UdpSocket};

use protocol::code::OrderState;
use tests::cluster::Cluster;
use tests::gateway::{merchant, pay, signed_pay};
use tests::{Deployment, wait_until};

use crate::send_one;

#[test]
fn a_channel_that_moves_is_found_by_its_name() {
    let deployment = Deployment::init(20);
    let _faults = deployment.with_faults();
    let port = deployment.port_base() + 90;
    deployment.set("channels[0].address", format!("bank.test:{port}"));
    deployment.set_dns(&[("bank.test", "127.0.0.1")]);
    let channel = deployment.channel(&[]);
    let _switch = deployment.serve();

    channel.kill();
    wait_until("it is missed", || !deployment.channel_is_up());
    deployment.settings("channel.toml").set("listen", format!("127.0.0.2:{port}"));
    let channel = deployment.channel(&[]);
    deployment.set_dns(&[("bank.test", "127.0.0.2")]);
    wait_until("it is found", || deployment.channel_is_up());

    // While DNS fails, the channel's last address is used.
    channel.kill();
    wait_until("it is missed", || !deployment.channel_is_up());
    deployment.set_dns(&[]);
    let _channel = deployment.channel(&[]);
    wait_until("it is there again", || deployment.channel_is_up());
    let m = merchant(&deployment, 0);
    let reply = send_one(&deployment, &signed_pay(&m, &pay(&m, "moved", 100), 1));
    assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
}

#[test]
fn a_site_that_moves_is_found_by_its_name() {
    let mut cluster = Cluster::init(2, 20);
    let _faults = cluster.deployment.with_faults();
    let port = cluster.deployment.port_base() + 11;
    let name = format!("site-2.test:{port}");
    cluster.deployment.site(1).set("sites[1].peer", &*name);
    // This listener never responds.
    let elsewhere = ("127.0.0.9", port);
    let silent = (UdpSocket::bind(elsewhere).unwrap(), TcpListener::bind(elsewhere).unwrap());
    cluster.deployment.set_dns(&[("site-2.test", elsewhere.0)]);
    let _channel = cluster.deployment.channel(&[]);
    cluster.start_site(1);
    cluster.start_site(2);
    wait_until("site 1 has looked for it", || {
        cluster.process(1).printed().contains("peer site 2: it does not respond")
    });
    wait_until("it has stopped waiting for site 2", || !cluster.status(1).is_null());
    assert_eq!(cluster.status(1)["ready"], false);
    cluster.deployment.set_dns(&[("site-2.test", "127.0.0.1")]);
    cluster.wait_ready(1);
    cluster.wait_ready(2);

    // A site whose own address is a name listens on the address that it resolves to.
    drop(silent);
    cluster.deployment.site(2).set("sites[1].peer", name);
    cluster.stop(2);
    cluster.deployment.set_dns(&[("site-2.test", "127.0.0.3")]);
    cluster.start_site(2);
    cluster.wait_ready(2);
    cluster.wait_ready(1);
}
