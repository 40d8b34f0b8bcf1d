//! A healthy wallet behind slow or failing DNS. Its name is `localhost`, as in its certificate.

use std::ops::Range;

use protocol::code::{Method, OrderState, Scene};
use protocol::message::Pay;
use tests::gateway::{merchant, pay, signed_pay};
use tests::{Deployment, Process, Provider, Wallet, wait_until};

const NAME: &str = "localhost";

/// Returns the wallet and its port.
fn wallet(deployment: &Deployment) -> (Wallet, u16) {
    let wallet = deployment.wallet(Provider::WeChat, "--latency=300ms\n");
    deployment.connect(&wallet, "code").set("access", [wallet.url.replace("127.0.0.1", NAME)]);
    deployment.route(["MICROPAY"], [2]);
    let port = wallet.url.rsplit(':').next().unwrap().parse().unwrap();
    (wallet, port)
}

fn serve(deployment: &Deployment, wallet: &Wallet) -> Process {
    let switch = deployment.serve_providers();
    deployment.assign("*", wallet);
    switch
}

/// Pays these barcodes concurrently, so that each needs its own connection to the wallet.
fn assert_paid(deployment: &Deployment, orders: Range<u64>) {
    let m = merchant(deployment, 0);
    let states = crate::run(async {
        let mut gateway = tests::gateway::Gateway::open(deployment).await;
        for order in orders.clone() {
            let code = format!("1345678901234{order:05}");
            let barcode = Pay {
                method: Method::Micropay,
                scene: Scene::Pos,
                payer_token: code.as_bytes(),
                device_id: b"POS-1",
                ..pay(&m, &format!("order-{order}"), 100)
            };
            gateway.write(&signed_pay(&m, &barcode, order + 1)).await;
        }
        let mut states = Vec::new();
        for _ in orders.clone() {
            states.push(gateway.order(&[]).await.state);
        }
        gateway.close().await;
        states
    });
    assert!(states.iter().all(|state| *state == OrderState::Paid), "{orders:?}: {states:?}");
}

#[test]
fn a_pool_grows_while_dns_fails() {
    let deployment = Deployment::init(1);
    let (_faults, (wallet, _)) = (deployment.with_faults(), wallet(&deployment));
    deployment.set_dns(&[(NAME, "127.0.0.1")]);
    let switch = serve(&deployment, &wallet);
    deployment.set_dns(&[]);
    let mut round = 0;
    wait_until("the log names the lookup", || {
        round += 1;
        assert_paid(&deployment, 100 * round..105 * round);
        switch.printed().contains("DNS lookup of localhost failed")
    });
}

mod long {
    use super::*;
    use std::net::{Shutdown, TcpListener, TcpStream};
    use std::sync::{Arc, Mutex};
    use std::{io, thread};

    /// The wallet's old address, 127.0.0.2. Returns its open connections to the wallet.
    fn old_address(port: u16) -> Arc<Mutex<Vec<Arc<TcpStream>>>> {
        let listener = TcpListener::bind(("127.0.0.2", port)).unwrap();
        let open = Arc::<Mutex<Vec<Arc<TcpStream>>>>::default();
        let shared = Arc::clone(&open);
        thread::spawn(move || {
            for client in listener.incoming().flatten().map(Arc::new) {
                let wallet = Arc::new(TcpStream::connect(("127.0.0.1", port)).unwrap());
                shared.lock().unwrap().push(Arc::clone(&wallet));
                let (from, to, open) = (Arc::clone(&wallet), Arc::clone(&client), shared.clone());
                thread::spawn(move || io::copy(&mut &*from, &mut &*to));
                thread::spawn(move || {
                    drop(io::copy(&mut &*client, &mut &*wallet));
                    drop(wallet.shutdown(Shutdown::Both));
                    open.lock().unwrap().retain(|it| !Arc::ptr_eq(it, &wallet));
                });
            }
        });
        open
    }

    #[test]
    #[ignore = "waits for idle connections to close: .ci/run long"]
    fn a_wallet_that_moves_is_followed_with_lookups_of_40_ms() {
        let deployment = Deployment::init(1);
        let (_faults, (wallet, port)) = (deployment.with_faults(), wallet(&deployment));
        let at_old = old_address(port);
        deployment.set_dns(&[("delay-ms", "40"), (NAME, "127.0.0.2")]);
        let _switch = serve(&deployment, &wallet);
        assert_paid(&deployment, 0..20);
        deployment.set_dns(&[("delay-ms", "40"), (NAME, "127.0.0.1")]);
        // Probes may keep one open.
        wait_until("the pool is idle", || at_old.lock().unwrap().len() <= 1);
        assert_paid(&deployment, 20..40);
        // The old address goes silent.
        at_old.lock().unwrap().iter().for_each(|wallet| drop(wallet.shutdown(Shutdown::Read)));
        assert_paid(&deployment, 40..60);
        assert!(at_old.lock().unwrap().len() <= 1);
    }

    #[test]
    #[ignore = "waits for slow lookups: .ci/run long"]
    fn a_channel_comes_up_with_lookups_of_4_s() {
        let deployment = Deployment::init(1);
        let (_faults, (wallet, _)) = (deployment.with_faults(), wallet(&deployment));
        deployment.set_dns(&[("delay-ms", "4000"), (NAME, "127.0.0.1")]);
        let _switch = serve(&deployment, &wallet);
        assert_paid(&deployment, 0..20);
    }
}
