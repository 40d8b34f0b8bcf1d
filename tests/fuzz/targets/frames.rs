//! Gateway and channel frames. Input: a chunk size, and a stream.
#![no_main]

use fuzz::{prefixed, round_trip, written};
use protocol::channel::{ChannelReply, ChannelRequest};
use protocol::frame::{BODY_MAX, HEADER_LEN, Splitter};
use protocol::message::*;

fuzz::target!(check, seeds);

fn check(data: &[u8]) -> bool {
    let Some((&size, stream)) = data.split_first() else { return false };
    let whole = split(stream, usize::MAX);
    assert!(stream.starts_with(&whole.0));
    assert_eq!(split(stream, usize::from(size) + 1), whole);
    // Ignores the header's length, so that mutations can resize the body.
    let Some((header, body)) = stream.split_at_checked(HEADER_LEN) else { return false };
    check_parts(Parts::new(body));
    body.len() <= BODY_MAX && (check_gateway(body) | check_channel(header[4], body))
}

/// The complete frames, and whether the stream is valid.
fn split(stream: &[u8], chunk_size: usize) -> (Vec<u8>, bool) {
    let (mut splitter, mut frames) = (Splitter::new(), Vec::<u8>::new());
    let is_valid = stream.chunks(chunk_size).all(|chunk| {
        let pushed = splitter.push(chunk, |header, body| {
            frames.extend_from_slice(&header.encode());
            frames.extend_from_slice(body);
        });
        pushed.is_ok()
    });
    assert!(!is_valid || frames.len() + splitter.pending() == stream.len());
    (frames, is_valid)
}

fn check_gateway(body: &[u8]) -> bool {
    let mut accepted = false;
    macro_rules! plain {
        ($($type:ident)*) => {$(
            if let Ok(message) = $type::decode(body) {
                let once = written(|out| message.encode(out));
                assert_eq!(written(|out| $type::decode(&once).unwrap().encode(out)), once);
                accepted = true;
            }
        )*};
    }
    macro_rules! with_parts {
        ($($type:ident)*) => {$(
            if let Ok((message, parts)) = $type::decode_with_parts(body) {
                let once = written(|out| message.encode(out));
                let (again, _) = $type::decode_with_parts(&once).unwrap();
                assert_eq!(written(|out| again.encode(out)), once);
                check_parts(parts);
                accepted = true;
            }
        )*};
    }
    plain!(Hello GoAway Ping Pong Ack ErrorFrame Subscribe Leaders Throttle OAuthCode DomainToken);
    with_parts!(Pay OrderRequest Refund QueryRefund Capture Share OrderReply RefundReply Event);
    accepted
}

fn check_channel(kind: u8, body: &[u8]) -> bool {
    let request = |body: &[u8]| ChannelRequest::decode(kind, body).ok();
    let reply = |body: &[u8]| ChannelReply::decode(kind, body).ok();
    round_trip(body, request, |it| written(|out| it.encode(out)))
        | round_trip(body, reply, |it| written(|out| it.encode(out)))
}

fn check_parts(parts: Parts<'_>) {
    macro_rules! each {
        ($($type:ident)*) => {$(
            if let Some(part) = $type::of(parts) {
                let once = written(|out| part.encode(out));
                // An encoder may omit an empty part.
                let again = $type::of(Parts::new(&once)).map(|it| written(|out| it.encode(out)));
                assert_eq!(again.unwrap_or_default(), once, stringify!($type));
            }
        )*};
    }
    each!(Authorised Caller ChannelRef Checkout CodeTags Endpoint FieldAtFault LongPoll Marker);
    each!(Moved Offer OfferWallet PayerAmount PayerWallet Profile RefundOrigin RetryAdvice Watch);
    each!(ExecutesBy Openid);
    std::hint::black_box((EventContext::of(parts), Existing::of(parts), LinkTerms::of(parts)));
    std::hint::black_box(PageApps::of(parts));
}

fn seeds() -> Vec<Vec<u8>> {
    let files = ["channel", "control", "lifecycle", "replies", "requests"];
    let text = files.map(|name| fuzz::file(&format!("protocol/vectors/{name}.txt"))).concat();
    let text = String::from_utf8(text).unwrap();
    let frames = text.lines().filter_map(|line| line.strip_prefix("frame: "));
    frames.map(|frame| prefixed(6, &fuzz::unhex(frame))).collect()
}
