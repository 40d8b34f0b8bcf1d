//! Probes of a provider that gets no traffic.

use super::keys::keys;
use super::*;
use crate::serve::testing::eventually_async;
use tokio::io::copy;
use tokio::net::TcpStream;

/// Relays connections to a port. Each holds a clone of `open` until either side closes it.
async fn relay(listener: TcpListener, port: u16, open: Arc<()>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let open = Arc::clone(&open);
        tokio::spawn(async move {
            let (mut client, mut server) = (client.split(), server.split());
            tokio::select! {
                _ = copy(&mut client.0, &mut server.1) => {}
                _ = copy(&mut server.0, &mut client.1) => {}
            }
            drop(open);
        });
    }
}

#[test]
fn lost_probes_do_not_delay_the_next_one_and_accounts_take_turns() {
    run(async {
        let (mock, open) = (start_mock().await, Arc::new(()));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let access = local(listener.local_addr().unwrap().port());
        tokio::spawn(relay(listener, mock.access.port, Arc::clone(&open)));
        let unused = Arc::strong_count(&open);
        let keys = keys(&["a", "b"], RESPONDS);
        let signed = Arc::clone(&keys.signed);
        let mut world = World::with(keys, &mock, vec![access], 1);
        world.confirms(&["a", "b"]).await;
        signed.lock().unwrap().clear();
        mock.status.store(99, Ordering::Relaxed);
        eventually_async("three probes wait at once", || {
            world.state.contact.watch(crate::clock::mono_us());
            Arc::strong_count(&open) >= unused + 3 && signed.lock().unwrap().len() >= 3
        })
        .await;
        let signed = signed.lock().unwrap();
        assert!(["a", "b"].iter().all(|id| signed.iter().any(|it| it == id)), "{signed:?}");
    });
}

/// Otherwise every site would probe once a second, and keep the provider's quota exhausted.
#[test]
fn a_throttled_probe_is_not_repeated_before_the_idle_interval() {
    run(async {
        let mock = start_mock().await;
        let world = World::new(&mock, vec![mock.access.clone()], 1).await;
        let contact = &world.state.contact;
        mock.status.store(429, Ordering::Relaxed);
        contact.set_idle_interval(600_000_000);
        contact.responded(crate::clock::mono_us());
        // A request without a response makes a probe due.
        contact.sent(1);
        eventually_async("no further probe is due", || {
            !contact.watch(crate::clock::mono_us() + 60_000_000)
        })
        .await;
    });
}

#[test]
fn an_overdue_response_does_not_count_for_leader_placement() {
    run(async {
        let mock = MockProvider { overdue: Duration::ZERO, ..start_mock().await };
        let mut world = World::new(&mock, vec![mock.access.clone()], 1).await;
        world.state.contact.set_idle_interval(600_000_000);
        world.state.contact.responded(crate::clock::mono_us());
        world.send(Operation::Query, RESPONDS);
        let (_, evidence) = world.evidence().await;
        assert!(matches!(evidence, Evidence::Response { .. }), "{evidence:?}");
        assert!(world.state.contact.watch(crate::clock::mono_us() + 60_000_000));
    });
}
