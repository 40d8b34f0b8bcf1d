//! Tests of the causes that come with `UNKNOWN_KEY`.

use protocol::message::Detail;

use super::*;
use crate::engine::merchant::KeyKind;
use crate::secret::Secret;

/// Sends a payment that must get `UNKNOWN_KEY`, and returns the cause.
fn cause(site: &Site, connection: &Rc<Connection>, auth: Auth<'_>, second: Auth<'_>) -> String {
    let (stream, mut request) = (connection.streams.open().unwrap(), Vec::new());
    Pay { auth, second, ..pay("token", Method::Wallet) }.encode_frame(1, &mut request);
    assert!(site.handle(connection, &stream, &request));
    let response = stream.buffer.take();
    let (head, body) = response.split_first_chunk::<HEADER_LEN>().unwrap();
    assert_eq!(Header::decode(head).unwrap().length as usize, body.len());
    let (reply, parts) = OrderReply::decode_with_parts(body).unwrap();
    assert_eq!(reply.code, Code::UnknownKey);
    Detail::of(parts).expect("a cause").0
}

#[test]
fn an_unknown_key_names_its_cause_but_not_whether_the_merchant_has_keys() {
    with_site(async |site| {
        let shard = site.server.requests.shard(&mch_id());
        site.server.cluster_view.publish_leader(shard, 1, 1);
        site.server.merchants.mark_synced(shard, 1);
        let trusted = site.registered(&[1]).await.remove(0);
        let peer = Peer { trusted: false, ..trusted.peer };
        let plain = site
            .server
            .connections
            .register(|id| site.server.connection(id, peer, 1, &trusted.quic));
        let token = Auth { signature: &[7; 32], ..Auth::NONE };
        let signed = Auth { key_id: 9, timestamp_ms: clock::host().wall_us / 1000, ..token };
        let causes = || {
            [
                cause(&site, &plain, Auth::NONE, Auth::NONE),
                cause(&site, &plain, token, Auth::NONE),
                cause(&site, &plain, signed, Auth::NONE),
                cause(&site, &trusted, Auth::NONE, signed),
            ]
        };
        let without_keys = causes();
        let expected = ["unsigned", "API token", "no signing key with this ID", "second signature"];
        for (text, words) in without_keys.iter().zip(expected) {
            assert!(text.contains(words), "{text}");
        }

        let (directory, secret) = (&site.server.merchants.directory, Secret::new(vec![1; 32]));
        let key = directory.borrow().kek().wrap(&mch_id(), 1, KeyKind::HmacSha256, &secret);
        directory.borrow_mut().put(&Merchant { keys: vec![key.unwrap()], ..merchant() });
        assert_eq!(causes(), without_keys);
    });
}
