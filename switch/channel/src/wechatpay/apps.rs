//! Chooses the `appid` of a payment. WeChat Pay requires different ones for an app, an official
//! account and a mini program.

use super::Merchant;
use super::oauth::order_adapter;
use super::request::Flow;
use crate::Adapter;
use protocol::id::ShortText;
use serde::Deserialize;
use std::collections::HashMap;
use switch_contract::payer::PayerDetails;

/// Lists the appids whose openids an account accepts, each with whether the account has its
/// AppSecret (if so, it is first). Returns `None` if the adapter takes no orders for the account.
pub fn page_apps(adapter: &dyn Adapter, account: &str) -> Option<Vec<(ShortText, bool)>> {
    let wechat = order_adapter(adapter)?;
    let ((account, merchant), shared) = (wechat.account(account).ok()?, &*wechat.shop.appid);
    if account.is_sm2() {
        return Some(Vec::new());
    }
    let apps = &account.apps;
    let own = account.service_account.as_ref().map(|it| &*it.appid);
    let tables = merchant.sub_mchid.and_then(|it| apps.merchants.get(it)).into_iter();
    let listed = tables.chain([&apps.own]).flat_map(|it| it.of(Flow::Jsapi)).chain(&apps.default);
    let others = listed.map(String::as_str).chain(merchant.sub_appid).chain([shared]);
    let accepted = own.into_iter().chain(others.filter(|it| Some(*it) != own)).filter(|appid| {
        let chosen = apps.select(shared, merchant, Flow::Jsapi, Some(appid.as_bytes()));
        chosen.is_ok_and(|it| it.sub_appid.unwrap_or(it.appid) == *appid)
    });
    Some(
        accepted.filter_map(|it| Some((ShortText::new(it.as_bytes())?, Some(it) == own))).collect(),
    )
}

/// Whether an account of this adapter takes orders, but has no AppSecret of its own and accepts no
/// openid of this application. Neither would help one that [`has_sm2_key`], so it does not count.
pub fn lacks_page_appid(adapter: &dyn Adapter, account: &str, appid: &str) -> bool {
    let works = |(own, has_secret): &(ShortText, bool)| *has_secret || own.as_str() == appid;
    !has_sm2_key(adapter, account)
        && page_apps(adapter, account).is_some_and(|apps| !apps.iter().any(works))
}

/// Whether an account of this adapter takes orders, but none inside WeChat, as its key is SM2.
pub fn has_sm2_key(adapter: &dyn Adapter, account: &str) -> bool {
    order_adapter(adapter).and_then(|it| it.account(account).ok()).is_some_and(|it| it.0.is_sm2())
}

/// Returns the `appid` at the top of the adapter's keys file, if it takes orders.
pub fn shared_appid(adapter: &dyn Adapter) -> Option<&str> {
    order_adapter(adapter).map(|it| &*it.shop.appid)
}

/// The applications of one merchant ID.
#[derive(Clone, Default)]
pub(super) struct Apps {
    /// The appid for the payment flows that `own` omits.
    pub(super) default: Option<String>,
    pub(super) own: AppIds,
    /// The appid that the keys name for their AppSecret. Pages accept it even if it is not listed.
    pub(super) paired: Option<String>,
    /// The appids of a partner's sub-merchants, by `sub_mchid`.
    pub(super) merchants: HashMap<String, AppIds>,
}

/// The keys file's `appids`, by payment flow. The first in a list is the default, and the tag
/// `appid` chooses another.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AppIds {
    code: List,
    qr: List,
    app: List,
    /// Pages inside WeChat, and mini programs.
    page: List,
    h5: List,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged, expecting = "expected an appid, or a list of them")]
enum List {
    One(String),
    Many(Vec<String>),
}

impl Default for List {
    fn default() -> Self {
        Self::Many(Vec::new())
    }
}

impl AppIds {
    fn of(&self, flow: Flow) -> &[String] {
        let list = match flow {
            Flow::Codepay => &self.code,
            Flow::Native => &self.qr,
            Flow::App => &self.app,
            Flow::Jsapi => &self.page,
            Flow::H5 => &self.h5,
        };
        match list {
            List::One(appid) => std::slice::from_ref(appid),
            List::Many(appids) => appids,
        }
    }

    fn all(&self) -> impl Iterator<Item = &String> {
        Flow::ALL.into_iter().flat_map(|flow| self.of(flow))
    }
}

impl Apps {
    /// Checks that the appids are valid, and that there is at least one.
    pub(super) fn check(&self, shared: &str) -> Result<(), String> {
        let tables = || self.merchants.values().chain([&self.own]);
        let is_id =
            |id: &&String| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        let mut ids = tables().flat_map(AppIds::all).chain(&self.default).chain(&self.paired);
        if let Some(id) = ids.find(|id| !is_id(id)) {
            return Err(format!("{id:?} is not a valid appid"));
        }
        // A reversal must use its charge's appid, but has no tags to choose it by.
        if tables().any(|table| table.of(Flow::Codepay).len() > 1) {
            return Err("appids.code takes one appid".into());
        }
        match shared.is_empty() && self.default.is_none() && self.own.all().next().is_none() {
            true => Err("has no appid".into()),
            false => Ok(()),
        }
    }

    /// Checks that a payment's method and scene determine its appid. A global refund must name an
    /// appid, perhaps that of its charge, and the payment's record has nothing else to find it by.
    pub(super) fn check_refundable(&self, shared: &str) -> Result<(), String> {
        let appid = |flow| self.usual(shared, flow);
        if Flow::ALL.iter().any(|flow| self.own.of(*flow).len() > 1) {
            return Err("a global account takes one appid in each list of appids".into());
        }
        let page = appid(Flow::Jsapi);
        let mut others = self.paired.as_deref().into_iter().chain([appid(Flow::H5)]);
        match others.all(|it| it == page) {
            true => Ok(()),
            false => Err("a global account needs the same appid for appids.page, appids.h5 and \
                app_secret"
                .into()),
        }
    }

    fn usual<'a>(&'a self, shared: &'a str, flow: Flow) -> &'a str {
        self.own.of(flow).first().or(self.default.as_ref()).map_or(shared, String::as_str)
    }

    /// Returns the appid to which the account's AppSecret belongs.
    pub(super) fn secret_appid(&self) -> Option<&str> {
        let first = self.own.of(Flow::Jsapi).first();
        self.paired.as_ref().or(first).or(self.default.as_ref()).map(String::as_str)
    }

    /// Returns an appid for a call that needs one although the account has no default.
    pub(super) fn first_listed(&self) -> &str {
        self.own.all().next().map_or("", String::as_str)
    }

    /// Adds the sub-merchant's appid if a share's receiver needs it. Returns `None` if it has none.
    pub(super) fn for_receiver<'a>(
        &'a self,
        merchant: Merchant<'a>,
        receiver: &str,
    ) -> Option<Merchant<'a>> {
        if merchant.sub_appid.is_some() || !receiver.starts_with("PERSONAL_SUB_OPENID:") {
            return Some(merchant);
        }
        let listed = self.merchants.get(merchant.sub_mchid?)?;
        // Most openids come from pages.
        let sub_appid = listed.of(Flow::Jsapi).iter().chain(listed.all()).next()?;
        Some(Merchant { sub_appid: Some(sub_appid), ..merchant })
    }

    /// Fills in the appids of a call. `shared` is used for accounts that configure none.
    ///
    /// # Errors
    /// The request's field at fault.
    pub(super) fn choose<'a>(
        &'a self,
        shared: &'a str,
        merchant: Merchant<'a>,
        flow: Flow,
        payer: Option<&PayerDetails<'_>>,
    ) -> Result<Merchant<'a>, &'static str> {
        self.select(shared, merchant, flow, payer.and_then(|it| it.encoded_tag("appid")))
    }

    /// As [`Self::choose`], given the appid that the caller wants.
    pub(super) fn select<'a>(
        &'a self,
        shared: &'a str,
        merchant: Merchant<'a>,
        flow: Flow,
        wanted: Option<&[u8]>,
    ) -> Result<Merchant<'a>, &'static str> {
        let sub_table = merchant.sub_mchid.and_then(|sub_mchid| self.merchants.get(sub_mchid));
        let (own, subs) = (self.own.of(flow), sub_table.map_or(&[][..], |table| table.of(flow)));
        let appid = self.usual(shared, flow);
        // An appid has only letters and digits, which a tag does not encode.
        let is_wanted = |id: &&str| flow == Flow::Jsapi && wanted == Some(id.as_bytes());
        if let Some(appid) = self.paired.as_deref().filter(is_wanted).filter(|id| *id != appid)
            && !subs.iter().map(String::as_str).chain(merchant.sub_appid).any(|id| id == appid)
        {
            return Ok(Merchant { appid, sub_appid: None, ..merchant });
        }
        if appid.is_empty() {
            return Err("scene");
        }
        let sub_appid = subs.first().map(String::as_str).or(merchant.sub_appid);
        let usual = Merchant { appid, sub_appid, ..merchant };
        // Without a list to choose from, `appid` is just an ordinary tag of the merchant's.
        let has_choice =
            flow != Flow::Codepay && (sub_table.is_some() || self.own.all().next().is_some());
        let Some(wanted) = wanted.filter(|_| has_choice).map(protocol::text::decode) else {
            return Ok(usual);
        };
        let among = |listed: &'a [String], usual: Option<&'a str>| {
            listed.iter().map(String::as_str).chain(usual).find(|id| *id == wanted)
        };
        match (among(subs, sub_appid), among(own, Some(appid))) {
            (Some(sub_appid), _) => Ok(Merchant { sub_appid: Some(sub_appid), ..usual }),
            (None, Some(appid)) => Ok(Merchant { appid, sub_appid: None, ..usual }),
            (None, None) => {
                Err("tags: `appid` is not configured for this account and payment type")
            }
        }
    }
}
