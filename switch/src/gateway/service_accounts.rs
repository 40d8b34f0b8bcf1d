//! Serves the checkout's requests about merchants' own WeChat service accounts (official accounts).
//! They need no log record, so any site responds using its channels' keys.

use crate::channel::AccountCall;
use crate::channel::wechatpay::oauth::has_domain_token;
use crate::link::https::HttpLink;
use crate::link::links::{AnyLink, Links};
use protocol::code::Code;
use protocol::id::ShortText;
use protocol::message::{Detail, DomainToken, OAuthCode, Openid};
use std::cell::RefCell;
use std::rc::Rc;

/// The most concurrent OAuth code exchanges. Anonymous payers cause them, each with a connection.
const EXCHANGES_MAX: usize = 256;
/// The most concurrent exchanges of one account.
const PER_ACCOUNT_MAX: usize = EXCHANGES_MAX / 8;

/// The links that may have a service account, and the exchanges in progress.
#[derive(Default)]
pub struct ServiceAccounts {
    links: Vec<HttpLink>,
    /// The account of each exchange.
    exchanges: RefCell<Vec<ShortText>>,
}

/// An admitted exchange. It counts until it is dropped.
pub(super) struct Exchange {
    accounts: Rc<ServiceAccounts>,
    account: ShortText,
    call: AccountCall,
}

impl ServiceAccounts {
    /// Uses the site's links to providers.
    pub fn new(links: &Links) -> Rc<Self> {
        let links = links.all().iter().filter_map(|link| match link {
            AnyLink::Provider(it) => Some(it.http().clone()),
            _ => None,
        });
        Rc::new(Self { links: links.collect(), exchanges: RefCell::default() })
    }

    pub(super) fn has_domain_token(&self, token: &DomainToken) -> bool {
        self.links.iter().any(|link| has_domain_token(&*link.adapter(), token))
    }

    pub(super) fn admit(self: &Rc<Self>, request: &OAuthCode<'_>) -> Result<Exchange, Code> {
        let (mut open, account) = (self.exchanges.borrow_mut(), request.account);
        let of_account = open.iter().filter(|it| **it == account).count();
        if open.len() >= EXCHANGES_MAX || of_account >= PER_ACCOUNT_MAX {
            return Err(Code::RateLimited);
        }
        open.push(account);
        let call =
            AccountCall::SignIn { appid: request.appid.to_string(), code: request.code.into() };
        Ok(Exchange { accounts: Rc::clone(self), account, call })
    }
}

impl Exchange {
    /// Returns the parts of the response.
    pub(super) async fn run(self) -> Vec<u8> {
        let mut parts = Vec::new();
        match self.call().await {
            Ok(openid) if openid.is_empty() => {}
            Ok(openid) => Openid(openid).encode(&mut parts),
            Err(why) => Detail(why).encode(&mut parts),
        }
        parts
    }

    async fn call(&self) -> Result<String, String> {
        for link in &self.accounts.links {
            if let Some(result) = link.call_account(self.account.as_str(), self.call.clone()).await
            {
                return result;
            }
        }
        Err("the site has no app_secret for this account and appid".into())
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut open = self.accounts.exchanges.borrow_mut();
        if let Some(at) = open.iter().position(|it| *it == self.account) {
            open.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flooded_account_leaves_capacity_for_others() {
        let accounts = Rc::new(ServiceAccounts::default());
        let flood = |id: usize| {
            let account = ShortText::new(id.to_string().as_bytes()).unwrap();
            let request = OAuthCode { account, appid: account, code: "c" };
            Vec::from_iter((0..100).filter_map(|_| accounts.admit(&request).ok()))
        };
        let mut held = Vec::from_iter((0..9).map(flood));
        assert_eq!(Vec::from_iter(held.iter().map(Vec::len)), [32, 32, 32, 32, 32, 32, 32, 32, 0]);
        held[0].pop();
        assert_eq!(flood(8).len(), 1);
    }
}
