//! The requests of profit sharing.

use super::request::Form;
use super::{Auth, DecodeError, OrderRef, Parts, QueryRefund};
use crate::id::{MchId, OutRefundNo};
use crate::money::{Amount, Currency};
use crate::text::{REASON_MAX, is_free};
use crate::wire::{Reader, amount, currency, mch_id, put_short, put_text, wire_bool};

/// Pay a part of a frozen payment to a receiver, or unfreeze the rest.
#[derive(Clone, Copy, Debug)]
pub struct Share<'a> {
    /// The merchant.
    pub mch_id: MchId,
    /// The payment.
    pub order: OrderRef,
    /// The merchant's ID of the share. It must differ from the payment's refund IDs.
    pub out_share_no: OutRefundNo,
    /// `None` finishes sharing, which unfreezes the rest.
    pub payout: Option<Payout<'a>>,
    /// Free text, at most 80 bytes.
    pub description: &'a [u8],
    /// How long the caller waits in milliseconds, or 0 for the server's limit.
    pub wait_ms: u32,
    /// Signature data.
    pub auth: Auth<'a>,
}

/// What a share pays, and to whom.
#[derive(Clone, Copy, Debug)]
pub struct Payout<'a> {
    /// Amount to pay.
    pub amount: Amount,
    /// The currency, which must be the payment's.
    pub currency: Currency,
    /// Who gets it.
    pub receiver: Receiver<'a>,
}

/// A receiver as registered with the provider: `TYPE:ACCOUNT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receiver<'a>(&'a str);

impl<'a> Receiver<'a> {
    /// The maximum length, in bytes.
    pub const MAX: usize = 84;

    /// At WeChat Pay, `TYPE` is `MERCHANT_ID`, `PERSONAL_OPENID` or `PERSONAL_SUB_OPENID`, and
    /// `ACCOUNT` has 1 to 64 letters, digits, `_` or `-`. At Alipay, `TYPE` is `ALIPAY_USER_ID`, and
    /// `ACCOUNT` has 16 digits that start with 2088.
    pub fn parse(text: &'a [u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (kind, account) = text.split_once(':')?;
        if kind == "ALIPAY_USER_ID" {
            let is_number = account.len() == 16 && account.bytes().all(|it| it.is_ascii_digit());
            return (is_number && account.starts_with("2088")).then_some(Self(text));
        }
        let is_valid = matches!(kind, "MERCHANT_ID" | "PERSONAL_OPENID" | "PERSONAL_SUB_OPENID")
            && (1..=64).contains(&account.len())
            && account.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        is_valid.then_some(Self(text))
    }

    /// The provider at which it can be paid: `wechatpay` or `alipay`.
    pub fn provider(self) -> &'static str {
        if self.0.starts_with("ALIPAY_") { "alipay" } else { "wechatpay" }
    }

    /// The whole text.
    pub fn as_str(self) -> &'a str {
        self.0
    }
}

impl<'a> Payout<'a> {
    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(Self {
            amount: amount(reader)?,
            currency: currency(reader)?,
            receiver: Receiver::parse(reader.text(Receiver::MAX, "receiver")?)
                .ok_or(DecodeError::invalid("receiver"))?,
        })
    }
}

impl<'a> Share<'a> {
    /// The name and value of the tag that freezes a payment's money for sharing.
    pub const TAG: (&'static str, &'static str) = ("profit_sharing", "true");

    /// Reads a body, and returns the unsigned parts after its last field too.
    ///
    /// # Errors
    /// [`DecodeError`] with the code to respond with and the field at fault.
    pub fn decode_with_parts(body: &'a [u8]) -> Result<(Self, Parts<'a>), DecodeError> {
        let reader = &mut Reader::new(body);
        let request = Self {
            wait_ms: reader.u32("wait")?,
            order: OrderRef::decode(reader)?,
            mch_id: mch_id(reader)?,
            out_share_no: OutRefundNo::parse(reader.text(32, "out_share_no")?)
                .map_err(|_| DecodeError::invalid("out_share_no"))?,
            description: Some(reader.text(REASON_MAX, "description")?)
                .filter(|text| is_free(text))
                .ok_or(DecodeError::invalid("description"))?,
            payout: if wire_bool(reader, "finish")? { None } else { Some(Payout::decode(reader)?) },
            auth: Auth::decode(reader)?,
        };
        Ok((request, Parts::new(reader.remaining())))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.wait_ms.to_le_bytes());
        self.order.encode(out);
        put_short(out, self.mch_id.short());
        put_short(out, self.out_share_no.short());
        put_text(out, self.description);
        out.push(self.payout.is_none().into());
        if let Some(payout) = &self.payout {
            out.extend_from_slice(&payout.amount.minor().to_le_bytes());
            out.extend_from_slice(&payout.currency.bytes());
            put_text(out, payout.receiver.0.as_bytes());
        }
        self.auth.encode(out);
    }

    /// Appends the canonical form.
    pub fn canonical(&self, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        match &self.payout {
            Some(payout) => {
                form.number(b"amount=", payout.amount.minor().unsigned_abs());
                form.fixed(b"&currency=", payout.currency.bytes());
                form.text(b"&description=", self.description);
            }
            None if self.description.is_empty() => form.fixed(b"finish=", *b"1"),
            None => {
                form.text(b"description=", self.description);
                form.fixed(b"&finish=", *b"1");
            }
        }
        form.number(b"&key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.number(b"&nonce=", self.auth.nonce);
        form.fixed(b"&op=", *b"share");
        form.short(b"&out_share_no=", self.out_share_no.short());
        form.order(&self.order);
        form.text(b"&receiver=", self.payout.map_or("", |payout| payout.receiver.0).as_bytes());
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}

impl QueryRefund<'_> {
    /// Appends its canonical form as a [`QUERY_SHARE`](super::kind::QUERY_SHARE), in which
    /// `out_refund_no` names the share.
    pub fn canonical_for_share(&self, out: &mut Vec<u8>) {
        let mut form = Form::new(out);
        form.number(b"key_id=", self.auth.key_id.into());
        form.short(b"&mch_id=", self.mch_id.short());
        form.number(b"&nonce=", self.auth.nonce);
        form.fixed(b"&op=", *b"query_share");
        form.short(b"&out_share_no=", self.out_refund_no.short());
        form.order(&self.order);
        form.number(b"&timestamp=", self.auth.timestamp_ms);
        form.transaction(&self.order);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_and_finishes_have_these_bytes_and_canonical_forms() {
        let cases: [(&[u8], &str, &str); 3] = [
            (
                b"\x01d\0\x1e\0\0\0\0\0\0\0CNY\x0dMERCHANT_ID:9",
                "amount=30&currency=CNY&description=d",
                "&receiver=MERCHANT_ID:9",
            ),
            (b"\x01d\x01", "description=d&finish=1", ""),
            (b"\0\x01", "finish=1", ""),
        ];
        for (own, start, receiver) in cases {
            let body = [&[0; 12][..], b"\x02o1\x02M1\x02s1", own, b"\x07", &[0; 20]].concat();
            let (share, _) = Share::decode_with_parts(&body).unwrap();
            let (mut encoded, mut form) = (Vec::new(), Vec::new());
            share.encode(&mut encoded);
            share.canonical(&mut form);
            assert_eq!(encoded, body);
            let names = "key_id=7&mch_id=M1&nonce=0&op=share&out_share_no=s1&out_trade_no=o1";
            assert_eq!(form, format!("{start}&{names}{receiver}&timestamp=0").into_bytes());
            assert!((0..body.len()).all(|cut| Share::decode_with_parts(&body[..cut]).is_err()));
        }
    }

    #[test]
    fn a_receiver_belongs_to_one_provider() {
        let provider = |text: &str| Receiver::parse(text.as_bytes()).map(Receiver::provider);
        assert_eq!(provider("MERCHANT_ID:2088000000000110"), Some("wechatpay"));
        assert_eq!(provider("ALIPAY_USER_ID:2088000000000110"), Some("alipay"));
        for id in ["", "208800000000011", "2089000000000110", "208800000000011a"] {
            assert_eq!(provider(&format!("ALIPAY_USER_ID:{id}")), None, "{id}");
        }
    }

    #[test]
    fn a_receiver_has_a_known_type_and_a_plain_account() {
        let longest = format!("PERSONAL_SUB_OPENID:{}", "o".repeat(64));
        assert_eq!(Receiver::parse(longest.as_bytes()).unwrap().as_str().len(), Receiver::MAX);
        for text in ["", "9", "BANK:9", "MERCHANT_ID:", "MERCHANT_ID:9&a=1", &(longest + "o")] {
            assert_eq!(Receiver::parse(text.as_bytes()), None, "{text}");
        }
    }
}
