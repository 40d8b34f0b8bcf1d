//! The state of a channel's provider, for operators: accounts, address, and *remarks*, which are
//! excerpts of its responses about payments. The channel's link thread writes it.

use super::contact::Contact;
use super::{Counter, Gauge};
use crate::channel::wechatpay::oauth::ServiceAccount;
use crate::channel::{AccountCertificate, Adapter, Unverified};
use crate::engine::capacity::LinkSigning;
use protocol::id::{MchId, OutTradeNo, ShortText};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// The text of the remark about a verified callback.
pub const CALLBACK_REMARK: &str = "callback: paid";

/// The maximum number of remarks kept for errors, and again for other responses.
const REMARKS_MAX: usize = 16_384;

/// How long an account counts as out (unable to take charges) after its last rejection. This site
/// may never see it recover.
const OUT_US: u64 = 3_600_000_000;
/// The consecutive declines that must blame an account before it counts as out.
const DECLINES_MIN: u32 = 3;

/// How long a callback that could not be decrypted is reported. WeChat Pay retries it for a day.
const UNDECRYPTABLE_US: u64 = 24 * 3_600_000_000;

/// The state of one channel's provider. It stays empty for a native channel.
#[derive(Default)]
pub struct ProviderState {
    /// 1 while the link uses another address than the first, and has had a response there.
    pub on_standby: Gauge,
    /// 1 if another channel or cell may use the same trace numbers at this acquirer.
    pub trace_overlap: Gauge,
    /// When the provider last responded.
    pub contact: Contact,
    /// See [`LinkSigning::charges`].
    pub charges: Gauge,
    /// See [`LinkSigning::waiting`].
    pub awaiting_signature: Gauge,
    /// See [`LinkSigning::per_second`]. Only HTTPS links set it.
    pub signing_speed: OnceLock<Arc<Gauge>>,
    /// See [`LinkSigning::last_overdue_us`].
    pub overdue_us: Gauge,
    /// Verified responses with a code that the adapter or the card profile does not list.
    pub unknown_codes: Counter,
    /// Callbacks that failed verification, in the order of [`Unverified::NAMES`].
    callbacks_rejected: [Counter; Unverified::NAMES.len()],
    /// The accounts that take no charges, each with the reason.
    account_faults: Mutex<BTreeMap<String, String>>,
    /// The sellers whose tokens were rejected, each with its merchant and the monotonic time.
    rejected_grants: Mutex<BTreeMap<String, (MchId, u64)>>,
    /// The accounts that the provider has blamed since their last accepted charge.
    declined: Mutex<BTreeMap<String, Declines>>,
    /// The length of `declined`, so that an ordinary charge takes no lock.
    declined_len: Gauge,
    /// The signers whose last callback could not be decrypted, each with the version of its keys
    /// and the monotonic time.
    undecryptable: Mutex<BTreeMap<ShortText, (Option<u64>, u64)>>,
    /// The length of `undecryptable`, so that an ordinary callback takes no lock.
    undecryptable_len: Gauge,
    /// The signers whose AppSecret WeChat has rejected, each with its digest and the `errcode`.
    rejected_secrets: Mutex<BTreeMap<ShortText, ([u8; 32], i64)>>,
    certificates: Mutex<Vec<AccountCertificate>>,
    keys: Mutex<Option<Arc<LinkKeys>>>,
    /// Recent remarks. Errors have their own queue, index 1, so that others do not evict them.
    remarks: Mutex<[VecDeque<KeptRemark>; 2]>,
}

/// The keys of an HTTPS link, from files and from the log.
pub struct LinkKeys {
    /// The adapter, which holds the keys in use.
    pub adapter: Arc<dyn Adapter>,
    /// The stored keys are still being read after a start, so accounts may be missing.
    pub awaits_store: bool,
    /// The state of each signer's keys.
    pub accounts: BTreeMap<ShortText, KeyStatus>,
    /// What operators should know about keys that are not in use, one line for each account.
    pub notes: Vec<String>,
}

/// The state of one account's keys at one channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyStatus {
    /// The keys file has the account, so stored keys are ignored.
    pub in_file: bool,
    /// Whether keys are in use, even if the provider rejects them.
    pub can_sign: bool,
    /// Whether the provider has accepted the keys.
    pub works: bool,
    /// The product does not serve the account: it is global and the product is not, or the reverse.
    pub other_kind: bool,
    /// Whether the keys mark the account as global.
    pub is_global: bool,
    /// The keys' version, if they work and are stored.
    pub version: Option<u64>,
    /// The newest stored version that is unusable or rejected, and why.
    pub rejected: Option<(u64, String)>,
    /// Every stored version has expired, or is rejected by the provider itself.
    pub is_revoked: bool,
    /// See [`Adapter::platform_expiry_s`].
    pub platform_expiry_s: Option<i64>,
}

impl KeyStatus {
    /// Whether readable keys mark the account as global. Unreadable ones may be of either kind.
    pub fn is_marked_global(&self) -> bool {
        self.is_global && (self.can_sign || self.other_kind)
    }
}

/// An account's count of declines, with the details of the last one.
struct Declines {
    count: u32,
    mch_id: MchId,
    code: ShortText,
    at_us: u64,
}

/// An excerpt of a provider's response about a payment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptRemark {
    /// The merchant.
    pub mch_id: MchId,
    /// The order ID.
    pub out_trade_no: OutTradeNo,
    /// When the response arrived, in Unix milliseconds.
    pub at_ms: u64,
    /// The call, the status and the provider's message.
    pub text: String,
}

impl ProviderState {
    /// The link's signing load, or `None` if it does not use the signing threads.
    pub fn link_signing(&self) -> Option<LinkSigning> {
        Some(LinkSigning {
            per_second: self.signing_speed.get()?.value() as u32,
            charges: self.charges.value() as u32,
            waiting: self.awaiting_signature.value() as u32,
            last_overdue_us: self.overdue_us.value(),
        })
    }

    /// Replaces the accounts' faults and certificates.
    pub fn set_accounts(&self, faults: BTreeMap<String, String>, certs: Vec<AccountCertificate>) {
        *lock(&self.account_faults) = faults;
        *lock(&self.certificates) = certs;
    }

    /// Publishes the link's keys.
    pub fn set_keys(&self, keys: LinkKeys) {
        // Thousands of accounts are freed outside the lock.
        let _old = lock(&self.keys).replace(Arc::new(keys));
    }

    /// The link's keys, or `None` if the channel has no HTTPS link.
    pub fn keys(&self) -> Option<Arc<LinkKeys>> {
        lock(&self.keys).clone()
    }

    /// The adapter with the keys in use.
    pub fn adapter(&self) -> Option<Arc<dyn Adapter>> {
        self.keys().map(|it| Arc::clone(&it.adapter))
    }

    /// The state of the keys that an account uses.
    pub fn keys_of(&self, account: &str) -> KeyStatus {
        let signer = crate::engine::signer(account);
        self.keys().and_then(|it| it.accounts.get(&signer).cloned()).unwrap_or_default()
    }

    /// The accounts that take no charges, each with the reason.
    pub fn accounts_out(&self) -> BTreeMap<String, String> {
        let mut out = lock(&self.account_faults).clone();
        let (mut grants, now_us) = (lock(&self.rejected_grants), crate::clock::mono_us());
        grants.retain(|_, (_, at_us)| now_us < *at_us + OUT_US);
        out.extend(grants.iter().map(|(account, (mch_id, _))| {
            (account.clone(), format!("Alipay rejects the app_auth_token of merchant {mch_id}"))
        }));
        let is_out = |it: &Declines| it.count >= DECLINES_MIN && now_us < it.at_us + OUT_US;
        for (account, it) in lock(&self.declined).iter().filter(|(_, it)| is_out(it)) {
            let Declines { count, mch_id, code, .. } = it;
            let why = format!("{count} payments rejected with {code}, last for merchant {mch_id}");
            out.entry(account.clone()).or_insert(why);
        }
        out
    }

    /// Records a decline whose code blames the account. Its charges are still sent, because only
    /// they show a recovery.
    pub fn blame_account(&self, account: &str, mch_id: MchId, code: ShortText) {
        let (mut all, at_us) = (lock(&self.declined), crate::clock::mono_us());
        let count = all.get(account).map_or(1, |it| it.count.saturating_add(1));
        all.insert(account.to_owned(), Declines { count, mch_id, code, at_us });
        self.declined_len.set(all.len() as u64);
    }

    /// Records that the provider has accepted a charge of this account.
    pub fn clear_account(&self, account: &str) {
        if self.declined_len.value() > 0 {
            let mut all = lock(&self.declined);
            all.remove(account);
            self.declined_len.set(all.len() as u64);
        }
    }

    /// Records that the provider has rejected a seller's token.
    pub fn reject_grant(&self, account: &str, mch_id: MchId) {
        lock(&self.rejected_grants).insert(account.to_owned(), (mch_id, crate::clock::mono_us()));
    }

    /// Records that the provider has accepted a seller's token.
    pub fn accept_grant(&self, account: &str) {
        lock(&self.rejected_grants).remove(account);
    }

    /// Why an account takes no charges.
    pub fn fault_of(&self, account: &str) -> Option<String> {
        lock(&self.account_faults).get(account).cloned()
    }

    /// The certificates of the accounts.
    pub fn certificates(&self) -> Vec<AccountCertificate> {
        lock(&self.certificates).clone()
    }

    /// Counts a callback that failed verification.
    pub fn count_bad_callback(&self, why: Unverified) {
        self.callbacks_rejected[why as usize].add(1);
    }

    /// Records that an account's key does not decrypt a callback. Returns whether that is new.
    pub fn report_undecryptable(&self, signer: ShortText) -> bool {
        let entry = (self.keys_of(signer.as_str()).version, crate::clock::mono_us());
        let mut all = lock(&self.undecryptable);
        let old = all.insert(signer, entry);
        self.undecryptable_len.set(all.len() as u64);
        old.is_none_or(|(version, _)| version != entry.0)
    }

    /// Records that a callback of this account was verified and decrypted.
    pub fn clear_undecryptable(&self, account: &str) {
        if self.undecryptable_len.value() > 0 {
            lock(&self.undecryptable).remove(&crate::engine::signer(account));
        }
    }

    /// The signers whose keys in use did not decrypt their last callback.
    pub fn undecryptable_accounts(&self) -> Vec<String> {
        let (mut all, now_us) = (lock(&self.undecryptable), crate::clock::mono_us());
        all.retain(|id, (version, at_us)| {
            now_us < *at_us + UNDECRYPTABLE_US && self.keys_of(id.as_str()).version == *version
        });
        self.undecryptable_len.set(all.len() as u64);
        all.keys().map(ToString::to_string).collect()
    }

    /// Records WeChat's verdict on an account's AppSecret. Returns whether it is a new rejection.
    pub fn record_secret(&self, account: &str, digest: [u8; 32], verdict: Result<(), i64>) -> bool {
        let (mut all, signer) = (lock(&self.rejected_secrets), crate::engine::signer(account));
        let Err(errcode) = verdict else {
            all.remove(&signer);
            return false;
        };
        all.insert(signer, (digest, errcode)) != Some((digest, errcode))
    }

    /// The signers whose AppSecret in use WeChat has rejected, each with the `errcode`.
    pub fn rejected_secrets(&self) -> BTreeMap<String, i64> {
        let (adapter, mut all) = (self.adapter(), lock(&self.rejected_secrets));
        all.retain(|id, (digest, _)| {
            let in_use = adapter.as_deref().and_then(|it| ServiceAccount::of(it, id.as_str()));
            in_use.is_some_and(|it| it.digest() == *digest)
        });
        all.iter().map(|(id, (_, errcode))| (id.to_string(), *errcode)).collect()
    }

    /// The counts of rejected callbacks, in the order of [`Unverified::NAMES`].
    pub fn callbacks_rejected(&self) -> [u64; Unverified::NAMES.len()] {
        self.callbacks_rejected.each_ref().map(Counter::value)
    }

    /// Stores a remark, and evicts the oldest of its kind if the queue is full.
    pub fn add_remark(&self, remark: KeptRemark, is_error: bool) {
        let kept = &mut lock(&self.remarks)[usize::from(is_error)];
        if kept.len() == REMARKS_MAX {
            kept.pop_front();
        }
        kept.push_back(remark);
    }

    /// The stored remarks about a payment.
    pub fn remarks(&self, mch_id: &MchId, out_trade_no: &OutTradeNo) -> Vec<KeptRemark> {
        let is_about = |it: &&KeptRemark| it.out_trade_no == *out_trade_no && it.mch_id == *mch_id;
        lock(&self.remarks).iter().flatten().filter(is_about).cloned().collect()
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remarks_are_bounded_and_do_not_evict_errors() {
        let (state, mch_id) = (ProviderState::default(), MchId::parse(b"m").unwrap());
        let [rejected, paid] = [b"a", b"b"].map(|id| OutTradeNo::parse(id).unwrap());
        let about =
            |out_trade_no| KeptRemark { mch_id, out_trade_no, at_ms: 0, text: String::new() };
        state.add_remark(about(rejected), true);
        (0..=REMARKS_MAX).for_each(|_| state.add_remark(about(paid), false));
        let counts = [rejected, paid].map(|id| state.remarks(&mch_id, &id).len());
        assert_eq!(counts, [1, REMARKS_MAX]);
    }

    #[test]
    fn each_cause_has_its_own_count() {
        for (at, (cause, _)) in Unverified::NAMES.into_iter().enumerate() {
            let state = ProviderState::default();
            state.count_bad_callback(cause);
            assert_eq!(state.callbacks_rejected()[at], 1);
        }
    }

    #[test]
    fn only_readable_keys_mark_an_account_as_global() {
        let is_marked = |is_global, can_sign, other_kind| {
            KeyStatus { is_global, can_sign, other_kind, ..KeyStatus::default() }.is_marked_global()
        };
        assert!(is_marked(true, true, false) && is_marked(true, false, true));
        assert!(!is_marked(true, false, false) && !is_marked(false, true, true));
    }
}
