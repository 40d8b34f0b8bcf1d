//! Outcome events of a merchant whose receiver is down, from the operator's view.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use protocol::code::{Code, OrderState};
use protocol::message::{Event, OrderReply, Pay, Subscribe, WebhookMerchants, kind};
use tests::gateway::{Gateway, merchant, pay, signed_pay};
use tests::{Deployment, Process, done, wait_until};

use crate::gateways::until;
use crate::run;
use crate::shop::Shop;

/// The output of `payswitch admin events`.
fn events(deployment: &Deployment, args: &[&str]) -> String {
    done(&deployment.admin(&[&["events"], args].concat()))
}

/// A connection of `gw-1` whose next frames are events.
pub async fn subscribe(deployment: &Deployment) -> Gateway {
    let (mut receiver, mut frame) = (Gateway::open(deployment).await, Vec::new());
    Subscribe.encode_frame(9, &mut frame);
    receiver.write(&frame).await;
    assert_eq!(receiver.read().await.unwrap().0.kind, kind::SUBSCRIBE | kind::REPLY);
    receiver
}

#[test]
fn a_full_outbox_rejects_no_payment_and_operators_send_its_events_again() {
    let deployment = Deployment::init(20);
    deployment.set("engine.outbox_max_per_shard", 16);
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    assert!(events(&deployment, &[]).contains("no abandoned events"));
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for number in 0..20 {
            // The site logs this once. Later it could count an event whose removal is uncommitted.
            if number == 16 {
                switch.wait_log("capacity limit reached limit=outbox_events");
                switch.wait_log(" used=16 max=16");
            }
            let number = format!("away-{number}");
            let order = Pay { notify: b"shop", ..pay(&m, &number, 100) };
            let paid = gateway.order(&signed_pay(&m, &order, 1)).await;
            assert_eq!(paid.state, OrderState::Paid, "{number}: {paid:?}");
        }
        let given_up = || events(&deployment, &["--mch", "M000001", "--json"]);
        wait_until("the oldest four are given up", || given_up().matches("away-").count() == 4);
        for number in 0..4 {
            assert!(given_up().contains(&format!("\"away-{number}\"")), "{}", given_up());
        }
        assert!(events(&deployment, &["--limit", "3"]).contains("use --limit for more"));
        assert!(!events(&deployment, &["--limit", "4"]).contains("use --limit for more"));
        assert!(events(&deployment, &["--mch", "M000002"]).contains("no abandoned events"));
        wait_until("the status counts them", || {
            ["events", "events_given_up"].map(|key| deployment.total(1, key)) == [16, 4]
        });
        assert_eq!(deployment.metric("limits_reached"), 0, "that would wake somebody");

        // The receiver is back and gets the waiting events, then those given up.
        let mut receiver = subscribe(&deployment).await;
        let mut received = std::collections::BTreeSet::new();
        while received.len() < 20 {
            let (_, body) = receiver.read().await.unwrap();
            let event = Event::decode(&body).unwrap();
            // `resend` also retries events whose acknowledgement is still in transit.
            let is_new = received.insert(event.out_trade_no.to_string());
            let mut frame = Vec::new();
            protocol::message::Ack { event_id: event.event_id }.encode_frame(10, &mut frame);
            receiver.write(&frame).await;
            if is_new && received.len() == 16 {
                assert!(!received.contains("away-3"), "{received:?}");
                let output = events(&deployment, &["resend", "--all"]);
                assert!(output.contains(": 4 resent"), "{output}");
            }
        }
        until("all were taken over", || deployment.total(1, "events") == 0).await;
        assert!(events(&deployment, &[]).contains("no abandoned events"));
        wait_until("the alarm ends", || {
            !done(&deployment.admin(&["status"])).contains("EventsGivenUp")
        });
    });
}

/// More events than a stream's response buffer holds, or than a subscription tracks by ID.
const BACKLOG: usize = 40_000;

/// Creates a backlog of events without a subscriber. None is redelivered during the test.
fn with_backlog() -> (Deployment, Process) {
    let deployment = Deployment::init(20);
    deployment.set("engine.event_retry_ms", 3_600_000);
    let channel = deployment.channel(&[]);
    let switch = deployment.serve();
    let merchants: Vec<_> = (0..20).map(|at| merchant(&deployment, at)).collect();
    run(async {
        let mut gateway = Gateway::open(&deployment).await;
        for first in (0..BACKLOG).step_by(200) {
            let frames = (first..first + 200).flat_map(|at| {
                let m = &merchants[at % merchants.len()];
                let order = Pay { notify: b"shop", ..pay(m, &format!("{at:032}"), 100) };
                signed_pay(m, &order, at as u64)
            });
            gateway.write(&frames.collect::<Vec<u8>>()).await;
            for _ in 0..200 {
                let reply = OrderReply::decode(&gateway.read().await.unwrap().1).unwrap();
                assert_eq!(reply.code, Code::Ok);
            }
        }
    });
    wait_until("all have their event", || deployment.total(1, "events") == BACKLOG as u64);
    assert!(switch.stop().success());
    (deployment, channel)
}

#[test]
fn a_subscriber_gets_a_backlog_as_fast_as_it_reads() {
    let (deployment, _channel) = with_backlog();
    let _switch = deployment.serve();
    run(async {
        let mut receiver = subscribe(&deployment).await;
        until("the site has more than fits", || deployment.metric("events_total") > 10_000).await;
        let mut received = HashSet::new();
        while received.len() < BACKLOG {
            let (_, body) = receiver.read().await.unwrap();
            assert!(received.insert(Event::decode(&body).unwrap().event_id), "sent twice");
        }
    });
}

/// Responds to each request of a connection with 204. A message's JSON ends with `}}`.
fn acknowledge_all(mut connection: TcpStream) {
    let (mut request, mut piece) = (Vec::new(), [0; 2048]);
    while let Ok(length @ 1..) = connection.read(&mut piece) {
        request.extend_from_slice(&piece[..length]);
        if request.ends_with(b"}}") {
            request.clear();
            drop(connection.write_all(b"HTTP/1.1 204 No Content\r\n\r\n"));
        }
    }
}

mod long {
    use super::*;
    use std::time::Duration;

    /// 1,000 events of all shards wait, and three arrive for every five that are handled.
    #[test]
    #[ignore = "takes two minutes: .ci/run long"]
    fn a_subscriber_that_handles_25_events_a_second_catches_up() {
        let deployment = Deployment::init(20);
        let (_channel, _switch) = (deployment.channel(&[]), deployment.serve());
        let merchants = Vec::from_iter((0..20).map(|at| merchant(&deployment, at)));
        let order = |number: usize| {
            let m = &merchants[number % merchants.len()];
            signed_pay(m, &Pay { notify: b"shop", ..pay(m, &number.to_string(), 100) }, 1)
        };
        run(async {
            let (mut gateway, mut sold) = (Gateway::open(&deployment).await, 1_000);
            for number in 0..sold {
                assert_eq!(gateway.order(&order(number)).await.code, Code::Ok);
            }
            let (mut receiver, mut handled) = (subscribe(&deployment).await, HashSet::new());
            let mut pace = tokio::time::interval(Duration::from_millis(40));
            // Without duplicates, 2,500 turns suffice.
            for turn in 0..3_000 {
                pace.tick().await;
                let event_id = Event::decode(&receiver.read().await.unwrap().1).unwrap().event_id;
                let mut frame = Vec::new();
                protocol::message::Ack { event_id }.encode_frame(9, &mut frame);
                receiver.write(&frame).await;
                if handled.insert(event_id) && handled.len() == sold {
                    return;
                }
                if turn % 5 < 3 {
                    assert_eq!(gateway.order(&order(sold)).await.code, Code::Ok);
                    sold += 1;
                }
            }
            panic!("{} events still wait", sold - handled.len());
        });
    }

    #[test]
    #[ignore = "slow: .ci/run long"]
    fn a_webhook_gets_a_backlog_without_waiting_for_repeats() {
        let (deployment, _channel) = with_backlog();
        let shop = TcpListener::bind("127.0.0.1:0").unwrap();
        let webhook = format!(
            "[[webhooks]]\nname = \"shop\"\nurl = \"http://{}/\"\nmerchants = [\"*\"]\n\
             secret = \"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\"",
            shop.local_addr().unwrap()
        );
        deployment.add(&webhook);
        std::thread::spawn(move || {
            for connection in shop.incoming().flatten() {
                std::thread::spawn(|| acknowledge_all(connection));
            }
        });
        let _switch = deployment.serve();
        for left in (0..BACKLOG).step_by(5_000).rev() {
            wait_until("more were taken", || deployment.total(1, "events") <= left as u64);
        }
    }
}

#[test]
fn a_subscriber_takes_no_event_of_a_webhook_in_a_file() {
    let (deployment, shop) = (Deployment::init(2), Shop::open());
    deployment.set("engine.event_retry_ms", 200);
    let (_channel, switch) = (deployment.channel(&[]), deployment.serve());
    let plain = format!(
        "[http]\nlisten = '{}'\n\
         [gateway]\ncert = 'certs/http.pem'\nkey = 'certs/http.key'\nca = 'certs/ca.pem'\n\
         [[sites]]\nid = 1\naddress = '{}'\nserver_name = 'site-1.site.payswitch'\n",
        deployment.local(9),
        deployment.local(0)
    );
    let path = deployment.file("own.toml");
    let start_server = |webhooks: &str| {
        deployment.write("own.toml", &format!("{plain}{webhooks}"));
        let mut command = std::process::Command::new(tests::binaries().join("payswitch"));
        command.args(["http", "--config"]).arg(&path);
        Process::start("payswitch http", command, &path.with_extension("out"))
    };
    let sell = |at: usize, id: &str| {
        let m = merchant(&deployment, at);
        let order = Pay { notify: b"yes", ..pay(&m, id, 100) };
        assert_eq!(
            crate::send_one(&deployment, &signed_pay(&m, &order, 1)).state,
            OrderState::Paid
        );
    };
    // The site's own server has the same gateway name, and no webhook.
    let server = start_server(&crate::webhooks::signed(&shop.table("shop", "M000001")));
    sell(0, "delivered");
    shop.receive("delivered");
    wait_until("it is acknowledged", || deployment.total(1, "events") == 0);

    // Neither a server that is down nor a restart of the site frees its merchant's events.
    assert!(server.stop().success());
    sell(0, "reserved");
    assert!(switch.stop().success());
    let _switch = deployment.serve();
    run(async {
        let mut receiver = subscribe(&deployment).await;
        let (m, mut gateway) = (merchant(&deployment, 1), Gateway::open(&deployment).await);
        let order = Pay { notify: b"yes", ..pay(&m, "other", 100) };
        assert_eq!(gateway.order(&signed_pay(&m, &order, 1)).await.state, OrderState::Paid);
        // The second is a retry, which follows the other shards' backlogs.
        for _ in 0..2 {
            let (_, body) = receiver.read().await.unwrap();
            let event = Event::decode(&body).unwrap();
            assert_eq!(event.out_trade_no.as_str(), "other");
        }
    });

    let _server = start_server("");
    run(async {
        // One subscriber waits: a new one for each look would use up the gateway's connections.
        let mut receiver = subscribe(&deployment).await;
        // Until the entry is gone, it gets five retries of the other event a second.
        for _ in 0..300 {
            let (_, body) = receiver.read().await.unwrap();
            if Event::decode(&body).unwrap().out_trade_no.as_str() == "reserved" {
                return;
            }
        }
        panic!("the event is still reserved");
    });
}

/// The merchants whose events the site reserves for `[[webhooks]]` entries.
fn reserved(deployment: &Deployment) -> String {
    std::fs::read_to_string(deployment.file("data/site-1/webhook-merchants")).unwrap_or_default()
}

#[test]
fn a_site_takes_its_own_webhooks_from_its_configuration() {
    let (deployment, shop) = (Deployment::init(1), Shop::open());
    // The site's own server never connects, so it announces nothing.
    deployment.set("sites[0].gateway", &*deployment.local(9));
    deployment.add(&crate::webhooks::signed(&shop.table("shop", "M000001")));
    let switch = deployment.serve();
    wait_until("the events are reserved", || reserved(&deployment) == "http site M000001\n");

    assert!(switch.stop().success());
    let file = deployment.read("site-1.toml");
    deployment.write("site-1.toml", file.split_once("\n[http]").unwrap().0);
    let _switch = deployment.serve();
    wait_until("the events are released", || reserved(&deployment).is_empty());
}

#[test]
fn only_an_http_api_server_reserves_events() {
    let deployment = Deployment::init(1);
    let _switch = deployment.serve();
    run(async {
        let (mut gateway, mut frame) = (Gateway::open(&deployment).await, Vec::new());
        WebhookMerchants { is_all: true, ..WebhookMerchants::default() }.encode_pings(&mut frame);
        gateway.write(&frame).await;
        gateway.read().await.unwrap();
    });
    assert_eq!(reserved(&deployment), "");
}
