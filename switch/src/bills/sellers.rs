//! The sellers of an Alipay service provider. Each has its own bill, and no keys file lists them, so
//! the books tell whose bills are needed.

use super::account::Channel;
use super::compare::{Ledger, MAX_SKEW_MS, Scope};
use super::{LOOKBACK_DAYS, days, due_ms};
use crate::admin::api::{MerchantPage, WrappedGrant};
use crate::admin::client::Client;
use crate::channel::alipay::ORDER;
use crate::channel::alipay::sellers::seller_of;
use crate::channel::bill::{Layout, NoBill};
use crate::config::Config;
use crate::engine::signer;
use crate::link::https::grants::{WRONG_KEK, with_token};
use crate::secret::Kek;
use books::{BookRecord, Day, Filter, Kind, StateFilter};
use protocol::id::MchId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::rc::Rc;

/// The suffix of the charge ID of a payment's first attempt.
const FIRST_ATTEMPT: &str = "P01";

/// Identifies a seller's token by the account and the merchant under which it is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) account: String,
    pub(super) mch: String,
}

/// What the books show of one seller.
#[derive(Default)]
pub(super) struct Activity {
    pub(super) grants: BTreeSet<Grant>,
    /// The days whose bills may have its records.
    pub(super) days: BTreeSet<Day>,
}

/// The sellers' accounts that a merchant may have used since a time, Unix milliseconds.
type AccountsSince<'a> = &'a dyn Fn(&str, u64) -> Result<Vec<String>, String>;

/// The partner's sellers that may have had an attempt or refund, of any outcome, on this day.
pub(super) fn active(
    partner: &Scope,
    day: Day,
    ledger: &mut dyn Ledger,
    accounts_since: AccountsSince<'_>,
) -> Result<BTreeMap<String, Activity>, String> {
    let layout = partner.layout;
    if ledger.as_of()? < layout.end_ms(day) + MAX_SKEW_MS {
        return Err("the books of this day are not complete yet".to_owned());
    }
    let mut sellers = BTreeMap::<String, Activity>::new();
    let mut note = |account: &str, mch: &str, first: Day| {
        let is_own = signer(account).as_str() == partner.name;
        let Some(seller) = seller_of(account).filter(|_| is_own) else { return };
        let activity = sellers.entry(seller.to_owned()).or_default();
        activity.grants.insert(Grant { account: account.into(), mch: mch.into() });
        activity.days.extend(days(first.max(day.plus(1 - LOOKBACK_DAYS)), day));
    };
    let own = Filter { account: Some(partner.name.clone()), ..Filter::default() };
    each_record(layout, day, own, ledger, &mut |record, first| {
        note(record.account.as_deref().unwrap_or_default(), record.mch_id.as_str(), first);
    })?;
    for (mch, first) in failovers(layout, day, ledger)? {
        for account in accounts_since(&mch, layout.start_ms(first))? {
            note(&account, &mch, first);
        }
    }
    Ok(sellers)
}

/// The merchants whose orders failed over, each with the earliest day concerned. A record names
/// only the last attempt's account, so it hides an earlier attempt at the merchant's seller
/// account.
fn failovers(
    layout: &Layout,
    day: Day,
    ledger: &mut dyn Ledger,
) -> Result<BTreeMap<String, Day>, String> {
    let mut merchants = BTreeMap::<String, Day>::new();
    for method in ORDER.methods {
        let (kind, method) = (Some(Kind::Payment), Some(*method));
        let orders = Filter { kind, method, ..Filter::default() };
        each_record(layout, day, orders, ledger, &mut |record, first| {
            if record.charge_no.is_some_and(|it| !it.as_str().ends_with(FIRST_ATTEMPT)) {
                let known = merchants.entry(record.mch_id.to_string()).or_insert(first);
                *known = first.min(*known);
            }
        })?;
    }
    Ok(merchants)
}

/// Visits the records that were in progress on a day, with the first day whose bill may have each.
fn each_record(
    layout: &Layout,
    day: Day,
    filter: Filter,
    ledger: &mut dyn Ledger,
    each: &mut dyn FnMut(&BookRecord, Day),
) -> Result<(), String> {
    let from = Some(layout.start_ms(day).saturating_sub(MAX_SKEW_MS));
    // A record that ended even later is found with the next day, whose bill is due by then.
    let to = Some(due_ms(day.plus(1)));
    let open = Filter { state: Some(StateFilter::Open), ..filter.clone() };
    for filter in [open, Filter { from, to, ..filter }] {
        ledger.records(&filter, &mut |record| {
            let first = layout.day_of(record.created_at.saturating_sub(MAX_SKEW_MS));
            if first <= day {
                each(record, first);
            }
        })?;
    }
    Ok(())
}

/// The service providers' channels by `app_id`, and the site that has their sellers' tokens.
pub(super) struct Partners {
    pub(super) channels: BTreeMap<String, Rc<Channel>>,
    pub(super) config: Config,
}

impl Partners {
    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, String> {
        Client::new(&self.config).and_then(|site| site.get(path)).map_err(|it| it.to_string())
    }

    fn grants(&self, mch: &str) -> Result<Vec<WrappedGrant>, String> {
        self.get(&format!("/v1/account/grants?mch={mch}"))
    }

    /// The tokens of merchants whose current account is this seller's. Any one fetches its bills.
    pub(super) fn grants_of_seller(&self, seller: &str) -> Result<BTreeSet<Grant>, String> {
        let page: MerchantPage = self.get(&format!("/v1/merchants?q=%2F{seller}"))?;
        let mut found = BTreeSet::new();
        for mch in page.merchants.into_iter().map(|it| it.merchant.id) {
            let accounts = self.grants(&mch)?.into_iter().map(|it| it.account);
            let own = accounts.filter(|it| seller_of(it) == Some(seller));
            found.extend(own.map(|account| Grant { account, mch: mch.clone() }));
        }
        Ok(found)
    }

    /// See [`AccountsSince`]. Former accounts often have revoked tokens, so they count only if the
    /// merchant was changed meanwhile.
    pub(super) fn accounts_since(&self, mch: &str, since_ms: u64) -> Result<Vec<String>, String> {
        let mut grants = self.grants(mch)?;
        if grants.iter().any(|it| !it.current) {
            let newest: serde_json::Value =
                self.get(&format!("/v1/books/changes?mch={mch}&limit=1"))?;
            if newest["changes"][0]["at_us"].as_u64().is_some_and(|at| at / 1_000 < since_ms) {
                grants.retain(|it| it.current);
            }
        }
        Ok(grants.into_iter().map(|it| it.account).collect())
    }

    pub(super) fn download(
        &self,
        Grant { account, mch }: &Grant,
        day: Day,
        file: &mut File,
    ) -> Result<Option<Vec<u8>>, NoBill> {
        let channel = self.channels.get(signer(account).as_str());
        let channel =
            channel.ok_or_else(|| rejected("no channel has keys for this seller's APP_ID"))?;
        let mch_id = MchId::parse(mch.as_bytes()).map_err(|_| rejected("invalid merchant ID"))?;
        let kek = Kek::load(&self.config.keys.kek).map_err(rejected)?;
        let grant =
            self.grants(mch).map_err(rejected)?.into_iter().find(|it| it.account == *account);
        let grant = grant.ok_or_else(|| {
            rejected(format!("merchant {mch} has no app_auth_token for this account"))
        })?;
        let wrapped = crate::hex::decode(&grant.wrapped).unwrap_or_default();
        let download = |token: &str| channel.download(account, token, day, file);
        with_token(&kek, &mch_id, account, &wrapped, download).ok_or_else(|| rejected(WRONG_KEK))?
    }
}

fn rejected(why: impl Display) -> NoBill {
    NoBill::Rejected(why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bills::Accounts;
    use crate::bills::compare::tests::{DAY, MemoryBooks, charge, paid};
    use crate::bills::tests::hours;
    use protocol::code::Method;

    const ACCOUNT: &str = "2021/2088000000000001";

    /// The days for which one record makes a bill necessary.
    fn needed(record: BookRecord) -> Vec<Day> {
        let partner = Accounts::default().named(Layout::of("alipay").unwrap(), "2021").unwrap();
        let mut books = MemoryBooks::default();
        (books.records, books.as_of) = (vec![record], hours(36));
        let accounts = [ACCOUNT, "2022/2088000000000002"].map(String::from);
        let sellers = active(&partner.scope, DAY, &mut books, &|_, _| Ok(accounts.to_vec()));
        sellers.unwrap().into_values().flat_map(|it| it.days).collect()
    }

    #[test]
    fn an_order_that_failed_over_needs_its_sellers_bill() {
        let elsewhere = BookRecord { method: Method::QrCode, ..paid(1, hours(1), hours(1)) };
        assert!(needed(elsewhere.clone()).is_empty());
        assert_eq!(needed(BookRecord { charge_no: Some(charge(1, 2)), ..elsewhere }), [DAY]);
    }

    #[test]
    fn a_payment_that_ended_overnight_needs_the_bill_of_its_first_day() {
        let begun =
            |hour| BookRecord { account: Some(ACCOUNT.into()), ..paid(1, hours(hour), hours(30)) };
        assert_eq!(needed(begun(23)), [DAY]);
        assert!(needed(begun(25)).is_empty());
    }
}
