//! Authorises requests against the merchants' unwrapped keys, allowed gateways and addresses. The
//! engines update this directory whenever a merchant's record commits.

use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::net::IpAddr;

use protocol::code::Code;
use protocol::id::{MchId, ShortText};
use protocol::message::{Auth, Caller, Checkout, Endpoint, Parts, kind, part};
use protocol::sign::MerchantKey;
use sha2::{Digest, Sha256};

use super::{KekStats, SecretState, token};
use crate::engine::FoldHasher;
use crate::engine::merchant::{AddressRange, KeyKind, Merchant};
use crate::engine::prefetch::prefetch;
use crate::engine::settings::{Kind, Settings};
use crate::secret::{Kek, Secret};

struct Entry {
    secrets: SecretState,
    /// A hash of all that authorises the merchant's requests.
    auth_hash: u64,
    keys: Vec<(u32, MerchantKey)>,
    gateways: Vec<ShortText>,
    addresses: Vec<AddressRange>,
    settings: Settings,
    /// The unwrapped content of the stored webhook's [`Endpoint`].
    webhook: Option<Secret>,
}

impl Entry {
    fn key(&self, key_id: u32) -> Option<&MerchantKey> {
        self.keys.iter().find(|(id, _)| *id == key_id).map(|(_, key)| key)
    }
}

/// What a request's signature covers.
#[derive(Clone, Copy)]
pub struct Signed<'a> {
    pub canonical: &'a [u8],
    /// The HMAC under [`Directory::hmac_key`], if it was already computed in a batch.
    pub tag: Option<hashing::Digest>,
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Signed<'a> {
    fn from(canonical: &'a T) -> Self {
        Self { canonical: canonical.as_ref(), tag: None }
    }
}

pub struct Directory {
    entries: HashMap<MchId, Entry, BuildHasherDefault<FoldHasher>>,
    kek: std::sync::Arc<Kek>,
    /// Largest distance of a request's timestamp from the host's clock.
    window_ms: u64,
    kek_stats: KekStats,
    /// The merchants with a secret that did not unwrap. A reload may bring its key.
    unreadable: HashMap<MchId, Merchant>,
}

/// A gateway connection.
#[derive(Clone, Copy, Debug)]
pub struct Peer {
    /// The gateway's name in its certificate.
    pub name: ShortText,
    /// The source address that the handshake validated, with IPv4 mapped into IPv6.
    pub address: [u8; 16],
    /// Unsigned requests are accepted from this gateway.
    pub trusted: bool,
    /// Whether the gateway is trusted to report its callers' addresses.
    pub names_callers: bool,
    /// Whether the gateway is an HTTP API server.
    pub is_api_server: bool,
}

impl Peer {
    /// The caller's address in a request's parts, IPv4 mapped, if the gateway may report it.
    pub fn caller(&self, parts: Parts<'_>) -> Option<[u8; 16]> {
        self.names_callers.then(|| Caller::of(parts))?.map(|caller| mapped(caller.0))
    }

    /// Whether a request is a payer's at the hosted checkout. A part that cannot apply is an error:
    /// skipping it would turn a payer's close into the merchant's.
    #[inline]
    pub fn acts_for_payer(&self, request: u8, parts: Parts<'_>) -> Result<bool, Code> {
        if request == kind::LINK {
            let is_merchants =
                self.is_api_server && Checkout::of(parts).is_some_and(|it| !it.is_payer());
            return if is_merchants { Ok(false) } else { Err(Code::GatewayNotAllowed) };
        }
        if parts.find(part::CHECKOUT).is_none() {
            return Ok(false);
        }
        if !self.is_api_server || !matches!(request, kind::PAY | kind::QUERY | kind::CLOSE) {
            return Err(Code::GatewayNotAllowed);
        }
        Checkout::of(parts).map(|it| it.is_payer()).ok_or(Code::MalformedBody)
    }
}

/// Returns an address as 16 bytes, with IPv4 mapped into IPv6.
pub fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
        IpAddr::V6(v6) => v6.octets(),
    }
}

impl Directory {
    pub fn new(kek: std::sync::Arc<Kek>, window_ms: u64) -> Self {
        let (entries, unreadable) = (HashMap::default(), HashMap::new());
        Self { entries, kek, window_ms, kek_stats: KekStats::default(), unreadable }
    }

    /// Replaces the key-encryption keys for all threads, and retries the unreadable secrets.
    pub fn replace_kek(&mut self, fresh: Kek) {
        self.kek.replace(fresh);
        for merchant in std::mem::take(&mut self.unreadable).values() {
            self.put(merchant);
        }
    }

    pub fn kek(&self) -> &Kek {
        &self.kek
    }

    pub fn window_ms(&self) -> u64 {
        self.window_ms
    }

    /// Stores a merchant's committed record, and returns how many keys could not be unwrapped.
    /// Signatures by those keys are rejected.
    pub fn put(&mut self, merchant: &Merchant) -> usize {
        let mut keys = Vec::with_capacity(merchant.keys.len());
        for key in &merchant.keys {
            let live = match key.kind {
                KeyKind::HmacSha256 => self
                    .kek
                    .unwrap(&merchant.mch_id, key)
                    .ok()
                    .map(|secret| MerchantKey::hmac(secret.expose())),
                KeyKind::Ed25519 => self
                    .kek
                    .unwrap(&merchant.mch_id, key)
                    .ok()
                    .and_then(|public| MerchantKey::ed25519(public.expose())),
            };
            keys.extend(live.map(|live| (key.key_id, live)));
        }
        let failed = merchant.keys.len() - keys.len();
        let secrets = SecretState::of(merchant, &self.kek);
        let stored = merchant.settings.get(Kind::Webhook, "");
        let webhook = stored.and_then(|it| self.kek.unwrap_setting(&merchant.mch_id, &it).ok());
        let failed = failed + usize::from(secrets == SecretState::SettingsLost);
        let entry = Entry {
            webhook,
            secrets,
            auth_hash: auth_hash(merchant),
            keys,
            gateways: merchant.gateways.clone(),
            addresses: merchant.addresses.clone(),
            settings: merchant.settings.clone(),
        };
        let before = self.entries.insert(merchant.mch_id, entry);
        self.kek_stats.replace(before.map(|entry| entry.secrets).unwrap_or_default(), secrets);
        match failed {
            0 => self.unreadable.remove(&merchant.mch_id),
            _ => self.unreadable.insert(merchant.mch_id, merchant.clone()),
        };
        failed
    }

    pub fn settings(&self, mch_id: &MchId) -> Option<&Settings> {
        self.entries.get(mch_id).map(|entry| &entry.settings)
    }

    pub fn webhook(&self, mch_id: &MchId) -> Option<Endpoint<'_>> {
        Endpoint::from_content(self.entries.get(mch_id)?.webhook.as_ref()?.expose())
    }

    pub fn kek_stats(&self) -> KekStats {
        self.kek_stats
    }

    /// Prefetches what [`Self::authorise`] will read, while the canonical form is written.
    pub fn prefetch(&self, mch_id: &MchId) {
        let Some(entry) = self.entries.get(mch_id) else { return };
        entry.keys.first().into_iter().for_each(prefetch);
        entry.gateways.first().into_iter().for_each(prefetch);
        entry.addresses.first().into_iter().for_each(prefetch);
    }

    /// A hash of the merchant's keys, gateways and addresses: the same at every site that has the
    /// same record. `None`: there is no such merchant.
    pub fn auth_hash(&self, mch_id: &MchId) -> Option<u64> {
        self.entries.get(mch_id).map(|entry| entry.auth_hash)
    }

    pub fn hmac_key(&self, mch_id: &MchId, key_id: u32) -> Option<&hashing::HmacKey> {
        match self.entries.get(mch_id)?.key(key_id)? {
            MerchantKey::Hmac(key) => Some(key.expanded()),
            MerchantKey::Ed25519(_) => None,
        }
    }

    /// Checks token, gateway, address, timestamp and signature, in this order. Returns
    /// [`Self::auth_hash`].
    ///
    /// `newest` is the source address of the connection's newest packets, since a connection may
    /// move. A client can write any address into a packet.
    pub fn authorise<'a>(
        &self,
        mch_id: &MchId,
        peer: &Peer,
        newest: impl FnOnce() -> [u8; 16],
        auth: &Auth<'_>,
        now_ms: u64,
        signed: impl Into<Signed<'a>>,
    ) -> Result<u64, Code> {
        let entry = self.entries.get(mch_id).ok_or(Code::UnknownMerchant)?;
        // The token comes first, so that a wrong one reveals nothing about the merchant.
        let has_token = token::is_token(auth);
        if has_token && !token::is_valid(&entry.settings, auth.signature) {
            return Err(Code::UnknownKey);
        }
        if !entry.gateways.is_empty() && !entry.gateways.contains(&peer.name) {
            return Err(Code::GatewayNotAllowed);
        }
        if !entry.addresses.is_empty() {
            let allows = |at: &[u8; 16]| entry.addresses.iter().any(|range| contains(range, at));
            if !allows(&newest()) {
                return Err(Code::AddressNotAllowed);
            }
            if !allows(&peer.address) {
                // The connection claims to have moved to an allowed address. A new connection
                // proves it.
                return Err(Code::Draining);
            }
        }
        if has_token {
            return Ok(entry.auth_hash);
        }
        if auth.key_id == 0 && auth.signature.is_empty() {
            // Without a key there is no signing time to check.
            return if peer.trusted { Ok(entry.auth_hash) } else { Err(Code::UnknownKey) };
        }
        if auth.timestamp_ms.abs_diff(now_ms) > self.window_ms {
            return Err(Code::StaleTimestamp);
        }
        self.verify(entry, auth, signed.into()).map(|()| entry.auth_hash)
    }

    /// As [`Self::authorise`], for a payer, who has no credentials and may be anywhere.
    pub fn authorise_payer(&self, mch_id: &MchId, peer: &Peer) -> Result<u64, Code> {
        let entry = self.entries.get(mch_id).ok_or(Code::UnknownMerchant)?;
        let is_allowed = entry.gateways.is_empty() || entry.gateways.contains(&peer.name);
        if is_allowed { Ok(entry.auth_hash) } else { Err(Code::GatewayNotAllowed) }
    }

    /// Checks a second signature, which must be by another key of the merchant.
    pub fn verify_second(
        &self,
        mch_id: &MchId,
        first: &Auth<'_>,
        second: &Auth<'_>,
        canonical: &[u8],
    ) -> Result<(), Code> {
        let entry = self.entries.get(mch_id).ok_or(Code::UnknownMerchant)?;
        if second.key_id == first.key_id || token::is_token(first) {
            return Err(Code::UnknownKey);
        }
        self.verify(entry, second, canonical.into())
    }

    fn verify(&self, entry: &Entry, auth: &Auth<'_>, signed: Signed<'_>) -> Result<(), Code> {
        let key = entry.key(auth.key_id).ok_or(Code::UnknownKey)?;
        let is_valid = match &signed.tag {
            Some(tag) => hashing::tags_match(tag, auth.signature),
            None => key.verify(signed.canonical, auth.signature),
        };
        if is_valid { Ok(()) } else { Err(Code::BadSignature) }
    }
}

/// Hashes keys, gateways, addresses and tokens. The engine checks limits and status. Sites
/// compare the hash, so it must not change between versions.
fn auth_hash(merchant: &Merchant) -> u64 {
    let mut hash = Sha256::new();
    let mut part = |bytes: &[u8]| {
        // The length keeps neighbouring parts apart.
        hash.update((bytes.len() as u32).to_le_bytes());
        hash.update(bytes);
    };
    part(&[merchant.keys.len() as u8, merchant.gateways.len() as u8]);
    for key in &merchant.keys {
        part(&key.key_id.to_le_bytes());
        part(&[key.kind as u8]);
        part(&key.material);
    }
    for gateway in &merchant.gateways {
        part(gateway.as_bytes());
    }
    for range in &merchant.addresses {
        part(&range.address);
        part(&[range.prefix_len]);
    }
    merchant.settings.secrets(Kind::Token).for_each(part);
    let hash = hash.finalize();
    u64::from_le_bytes([hash[0], hash[1], hash[2], hash[3], hash[4], hash[5], hash[6], hash[7]])
}

/// Whether the range holds the address, IPv4 mapped.
pub fn contains(range: &AddressRange, address: &[u8; 16]) -> bool {
    let bits = u32::from(range.prefix_len.min(128));
    let mask = if bits == 0 { 0 } else { u128::MAX << (128 - bits) };
    u128::from_be_bytes(range.address) & mask == u128::from_be_bytes(*address) & mask
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::engine::merchant::{Limits, MerchantKey, MerchantStatus};
    use crate::engine::settings::Change;
    use aws_lc_rs::hmac;

    fn key(key_id: u32, material: &[u8]) -> MerchantKey {
        MerchantKey { key_id, kind: KeyKind::Ed25519, material: material.to_vec() }
    }

    fn merchant() -> Merchant {
        Merchant {
            mch_id: MchId::parse(b"M").unwrap(),
            status: MerchantStatus::Active,
            keys: vec![key(1, b"ab"), key(2, b"c")],
            gateways: vec![ShortText::new(b"gw-1").unwrap()],
            addresses: vec![AddressRange { address: [7; 16], prefix_len: 100 }],
            limits: Limits {
                pay_per_minute: 1,
                query_per_minute: 1,
                refund_per_minute: 1,
                burst: 1,
                daily_cap: 0,
                single_max: 0,
                second_signature_from: 0,
                ..Limits::default()
            },
            temporary: Vec::new(),
            suspended: None,
            settings: Default::default(),
        }
    }

    #[test]
    fn only_an_api_server_acts_for_payers_and_never_in_a_refund() {
        let (role, mut bytes) = (protocol::message::CheckoutRole::Link, Vec::new());
        Checkout { role, time_ms: 0, code: [0; 16], profile: None }.encode(&mut bytes);
        let (name, address) = (merchant().gateways[0], [0; 16]);
        let server =
            Peer { name, address, trusted: true, names_callers: false, is_api_server: true };
        let (parts, rejected) = (Parts::new(&bytes), Err(Code::GatewayNotAllowed));
        assert_eq!(server.acts_for_payer(kind::CLOSE, parts), Ok(true));
        assert_eq!(
            Peer { is_api_server: false, ..server }.acts_for_payer(kind::CLOSE, parts),
            rejected
        );
        for request in [kind::REFUND, kind::REVERSE, kind::CAPTURE, kind::AUTHORISE, kind::LINK] {
            assert_eq!(server.acts_for_payer(request, parts), rejected);
        }
        let empty = Parts::new(&[part::CHECKOUT, 0, 0]);
        assert_eq!(server.acts_for_payer(kind::CLOSE, empty), Err(Code::MalformedBody));

        let mut directory = Directory::new(Kek::new(&[0; 32]).into(), 0);
        directory.put(&merchant());
        let allows = |peer| directory.authorise_payer(&merchant().mch_id, &peer).is_ok();
        assert!(allows(server) && !allows(Peer { name: ShortText::EMPTY, ..server }));
    }

    #[test]
    fn the_auth_hash_covers_everything_that_authorisation_uses() {
        let merchant = merchant();
        let other = |change: fn(&mut Merchant)| {
            let mut other = merchant.clone();
            change(&mut other);
            auth_hash(&other)
        };
        let changes: [fn(&mut Merchant); 12] = [
            |_| {},
            |m| m.settings = with_token(&[1; 32]),
            |m| m.settings = with_token(&[2; 32]),
            |m| m.keys[0].key_id = 3,
            |m| m.keys[0].kind = KeyKind::HmacSha256,
            |m| m.keys[0].material = b"a".to_vec(),
            |m| drop(m.keys.pop()),
            |m| m.keys.clear(),
            |m| m.gateways.clear(),
            |m| m.gateways.push(ShortText::new(b"gw-2").unwrap()),
            |m| m.addresses[0].prefix_len = 101,
            |m| m.addresses.clear(),
        ];
        let seen: std::collections::HashSet<u64> = changes.map(other).into();
        assert_eq!(seen.len(), changes.len());
        // The engine checks limits and status against its own record.
        let limited = |m: &mut Merchant| {
            m.limits.burst = 9;
            m.status = MerchantStatus::Limited;
            m.settings = m.settings.with(&[Change::set(Kind::Name, "", "Tea", b"")]);
        };
        assert_eq!(other(limited), auth_hash(&merchant));
        let mut directory = Directory::new(std::sync::Arc::new(Kek::new(&[3; 32])), 1);
        assert_eq!(directory.auth_hash(&merchant.mch_id), None);
        directory.put(&merchant);
        assert_eq!(directory.auth_hash(&merchant.mch_id), Some(auth_hash(&merchant)));
    }

    #[test]
    fn wrapped_settings_reveal_a_wrong_key_encryption_key() {
        let mut directory = Directory::new(Kek::new(&[3; 32]).into(), 1);
        let plain = Merchant { keys: vec![], settings: with_token(&[1; 32]), ..merchant() };
        for kind in [Kind::Webhook, Kind::AlipayToken] {
            for (byte, lost) in [(4, 1), (3, 0)] {
                let (kek, secret) = (Kek::new(&[byte; 32]), Secret::new(vec![5; 80]));
                let wrapped = kek.wrap_setting(&plain.mch_id, kind, "", &secret).unwrap();
                let settings = plain.settings.with(&[Change::set(kind, "", "", &wrapped)]);
                assert_eq!(directory.put(&Merchant { settings, ..plain.clone() }), lost);
                let expected = KekStats { merchants: 1, locked_out: lost, settings_lost: lost };
                assert_eq!(directory.kek_stats(), expected);
            }
        }
        directory.put(&plain);
        assert_eq!(directory.kek_stats(), KekStats::default());
    }

    fn with_token(hash: &[u8]) -> Settings {
        Settings::default().with(&[Change::set(Kind::Token, "id", "", hash)])
    }

    #[test]
    fn a_token_is_verified_even_from_a_trusted_gateway() {
        let mut directory = Directory::new(std::sync::Arc::new(Kek::new(&[3; 32])), 1);
        let [valid, wrong] = [(); 2].map(|()| token::ApiToken::generate().unwrap());
        let (hash, inside, outside) = (valid.sha256(), [7; 16], [8; 16]);
        let revoked = Merchant { gateways: vec![], ..merchant() };
        directory.put(&Merchant { settings: with_token(&hash), ..revoked.clone() });
        let check = |directory: &Directory, auth: Auth<'_>, from: [u8; 16]| {
            directory.authorise(&revoked.mch_id, &peer(from, true), || from, &auth, 99, b"").err()
        };
        assert_eq!(check(&directory, valid.auth(), inside), None);
        assert_eq!(check(&directory, valid.auth(), outside), Some(Code::AddressNotAllowed));
        for auth in [wrong.auth(), Auth { signature: &hash, ..Auth::NONE }] {
            assert_eq!(check(&directory, auth, inside), Some(Code::UnknownKey));
            assert_eq!(check(&directory, auth, outside), Some(Code::UnknownKey));
        }
        directory.put(&revoked);
        assert_eq!(check(&directory, valid.auth(), inside), Some(Code::UnknownKey));
    }

    #[test]
    fn a_token_is_not_the_first_of_two_signatures() {
        let (kek, mch_id) = (std::sync::Arc::new(Kek::new(&[3; 32])), merchant().mch_id);
        let key = kek.wrap(&mch_id, 2, KeyKind::HmacSha256, &Secret::new(vec![5; 32])).unwrap();
        let mut directory = Directory::new(kek, 1);
        directory.put(&Merchant { keys: vec![key], ..merchant() });
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[5; 32]), b"form");
        let second = Auth { key_id: 2, signature: tag.as_ref(), ..Auth::NONE };
        let check =
            |key_id| directory.verify_second(&mch_id, &Auth { key_id, ..second }, &second, b"form");
        assert_eq!([check(1), check(0)], [Ok(()), Err(Code::UnknownKey)]);
    }

    fn peer(address: [u8; 16], trusted: bool) -> Peer {
        Peer {
            name: ShortText::EMPTY,
            address,
            trusted,
            names_callers: false,
            is_api_server: false,
        }
    }

    #[test]
    fn a_migrated_connection_is_checked_at_both_addresses() {
        let mut directory = Directory::new(std::sync::Arc::new(Kek::new(&[3; 32])), 1);
        let (inside, outside) = ([7; 16], [8; 16]);
        directory.put(&Merchant { gateways: vec![], ..merchant() });
        let check = |from, to| {
            let peer = peer(from, true);
            directory.authorise(&merchant().mch_id, &peer, || to, &Auth::NONE, 0, b"").err()
        };
        assert_eq!(check(inside, inside), None);
        assert_eq!(check(inside, outside), Some(Code::AddressNotAllowed));
        assert_eq!(check(outside, outside), Some(Code::AddressNotAllowed));
        assert_eq!(check(outside, inside), Some(Code::Draining), "anybody can pretend that");
    }

    #[test]
    fn a_missing_signature_is_an_unknown_key_at_any_time() {
        let mut directory = Directory::new(std::sync::Arc::new(Kek::new(&[3; 32])), 1);
        let merchant = Merchant { gateways: vec![], addresses: vec![], ..merchant() };
        directory.put(&merchant);
        let check = |trusted: bool, auth: &Auth<'_>| {
            let peer = peer([0; 16], trusted);
            let (from, now_ms) = (|| peer.address, 1_764_000_000_000);
            directory.authorise(&merchant.mch_id, &peer, from, auth, now_ms, b"").err()
        };
        assert_eq!(check(true, &Auth::NONE), None);
        assert_eq!(check(false, &Auth::NONE), Some(Code::UnknownKey));
        let old = Auth { key_id: 1, ..Auth::NONE };
        assert_eq!(check(false, &old), Some(Code::StaleTimestamp));
    }

    #[test]
    fn a_range_covers_its_prefix_and_nothing_else() {
        let address = |text: &str| mapped(text.parse().unwrap());
        let range = AddressRange { address: address("10.1.0.0"), prefix_len: 96 + 16 };
        assert!(contains(&range, &address("10.1.200.3")));
        assert!(!contains(&range, &address("10.2.0.1")));
        let all = AddressRange { address: [0; 16], prefix_len: 0 };
        assert!(contains(&all, &address("::1")));
        let one = AddressRange { address: address("::1"), prefix_len: 128 };
        assert!(contains(&one, &address("::1")) && !contains(&one, &address("::2")));
    }
}
