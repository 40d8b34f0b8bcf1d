//! Parses the status and body of an HTTP/1.1 response from payswitch or a proxy.

use super::server::{Error, RESPONSE_MAX};
use bytes::Bytes;
use httparse::{EMPTY_HEADER, Header, Status};
use hyper::StatusCode;

const HEADERS_MAX: usize = 64;
const LINE_END: &[u8] = b"\r\n";

#[derive(Debug, PartialEq)]
pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// Whether the connection cannot be reused after this response.
    pub(super) is_last: bool,
}

/// Parses the bytes received since a request. Returns `None` if the response is incomplete.
pub(super) fn parse(received: &[u8], has_ended: bool) -> Result<Option<Response>, Error> {
    match parse_final(received, has_ended)? {
        None if has_ended => Err("the connection ended before the response did".into()),
        None if received.len() > RESPONSE_MAX => Err("the response is too long".into()),
        response => Ok(response),
    }
}

/// Skips interim responses, such as 103 Early Hints.
fn parse_final(mut rest: &[u8], has_ended: bool) -> Result<Option<Response>, Error> {
    loop {
        let mut headers = [EMPTY_HEADER; HEADERS_MAX];
        let mut head = httparse::Response::new(&mut headers);
        let Status::Complete(length) = head.parse(rest)? else { return Ok(None) };
        let status = StatusCode::from_u16(head.code.unwrap_or_default())?;
        rest = &rest[length..];
        if status.is_informational() {
            continue;
        }
        let Some(body) = take_body(status, head.headers, &mut rest, has_ended)? else {
            return Ok(None);
        };
        let closes = head.version == Some(0) || has_token(head.headers, "connection", "close");
        // Further bytes would be taken for the next request's response.
        return Ok(Some(Response {
            status,
            body,
            is_last: closes || has_ended || !rest.is_empty(),
        }));
    }
}

fn take_body(
    status: StatusCode,
    headers: &[Header<'_>],
    rest: &mut &[u8],
    has_ended: bool,
) -> Result<Option<Bytes>, Error> {
    let length = match values(headers, "content-length").next() {
        _ if matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) => 0,
        _ if has_token(headers, "transfer-encoding", "chunked") => return take_chunks(rest),
        Some(length) => str::from_utf8(length)?.parse()?,
        None if has_ended => rest.len(),
        None => return Ok(None),
    };
    Ok(rest.split_off(..length).map(Bytes::copy_from_slice))
}

fn take_chunks(rest: &mut &[u8]) -> Result<Option<Bytes>, Error> {
    const INVALID: &str = "the response has an invalid chunk";
    let mut chunks = Vec::new();
    loop {
        let size = httparse::parse_chunk_size(rest).map_err(|_| INVALID)?;
        let Status::Complete((start, size)) = size else { return Ok(None) };
        *rest = &rest[start..];
        if size == 0 {
            break;
        }
        let Some(chunk) = rest.split_off(..size.try_into()?) else { return Ok(None) };
        match rest.split_off(..LINE_END.len()) {
            Some(LINE_END) => chunks.push(chunk),
            Some(_) => return Err(INVALID.into()),
            None => return Ok(None),
        }
    }
    let mut trailers = [EMPTY_HEADER; HEADERS_MAX];
    let Status::Complete((length, _)) = httparse::parse_headers(rest, &mut trailers)? else {
        return Ok(None);
    };
    *rest = &rest[length..];
    Ok(Some(chunks.concat().into()))
}

fn values<'a>(headers: &[Header<'a>], name: &str) -> impl Iterator<Item = &'a [u8]> {
    headers.iter().filter(move |it| it.name.eq_ignore_ascii_case(name)).map(|it| it.value)
}

fn has_token(headers: &[Header<'_>], name: &str, token: &str) -> bool {
    let mut tokens = values(headers, name).flat_map(|value| value.split(|byte| *byte == b','));
    tokens.any(|it| it.trim_ascii().eq_ignore_ascii_case(token.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const CHUNKED: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";

    fn response(status: u16, body: &[u8], is_last: bool) -> Option<Response> {
        let (status, body) = (StatusCode::from_u16(status).unwrap(), body.to_vec().into());
        Some(Response { status, body, is_last })
    }

    #[test]
    fn a_response_shows_whether_its_connection_is_reusable() {
        for (text, has_ended, expected) in [
            ("HTTP/1.1 202 x\r\ncontent-length: 2\r\n\r\n{}", false, response(202, b"{}", false)),
            ("HTTP/1.1 200 x\r\ncontent-length: 1\r\n\r\n{}", false, response(200, b"{", true)),
            ("HTTP/1.0 200 x\r\nContent-Length: 0\r\n\r\n", false, response(200, b"", true)),
            ("HTTP/1.1 204 x\r\nConnection: a, Close\r\n\r\n", false, response(204, b"", true)),
            ("HTTP/1.1 103 x\r\n\r\nHTTP/1.1 204 x\r\n\r\n", false, response(204, b"", false)),
            ("HTTP/1.1 502 x\r\n\r\ndown", false, None),
            ("HTTP/1.1 502 x\r\n\r\ndown", true, response(502, b"down", true)),
        ] {
            assert_eq!(parse(text.as_bytes(), has_ended).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn a_malformed_or_endless_response_is_an_error() {
        for text in [
            "SSH-2.0\r\n\r\n".to_owned(),
            "HTTP/1.1 200 x\r\ncontent-length: -1\r\n\r\n".to_owned(),
            format!("{CHUNKED}x\r\n"),
            format!("{CHUNKED}1\r\nabc\r\n"),
            format!("HTTP/1.1 200 x\r\n\r\n{}", "a".repeat(RESPONSE_MAX)),
        ] {
            assert!(parse(text.as_bytes(), false).is_err(), "{text:.80}");
        }
    }

    proptest! {
        #[test]
        fn a_body_is_returned_only_when_its_last_byte_has_arrived(
            chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..20), 0..4),
            trailer in "(a: b\r\n)?",
        ) {
            let (body, mut chunked) = (chunks.concat(), CHUNKED.as_bytes().to_vec());
            for chunk in &chunks {
                chunked.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, LINE_END].concat());
            }
            chunked.extend(format!("0\r\n{trailer}\r\n").bytes());
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            for whole in [chunked, [head.as_bytes(), &body].concat()] {
                prop_assert_eq!(parse(&whole, false).unwrap(), response(200, &body, false));
                for cut in 0..whole.len() {
                    prop_assert_eq!(parse(&whole[..cut], false).unwrap(), None);
                    prop_assert!(parse(&whole[..cut], true).is_err());
                }
            }
        }
    }
}
