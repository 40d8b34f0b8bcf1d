//! The requests and parts with which the checkout uses a merchant's own WeChat service account.
//! Its AppSecret stays at the sites.

use super::{DecodeError, Parts, part, put_part};
use crate::id::ShortText;
use crate::wire::{Reader, put_short, put_text, short_text};

/// The longest OAuth code or openid.
const TOKEN_MAX: usize = 128;

/// An application in which a merchant's account accepts openids.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageApp {
    /// Its appid.
    pub appid: ShortText,
    /// The `mchid` whose keys include its AppSecret, or empty if the sites have none.
    pub account: ShortText,
    /// Whether the account's channel is healthy.
    pub is_up: bool,
}

/// The applications in which a merchant can be paid inside WeChat, in the order of its routes
/// ([`part::PAGE_APPS`]). Without the part, they are unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageApps(pub Vec<PageApp>);

impl PageApps {
    /// Further applications are not sent, so that the response fits a frame.
    const MAX: usize = 128;

    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        let reader = &mut Reader::new(parts.find(part::PAGE_APPS)?);
        let apps = (0..reader.u8("apps").ok()?).map(|_| {
            Some(PageApp {
                appid: short_text(reader, "appid").ok()?,
                account: short_text(reader, "account").ok()?,
                is_up: reader.u8("up").ok()? == 1,
            })
        });
        apps.collect::<Option<_>>().map(Self)
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let apps = self.0.iter().take(Self::MAX);
        put_part(out, part::PAGE_APPS, |out| {
            out.push(apps.len() as u8);
            for app in apps {
                put_short(out, &app.appid);
                put_short(out, &app.account);
                out.push(app.is_up.into());
            }
        });
    }
}

/// Exchanges a payer's OAuth code for an [`Openid`] ([`kind::OAUTH`](super::kind::OAUTH)).
#[derive(Clone, Copy)]
pub struct OAuthCode<'a> {
    /// See [`PageApp::account`].
    pub account: ShortText,
    /// The application that issued the code.
    pub appid: ShortText,
    /// The code.
    pub code: &'a str,
}

impl<'a> OAuthCode<'a> {
    /// Whether a text can be a code or an openid. Such a text needs no escaping in a URL.
    pub fn is_word(text: &str) -> bool {
        (1..=TOKEN_MAX).contains(&text.len())
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    }

    /// Reads a body.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn decode(body: &'a [u8]) -> Result<Self, DecodeError> {
        let reader = &mut Reader::new(body);
        let (account, appid) = (short_text(reader, "account")?, short_text(reader, "appid")?);
        let code = url_safe(reader.text(TOKEN_MAX, "code")?).ok_or(DecodeError::invalid("code"))?;
        Ok(Self { account, appid, code })
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_short(out, &self.account);
        put_short(out, &self.appid);
        put_text(out, self.code.as_bytes());
    }
}

/// A payer's ID in one application ([`part::OPENID`]).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Openid(pub String);

impl Openid {
    /// Finds and decodes this part.
    pub fn of(parts: Parts<'_>) -> Option<Self> {
        Some(Self(url_safe(parts.find(part::OPENID)?)?.to_owned()))
    }

    /// Appends the part to a body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_part(out, part::OPENID, |out| out.extend_from_slice(self.0.as_bytes()));
    }
}

/// The token in WeChat's file `MP_verify_TOKEN.txt`, which is also that file's whole content. As a
/// request, it asks whether an account has it ([`kind::DOMAIN_TOKEN`](super::kind::DOMAIN_TOKEN)).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DomainToken([u8; 16]);

impl DomainToken {
    /// `None` unless it has 16 letters and digits.
    pub fn parse(text: &[u8]) -> Option<Self> {
        text.try_into().ok().filter(|_| text.iter().all(u8::is_ascii_alphanumeric)).map(Self)
    }

    /// Reads a body.
    ///
    /// # Errors
    /// [`DecodeError`].
    pub fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        Self::parse(Reader::new(body).text(32, "token")?).ok_or(DecodeError::invalid("token"))
    }

    /// Appends the body.
    pub fn encode(&self, out: &mut Vec<u8>) {
        put_text(out, &self.0);
    }
}

fn url_safe(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|it| OAuthCode::is_word(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(text: &str) -> ShortText {
        ShortText::new(text.as_bytes()).unwrap()
    }

    #[test]
    fn the_applications_are_read_whole_or_not_at_all() {
        let apps =
            PageApps(vec![PageApp { appid: short("wx"), account: short("19"), is_up: true }]);
        let mut part = Vec::new();
        apps.encode(&mut part);
        assert_eq!(part, b"\x2a\x08\x00\x01\x02wx\x0219\x01");
        assert_eq!(PageApps::of(Parts::new(&part)), Some(apps));
        for length in 0..part[1] {
            part[1] = length;
            assert_eq!(PageApps::of(Parts::new(&part)), None);
        }
    }

    #[test]
    fn a_code_cannot_add_parameters_to_the_url_that_has_the_secret() {
        for (code, is_valid) in [("a-B_1", true), ("", false), ("a&appid=b", false), ("a b", false)]
        {
            let mut body = Vec::new();
            OAuthCode { account: short("19"), appid: short("wx"), code }.encode(&mut body);
            assert_eq!(body[..6], *b"\x0219\x02wx");
            assert_eq!(OAuthCode::decode(&body).ok().map(|it| it.code), is_valid.then_some(code));
        }
    }
}
