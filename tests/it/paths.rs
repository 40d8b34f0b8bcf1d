//! Network paths: connection migration, tunnels and kernel buffers.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, OnceLock};

use protocol::code::{Code, OrderState};
use protocol::message::kind;
use tests::Deployment;
use tests::gateway::{Credentials, Gateway, client, frame, merchant, pay, signed_pay};

use crate::run;

const SITE: &str = "site-1.site.payswitch";

/// An endpoint of the gateway's that sends from this address.
fn gateway_at(deployment: &Deployment, address: &str) -> quinn::Endpoint {
    let (cert, key) = (deployment.file("certs/gw-1.pem"), deployment.file("certs/gw-1.key"));
    let credentials = Credentials { alpn: b"payswitch/1", identity: Some((&cert, &key)) };
    let endpoint = client(deployment, &credentials);
    move_to(&endpoint, address);
    endpoint
}

fn move_to(endpoint: &quinn::Endpoint, address: &str) {
    endpoint.rebind(UdpSocket::bind((address, 0)).unwrap()).unwrap();
}

fn site_address(deployment: &Deployment) -> SocketAddr {
    deployment.address("gateway", "listen").parse().unwrap()
}

#[test]
fn a_merchants_allowlist_holds_for_migrating_connections() {
    let deployment = Deployment::init(20);
    deployment.settings("merchants.toml").set("merchants[0].addresses", ["127.0.0.1"]);
    let _channel = deployment.channel(&[]);
    let _switch = deployment.serve();
    let m = merchant(&deployment, 0);
    run(async {
        let endpoint = gateway_at(&deployment, "127.0.0.1");
        let quic = endpoint.connect(site_address(&deployment), SITE).unwrap().await.unwrap();
        let mut gateway = Gateway::from_connection(quic).await;
        let moves = [
            ("127.0.0.1", Code::Ok),
            // A NAT that forgot the port.
            ("127.0.0.1", Code::Ok),
            ("127.0.0.2", Code::AddressNotAllowed),
            ("127.0.0.1", Code::Ok),
        ];
        for (step, (address, code)) in moves.into_iter().enumerate() {
            move_to(&endpoint, address);
            let order = pay(&m, &format!("move-{step}"), 100);
            let reply = gateway.order(&signed_pay(&m, &order, 1)).await;
            assert_eq!(reply.code, code, "{step}: {reply:?}");
        }

        // A connection that claims another address has to prove it anew.
        let endpoint = gateway_at(&deployment, "127.0.0.2");
        let quic = endpoint.connect(site_address(&deployment), SITE).unwrap().await.unwrap();
        let mut control = quic.accept_uni().await.unwrap();
        assert_eq!(frame(&mut control).await.unwrap().0.kind, kind::HELLO);
        let (mut send, mut recv) = quic.open_bi().await.unwrap();
        move_to(&endpoint, "127.0.0.1");
        send.write_all(&signed_pay(&m, &pay(&m, "arrived", 100), 1)).await.unwrap();
        let (_, body) = frame(&mut recv).await.unwrap();
        let reply = protocol::message::OrderReply::decode(&body).unwrap();
        assert_eq!(reply.code, Code::Draining, "{reply:?}");
        while frame(&mut control).await.unwrap().0.kind != kind::GOAWAY {}
        let quic = endpoint.connect(site_address(&deployment), SITE).unwrap().await.unwrap();
        let mut gateway = Gateway::from_connection(quic).await;
        let reply = gateway.order(&signed_pay(&m, &pay(&m, "arrived", 100), 1)).await;
        assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
    });
}

/// Every path carries packets of this size.
const MIN_MTU: usize = 1_200;

/// A tunnel to `to` that drops packets larger than [`MIN_MTU`], and the size of the first packet
/// that came back.
async fn tunnel(to: SocketAddr) -> (SocketAddr, Arc<OnceLock<usize>>) {
    let inside = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let outside = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    outside.connect(to).await.unwrap();
    let (address, first) = (inside.local_addr().unwrap(), Arc::new(OnceLock::new()));
    let first_size = Arc::clone(&first);
    tokio::spawn(async move {
        let (mut up, mut down) = ([0; 2_048], [0; 2_048]);
        let mut client = None;
        loop {
            tokio::select! {
                Ok((len, from)) = inside.recv_from(&mut up) => {
                    client = Some(from);
                    if len <= MIN_MTU {
                        outside.send(&up[..len]).await.unwrap();
                    }
                }
                Ok(len) = outside.recv(&mut down) => {
                    first_size.get_or_init(|| len);
                    if let Some(client) = client.filter(|_| len <= MIN_MTU) {
                        inside.send_to(&down[..len], client).await.unwrap();
                    }
                }
            }
        }
    });
    (address, first)
}

#[test]
fn a_gateway_behind_a_tunnel_is_served() {
    let (deployment, _channel, _switch) = Deployment::serving(20);
    let m = merchant(&deployment, 0);
    run(async {
        let (relay, first) = tunnel(site_address(&deployment)).await;
        let endpoint = gateway_at(&deployment, "127.0.0.1");
        let quic = endpoint.connect(relay, SITE).unwrap().await.unwrap();
        let mut gateway = Gateway::from_connection(quic).await;
        let reply = gateway.order(&signed_pay(&m, &pay(&m, "tunnel", 100), 1)).await;
        assert_eq!(reply.state, OrderState::Paid, "{reply:?}");
        assert!(first.get().is_some_and(|len| *len <= MIN_MTU), "{first:?}");
    });
}

#[test]
fn the_kernels_buffer_limit_is_reported_accurately() {
    let bound = std::fs::read_to_string("/proc/sys/net/core/rmem_max").unwrap();
    let bound_kib = bound.trim().parse::<u64>().unwrap() / 1_024;
    let deployment = Deployment::init(20);
    let more = bound_kib + bound_kib / 2;
    deployment.set("gateway.udp_buffer_kib", more);
    let note = format!("{bound_kib} KiB of UDP receive buffer instead of {more};");
    let switch = deployment.serve();
    switch.wait_log(&note);
    switch.kill();
    deployment.set("gateway.udp_buffer_kib", bound_kib);
    let before = deployment.read("switch.out").len();
    let switch = deployment.serve();
    let logged = switch.printed()[before..].to_owned();
    assert!(!logged.contains("UDP receive buffer"), "{logged}");
}
