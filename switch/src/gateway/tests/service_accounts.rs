//! Tests of which gateways may send requests about WeChat service accounts.

use super::*;
use protocol::message::{Detail, DomainToken, OAuthCode};

fn requests() -> [Vec<u8>; 2] {
    let id = ShortText::new(b"19").unwrap();
    [kind::OAUTH, kind::DOMAIN_TOKEN].map(|kind| {
        let mut out = Vec::new();
        let start = frame::begin(&mut out, kind, 1);
        match kind {
            kind::OAUTH => OAuthCode { account: id, appid: id, code: "c" }.encode(&mut out),
            _ => DomainToken::parse(&[b'a'; 16]).unwrap().encode(&mut out),
        }
        frame::end(&mut out, start);
        out
    })
}

#[test]
fn only_an_http_server_is_served() {
    with_site(async |site| {
        let other = site.registered(&[1]).await.remove(0);
        let [plain, server] = [false, true].map(|is_api_server| {
            let peer = Peer { is_api_server, ..other.peer };
            site.server.connections.register(|id| site.server.connection(id, peer, 1, &other.quic))
        });
        let rejection = |connection: &Rc<Connection>, request: &[u8]| {
            let stream = connection.streams.open().unwrap();
            assert!(site.handle(connection, &stream, request));
            take_reply(&stream).code
        };
        assert_eq!(requests().map(|it| rejection(&plain, &it)), [Code::GatewayNotAllowed; 2]);

        let [exchange, lookup] = requests();
        assert_eq!(rejection(&server, &lookup), Code::OrderNotFound);
        let stream = server.streams.open().unwrap();
        assert!(!site.handle(&server, &stream, &exchange));
        while server.in_flight.get() > 0 {
            tokio::task::yield_now().await;
        }
        let response = stream.buffer.take();
        let (_, parts) = OrderReply::decode_with_parts(&response[HEADER_LEN..]).unwrap();
        assert!(Detail::of(parts).unwrap().0.contains("no app_secret"));
        assert!(site.worker_items().is_empty());
    });
}
