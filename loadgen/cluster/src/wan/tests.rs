//! The relay on real sockets.

use super::*;
use std::net::UdpSocket as StdUdp;
use tokio::net::UdpSocket;

const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a test watches for something that must not arrive. A stall can only make it miss that.
const SILENCE: Duration = Duration::from_millis(200);

/// A relay between two sites of which site 1 dials.
struct Fixture {
    relay: Rc<Relay>,
    dial: SocketAddr,
    /// Site 2.
    server: UdpSocket,
    listener: TcpListener,
}

impl Fixture {
    async fn new() -> Self {
        // UDP and TCP use the same port, as at a real site.
        let (server, listener) = loop {
            let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let address = server.local_addr().unwrap();
            if let Ok(listener) = TcpListener::bind(address).await {
                break (server, listener);
            }
        };
        let target = server.local_addr().unwrap();
        let dial = free_address();
        let links = [RelayRoute { from: 1, to: 2, listen: dial, target }];
        let relay = Relay::new(1, &links).unwrap();
        relay.serve(&links).await.unwrap();
        Self { relay, dial, server, listener }
    }

    fn command(&self, line: &str) {
        assert_eq!(self.relay.command(line), "ok", "{line}");
    }
}

fn free_address() -> SocketAddr {
    loop {
        let socket = StdUdp::bind("127.0.0.1:0").unwrap();
        let address = socket.local_addr().unwrap();
        if std::net::TcpListener::bind(address).is_ok() {
            return address;
        }
    }
}

async fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut buffer = [0; 2_048];
    let (count, from) = socket.recv_from(&mut buffer).await.unwrap();
    (buffer[..count].to_vec(), from)
}

async fn is_silent(socket: &UdpSocket) -> bool {
    tokio::time::timeout(SILENCE, receive(socket)).await.is_err()
}

fn run(test: impl AsyncFnOnce()) {
    loadgen_common::on_runtime(async {
        tokio::time::timeout(TIMEOUT, test()).await.expect("the test hangs");
        Ok(())
    })
    .unwrap();
}

#[test]
fn datagrams_and_their_responses_pass() {
    run(async || {
        let fixture = Fixture::new().await;
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.send_to(b"ask", fixture.dial).await.unwrap();
        let (bytes, from) = receive(&fixture.server).await;
        assert_eq!(bytes, b"ask");
        fixture.server.send_to(b"answer", from).await.unwrap();
        assert_eq!(receive(&client).await, (b"answer".to_vec(), fixture.dial));
        // The relay accepts replies only from the target.
        let stranger = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        stranger.send_to(b"lie", from).await.unwrap();
        assert!(is_silent(&client).await);
    });
}

#[test]
fn a_one_way_cut_stops_one_way() {
    run(async || {
        let fixture = Fixture::new().await;
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        client.send_to(b"1", fixture.dial).await.unwrap();
        let (_, from) = receive(&fixture.server).await;
        fixture.command("cut 2>1");
        client.send_to(b"2", fixture.dial).await.unwrap();
        assert_eq!(receive(&fixture.server).await.0, b"2");
        fixture.server.send_to(b"3", from).await.unwrap();
        assert!(is_silent(&client).await);
        fixture.command("heal");
        fixture.command("cut 1>2");
        client.send_to(b"4", fixture.dial).await.unwrap();
        assert!(is_silent(&fixture.server).await);
        fixture.server.send_to(b"5", from).await.unwrap();
        assert_eq!(receive(&client).await.0, b"5");
    });
}

#[test]
fn delayed_datagrams_come_in_order_and_late() {
    run(async || {
        let fixture = Fixture::new().await;
        fixture.command("set 1-2 delay=50ms");
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let sent = Instant::now();
        for number in 0..20_u8 {
            client.send_to(&[number], fixture.dial).await.unwrap();
        }
        for number in 0..20_u8 {
            let mut buffer = [0; 8];
            fixture.server.recv_from(&mut buffer).await.unwrap();
            assert_eq!(buffer[0], number);
        }
        assert!(sent.elapsed() >= Duration::from_millis(50));
    });
}

#[test]
fn a_share_of_datagrams_is_lost() {
    run(async || {
        let fixture = Fixture::new().await;
        fixture.command("set 1>2 loss=50%");
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for number in 0..200_u8 {
            client.send_to(&[number], fixture.dial).await.unwrap();
        }
        let mut came = 0;
        while came < 50 {
            receive(&fixture.server).await;
            came += 1;
        }
        while !is_silent(&fixture.server).await {
            came += 1;
        }
        assert!(came < 150, "{came} of 200");
    });
}

#[test]
fn streams_pass_freeze_and_end() {
    run(async || {
        let fixture = Fixture::new().await;
        let mut client = TcpStream::connect(fixture.dial).await.unwrap();
        let (mut site, _) = fixture.listener.accept().await.unwrap();
        let mut byte = [0; 1];
        client.write_all(b"a").await.unwrap();
        site.read_exact(&mut byte).await.unwrap();
        fixture.command("cut 2>1");
        // Bytes and the end of the stream wait, in this direction only.
        site.write_all(b"b").await.unwrap();
        client.write_all(b"c").await.unwrap();
        site.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"c");
        drop(site);
        assert!(tokio::time::timeout(SILENCE, client.read_exact(&mut byte)).await.is_err());
        fixture.command("heal");
        client.read_exact(&mut byte).await.unwrap();
        assert_eq!(&byte, b"b");
        assert_eq!(client.read(&mut byte).await.unwrap(), 0);
    });
}

/// Delaying one chunk after the other would take over a minute.
#[test]
fn a_delayed_stream_is_pipelined() {
    run(async || {
        let fixture = Fixture::new().await;
        fixture.command("set 1-2 delay=500ms");
        let mut client = TcpStream::connect(fixture.dial).await.unwrap();
        let (mut site, _) = fixture.listener.accept().await.unwrap();
        let sent: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
        client.write_all(&sent).await.unwrap();
        drop(client);
        let mut received = Vec::new();
        site.read_to_end(&mut received).await.unwrap();
        assert!(received == sent);
    });
}

#[test]
fn a_site_that_does_not_listen_closes_the_stream() {
    run(async || {
        let Fixture { relay, dial, server, listener } = Fixture::new().await;
        drop((server, listener));
        let mut client = TcpStream::connect(dial).await.unwrap();
        assert_eq!(client.read(&mut [0; 1]).await.unwrap_or(0), 0);
        drop(relay);
    });
}

#[test]
fn each_control_line_gets_a_response() {
    run(async || {
        let fixture = Fixture::new().await;
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let relay = Rc::clone(&fixture.relay);
        tokio::task::spawn_local(async move {
            let (stream, _) = listener.accept().await.unwrap();
            control(&relay, stream).await;
        });
        let mut stream = BufReader::new(TcpStream::connect(address).await.unwrap());
        stream.write_all(b"cut 1>2\nnonsense\nstats\n").await.unwrap();
        let mut responses = Vec::new();
        for _ in 0..3 {
            let mut line = String::new();
            stream.read_line(&mut line).await.unwrap();
            responses.push(line);
        }
        assert_eq!(responses[0], "ok\n");
        assert!(responses[1].starts_with("error: ") && responses[2].contains("1>2 passed=0"));
        assert!(fixture.relay.with_path((1, 2), |path| path.is_cut()));
    });
}

#[test]
fn routes_are_parsed_and_bad_ones_rejected() {
    let text = "1>2=127.0.0.1:7001=127.0.0.1:7411";
    assert_eq!(RelayRoute::parse(text).unwrap().to_string(), text);
    for bad in ["", "1>2", "1>1=127.0.0.1:1=127.0.0.1:2", "1>2=x=127.0.0.1:2", "0>2=a=b"] {
        assert!(RelayRoute::parse(bad).is_err(), "{bad}");
    }
}
