//! `docs/reference/quic-protocol.md` must list exactly the numbers and names that the code has.

use protocol::channel::ChannelStatus;
use protocol::code::{CloseCode, Code, Method, OrderState, Reason, RefundState, Scene};
use protocol::message::{OfferKind, kind, part};

const WIRE: &str = include_str!("../../docs/reference/quic-protocol.md");

/// First two columns of the table after `<!-- name -->`, as number and name.
fn table(name: &str) -> Vec<(u64, String)> {
    let marker = format!("<!-- {name} -->\n");
    let (_, rest) = WIRE.split_once(&marker).unwrap_or_else(|| panic!("no table {name}"));
    let rows = rest.lines().skip(2).take_while(|line| line.starts_with('|'));
    rows.map(|row| {
        let mut cells = row.trim_matches('|').split('|').map(str::trim);
        let number = cells.next().unwrap();
        let number = match number.strip_prefix("0x") {
            Some(hex) => u64::from_str_radix(hex, 16),
            None => number.parse(),
        };
        (number.unwrap(), cells.next().unwrap().trim_matches('`').to_owned())
    })
    .collect()
}

macro_rules! same {
    ($($type:ident),*) => {$(
        let code: Vec<(u64, String)> = $type::ALL
            .iter()
            .map(|value| (u64::from(value.wire()), value.name().to_owned()))
            .collect();
        assert_eq!(table(stringify!($type)), code, "{}", stringify!($type));
    )*};
}

#[test]
fn tables_list_exactly_what_the_code_has() {
    same!(CloseCode, Code, Method, Scene, OrderState, RefundState, Reason, ChannelStatus);
    same!(OfferKind);
    let kinds = [
        (kind::HELLO, "HELLO"),
        (kind::GOAWAY, "GOAWAY"),
        (kind::PING, "PING"),
        (kind::LEADER, "LEADER"),
        (kind::THROTTLE, "THROTTLE"),
        (kind::PAY, "PAY"),
        (kind::QUERY, "QUERY"),
        (kind::REFUND, "REFUND"),
        (kind::QUERY_REFUND, "QUERY_REFUND"),
        (kind::CLOSE, "CLOSE"),
        (kind::REVERSE, "REVERSE"),
        (kind::AUTHORISE, "AUTHORISE"),
        (kind::CAPTURE, "CAPTURE"),
        (kind::SHARE, "SHARE"),
        (kind::QUERY_SHARE, "QUERY_SHARE"),
        (kind::LINK, "LINK"),
        (kind::OAUTH, "OAUTH"),
        (kind::DOMAIN_TOKEN, "DOMAIN_TOKEN"),
        (kind::SUBSCRIBE, "SUBSCRIBE"),
        (kind::EVENT, "EVENT"),
        (kind::ACK, "ACK"),
        (kind::SUBSCRIBE_WEBHOOKS, "SUBSCRIBE_WEBHOOKS"),
        (kind::REPLY, "REPLY"),
        (kind::ERROR, "ERROR"),
    ];
    let kinds: Vec<_> = kinds.map(|(number, name)| (u64::from(number), name.to_owned())).into();
    assert_eq!(table("kind"), kinds);
    let parts = [
        (part::OFFER, "OFFER"),
        (part::MOVED, "MOVED"),
        (part::FIELD_AT_FAULT, "FIELD_AT_FAULT"),
        (part::CALLER, "CALLER"),
        (part::TAGS, "TAGS"),
        (part::REASON, "REASON"),
        (part::WATCH, "WATCH"),
        (part::STALLED, "STALLED"),
        (part::OFFER_WALLET, "OFFER_WALLET"),
        (part::RETRY_ADVICE, "RETRY_ADVICE"),
        (part::AUTHORISED, "AUTHORISED"),
        (part::LINK, "LINK"),
        (part::CHECKOUT, "CHECKOUT"),
        (part::PROFILE, "PROFILE"),
        (part::CHANNEL_REF, "CHANNEL_REF"),
        (part::ENDPOINT, "ENDPOINT"),
        (part::DELIVERY, "DELIVERY"),
        (part::REFUND_ORIGIN, "REFUND_ORIGIN"),
        (part::WITHOUT_H5, "WITHOUT_H5"),
        (part::PAYER_AMOUNT, "PAYER_AMOUNT"),
        (part::REFUNDED, "REFUNDED"),
        (part::LINK_ID, "LINK_ID"),
        (part::CODE_ID, "CODE_ID"),
        (part::EXISTING, "EXISTING"),
        (part::FORCED_OUT, "FORCED_OUT"),
        (part::CUT_OFF, "CUT_OFF"),
        (part::UNAVAILABLE, "UNAVAILABLE"),
        (part::ROUTE_WALLETS, "ROUTE_WALLETS"),
        (part::PAYER_WALLET, "PAYER_WALLET"),
        (part::DETAIL, "DETAIL"),
        (part::PAGE_APPS, "PAGE_APPS"),
        (part::OPENID, "OPENID"),
        (part::REPORT, "REPORT"),
        (part::CLOSES_LATE, "CLOSES_LATE"),
        (part::EXECUTES_BY, "EXECUTES_BY"),
        (part::WEBHOOK_MERCHANTS, "WEBHOOK_MERCHANTS"),
    ];
    let parts: Vec<_> = parts.map(|(number, name)| (u64::from(number), name.to_owned())).into();
    assert_eq!(table("part"), parts);
}

/// The columns `meaning` and `what the client does` must match `Code`: a row mentions money if the
/// request may have moved some.
#[test]
fn the_code_table_matches_may_have_acted_and_retryable() {
    for code in Code::ALL {
        let start = format!("| {} | `{}` |", code.wire(), code.name());
        let row = WIRE.lines().find(|line| line.starts_with(&start)).unwrap();
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        assert_eq!(cells[2].contains("money"), code.may_have_acted(), "{start}");
        assert_eq!(cells[3].starts_with("again"), code.retryable(), "{start}");
    }
}

/// The worked example is the first vector.
#[test]
fn the_worked_example_is_a_vector() {
    let vectors = include_str!("../vectors/requests.txt");
    for name in ["canonical: ", "signature: ", "key: hmac-sha256 "] {
        let value = vectors.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        assert!(WIRE.contains(value), "{name}{value}");
    }
}
