//! Hashing in batches changes no decision and no digest.

use protocol::sign::HmacKey;

use super::*;
use crate::engine::merchant::KeyKind;
use crate::secret::Secret;

const FRAMES: usize = 80;
const REJECTED: [Code; 4] =
    [Code::BadSignature, Code::BadSignature, Code::UnknownKey, Code::BadSignature];

/// Of each ten frames, the first four get [`REJECTED`], and the last is no payment.
fn frame(number: usize) -> Vec<u8> {
    let (id, token, case) = (format!("T{number}"), "t".repeat(number % 60 + 1), number % 10);
    let mut pay = pay(&token, Method::Micropay);
    pay.out_trade_no = OutTradeNo::parse(id.as_bytes()).unwrap();
    pay.device_id = &b"till"[..number % 3];
    let key_id = if case == 2 { 9 } else { 1 };
    pay.auth = Auth { key_id, timestamp_ms: clock::host().wall_us / 1000, ..Auth::NONE };
    let mut canonical = Vec::new();
    pay.canonical(&mut canonical);
    let [first, second] = [1, 2].map(|key| HmacKey::new(&[key; 32]).sign(&canonical));
    pay.auth.signature = &first;
    match case {
        0 => pay.amount = Amount::new(101).unwrap(),
        1 => pay.auth.signature = &second,
        3 => pay.second = Auth { key_id: 2, ..pay.auth },
        4 => pay.second = Auth { key_id: 2, signature: &second, ..pay.auth },
        5 => pay.auth = Auth::NONE,
        9 => return query(number as u64),
        _ => {}
    }
    let mut frame = Vec::new();
    pay.encode_frame(number as u64, &mut frame);
    frame
}

/// The codes of the rejected requests, and the hashes of the accepted payments.
async fn outcome(
    site: &Site,
    connection: &Rc<Connection>,
    piece: usize,
) -> (Vec<Code>, Vec<String>) {
    let (stream, mut splitters) = (connection.streams.open().unwrap(), Default::default());
    for piece in Vec::from_iter((0..FRAMES).flat_map(frame)).chunks(piece) {
        site.server.handle_bytes(connection, &stream, &mut splitters, piece).unwrap();
    }
    eventually_async("the batch has left", || site.exchange.waiting() > 0).await;
    let mut codes = Vec::new();
    let read = |_, body: &[u8]| codes.push(OrderReply::decode_with_parts(body).unwrap().0.code);
    Splitter::new().push(&stream.buffer.take(), read).unwrap();
    let hashes = site.worker_items().into_iter().filter_map(|item| {
        let Item::Pay(pay, _) = item else { return None };
        assert_eq!(pay.device_hash == 0, pay.origin.waiter.correlation % 3 == 0);
        Some(format!("{:?}", (pay.digest, pay.fingerprint, pay.payer_hash, pay.device_hash)))
    });
    (codes, hashes.collect())
}

#[test]
fn a_stream_has_the_same_outcome_however_it_is_cut() {
    with_capacity(10_000, 1, async |site| {
        let directory = &site.server.merchants.directory;
        let keys = [1, 2].map(|key: u8| {
            let secret = Secret::new(vec![key; 32]);
            directory
                .borrow()
                .kek()
                .wrap(&mch_id(), key.into(), KeyKind::HmacSha256, &secret)
                .unwrap()
        });
        directory.borrow_mut().put(&Merchant { keys: keys.into(), ..merchant() });
        let shard = site.server.requests.shard(&mch_id());
        site.server.cluster_view.publish_leader(shard, 1, 1);
        site.server.merchants.mark_synced(shard, 1);
        let connection = site.registered(&[1]).await.remove(0);
        site.server.prehasher.replace(None);
        let expected = outcome(&site, &connection, 1_400).await;
        assert_eq!((&expected.0, expected.1.len()), (&REJECTED.repeat(FRAMES / 10), FRAMES / 2));
        site.server.prehasher.replace(Some(Default::default()));
        for piece in [1, 17, 333, 1_400, usize::MAX] {
            assert_eq!(outcome(&site, &connection, piece).await, expected, "pieces of {piece}");
        }
        let prehasher = site.server.prehasher.take().unwrap();
        assert!(prehasher.get(0).unwrap().signed.is_some(), "the batch was used");
    });
}
