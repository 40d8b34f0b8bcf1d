//! Secrets: a type that cannot be printed, and the key-encryption key that
//! wraps merchants' keys before they reach the log.
//!
//! Nothing here may print, log or serialise a secret.

mod provider_keys;
mod rotation;
mod user;

pub use rotation::{RestoreKeys, has_keys};
pub use user::User;

use crate::engine::merchant::{KeyKind, Merchant, MerchantKey};
use crate::engine::settings::{Kind, Setting};
use crate::hex;
use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use aws_lc_rs::hmac;
use protocol::id::MchId;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that are zeroed when dropped and that no format prints.
pub struct Secret(Vec<u8>);

impl Secret {
    /// Takes ownership of the bytes.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Returns the bytes. The name makes every use visible in review.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.fill(0);
        // Keeps the compiler from seeing that the zeros are never read.
        std::hint::black_box(&self.0);
    }
}

/// Why a secret could not be read or unwrapped. Never holds the secret.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// Users who must not know the secret can read or change the file.
    #[error(
        "{} is readable by others (mode {mode:o}); set it to 600, or to 440 with group root or a \
         group of this process",
        path.display()
    )]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The file has only white space.
    #[error("{} is empty", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// Not 64 hex digits.
    #[error("{} is not a key; expected 64 hex digits", path.display())]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// The wrapped key is damaged, belongs to another merchant, or was wrapped
    /// by another key-encryption key.
    #[error(
        "cannot decrypt a merchant's key: it is damaged, or was encrypted with another \
         key-encryption key"
    )]
    Unwrap,
    /// The system gives no random bytes.
    #[error("the system's random number generator failed")]
    Random,
}

/// Reads a text file that passes [`check_private`], in whichever encoding an editor saved it.
///
/// # Errors
/// [`SecretError::Read`], [`SecretError::Exposed`].
pub fn read_private(path: &Path) -> Result<Secret, SecretError> {
    let mut bytes = read_private_bytes(path)?;
    Ok(Secret::new(crate::text_file::decode(std::mem::take(&mut bytes.0))))
}

/// As [`read_private`], for a binary file.
///
/// # Errors
/// [`SecretError::Read`], [`SecretError::Exposed`].
pub fn read_private_bytes(path: &Path) -> Result<Secret, SecretError> {
    use std::io::Read;
    let read = |source| SecretError::Read { path: path.to_owned(), source };
    let mut file = std::fs::File::open(path).map_err(read)?;
    check_private(path, &file)?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(read)?;
    Ok(Secret::new(bytes))
}

/// Checks that an open file is readable only by its owner, and at most by group root or a group of
/// this process. Kubernetes gives secrets to non-root processes through such a group.
///
/// # Errors
/// [`SecretError::Read`], [`SecretError::Exposed`].
pub fn check_private(path: &Path, file: &std::fs::File) -> Result<(), SecretError> {
    use std::os::unix::fs::MetadataExt;
    let read = |source| SecretError::Read { path: path.to_owned(), source };
    let meta = file.metadata().map_err(read)?;
    let mode = meta.mode() & 0o777;
    match is_exposed(mode, meta.gid(), &own_groups().map_err(read)?) {
        true => Err(SecretError::Exposed { path: path.to_owned(), mode }),
        false => Ok(()),
    }
}

/// Whether anyone but the owner can write a file, or read it without being in `groups`.
fn is_exposed(mode: u32, group: u32, groups: &[u32]) -> bool {
    match mode & 0o077 {
        0 => false,
        0o040 => !groups.contains(&group),
        _ => true,
    }
}

/// Root's group and those of this process.
fn own_groups() -> std::io::Result<Vec<u32>> {
    use rustix::process::{Gid, getegid, getgroups};
    let groups = getgroups()?.into_iter().chain([getegid(), Gid::ROOT]);
    Ok(groups.map(Gid::as_raw).collect())
}

/// Writes a new file that only its owner may read, durably; an existing file is
/// an error.
///
/// # Errors
/// The file system's error.
pub fn write_private(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::OpenOptionsExt;
    let mut file =
        std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

/// Writes a file atomically, replacing any existing one. The owner and group are kept, and a new
/// file gets those of its folder, so the daemon can read a key that root renews.
///
/// Only the owner may read a `private` file, and the group if it could read the old one.
///
/// # Errors
/// The file system's error. An existing file is then unchanged.
pub fn replace(path: &Path, bytes: &[u8], private: bool) -> std::io::Result<()> {
    use std::io::Write;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
    let folder = folder(path);
    let old = match std::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        found => Some(found?),
    };
    let is_shared = private && old.as_ref().is_some_and(|old| old.mode() & 0o077 == 0o040);
    let mode = match (private, is_shared) {
        (false, _) => 0o644,
        (true, true) => 0o640,
        (true, false) => 0o600,
    };
    let like = old.map_or_else(|| std::fs::metadata(folder), Ok)?;
    let is_root = rustix::process::geteuid().is_root();
    let mut new = tempfile::NamedTempFile::new_in(folder)?;
    new.write_all(bytes)?;
    let file = new.as_file();
    let group = (is_root || is_shared).then(|| like.gid());
    fchown(file, is_root.then(|| like.uid()), group)?;
    file.set_permissions(std::fs::Permissions::from_mode(mode))?;
    if private {
        file.sync_all()?;
    }
    new.persist(path)?;
    Ok(())
}

/// Creates a folder unless it exists. As root, gives it to the owner of its parent.
///
/// # Errors
/// The file system's error.
pub fn make_folder(path: &Path) -> std::io::Result<()> {
    use std::os::unix::fs::{MetadataExt, chown};
    if path.as_os_str().is_empty() || path.exists() {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    if rustix::process::geteuid().is_root() {
        let like = std::fs::metadata(folder(path))?;
        chown(path, Some(like.uid()), Some(like.gid()))?;
    }
    Ok(())
}

/// The folder that contains a file.
fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The key-encryption key of a deployment. During a rotation there are several: the first wraps,
/// and all unwrap.
pub struct Kek(ArcSwap<Vec<Arc<Key>>>);

/// An AES-256-GCM key.
struct Key {
    key: RandomizedNonceKey,
    check_value: String,
    derivation: hmac::Key,
}

const KEYS_MAX: usize = 8;
const WRAP_VERSION: u8 = 1;
const NONCE_LEN: usize = 12;
const TAG_LEN: usize = 16;
/// Longest wrapped material a merchant's key may have, bytes.
pub const WRAPPED_MAX: usize = 128;
/// The longest signing key of a merchant, in bytes.
pub const SECRET_MAX: usize = WRAPPED_MAX - 1 - NONCE_LEN - TAG_LEN;

impl Key {
    fn new(key: &[u8; 32]) -> Self {
        let root = hmac::Key::new(hmac::HMAC_SHA256, key);
        let derivation = hmac::sign(&root, b"payswitch derived secrets");
        let derivation = hmac::Key::new(hmac::HMAC_SHA256, derivation.as_ref());
        let tag = hmac::sign(&root, b"payswitch key check value");
        let check_value = hex::encode(&tag.as_ref()[..8]);
        // The algorithm's key length is 32: no other error exists.
        Self {
            key: RandomizedNonceKey::new(&AES_256_GCM, key).expect("32-byte key"),
            check_value,
            derivation,
        }
    }

    fn parse(digits: &str) -> Option<Arc<Self>> {
        let key = Secret::new(hex::decode(digits)?);
        Some(Arc::new(Self::new(key.expose().try_into().ok()?)))
    }

    fn open(&self, binding: &[u8], wrapped: &[u8]) -> Result<Secret, SecretError> {
        let (head, sealed) = wrapped.split_at_checked(1 + NONCE_LEN).ok_or(SecretError::Unwrap)?;
        if head[0] != WRAP_VERSION {
            return Err(SecretError::Unwrap);
        }
        let nonce =
            Nonce::try_assume_unique_for_key(&head[1..]).map_err(|_| SecretError::Unwrap)?;
        let aad = Aad::from(binding);
        let mut opened = Secret::new(sealed.to_vec());
        let clear_len = self
            .key
            .open_in_place(nonce, aad, &mut opened.0)
            .map_err(|_| SecretError::Unwrap)?
            .len();
        opened.0.truncate(clear_len);
        Ok(opened)
    }
}

impl Kek {
    /// Creates a key-encryption key from 32 random bytes.
    pub fn new(key: &[u8; 32]) -> Self {
        Self(ArcSwap::from_pointee(vec![Arc::new(Key::new(key))]))
    }

    /// The keys' comma-separated check values, which identify the keys without revealing them.
    pub fn check_value(&self) -> String {
        let keys = self.0.load();
        Vec::from_iter(keys.iter().map(|key| key.check_value.as_str())).join(",")
    }

    /// For each key, 16 bytes that every site can derive again from the same context.
    pub fn derive(&self, context: &[u8]) -> Vec<Secret> {
        let derive = |key: &Arc<Key>| hmac::sign(&key.derivation, context).as_ref()[..16].to_vec();
        self.0.load().iter().map(derive).map(Secret::new).collect()
    }

    /// Reads a file that only its owner may read, with 64 hex digits on each line.
    ///
    /// # Errors
    /// [`SecretError`]: unreadable, readable by others, or not a key.
    pub fn load(path: &Path) -> Result<Self, SecretError> {
        let text = read_private(path)?;
        let lines = str::from_utf8(text.expose()).unwrap_or_default().split_whitespace();
        match lines.map(Key::parse).collect::<Option<Vec<_>>>() {
            Some(keys) if (1..=KEYS_MAX).contains(&keys.len()) => {
                Ok(Self(ArcSwap::from_pointee(keys)))
            }
            _ => Err(SecretError::Malformed { path: path.to_owned() }),
        }
    }

    /// Wraps `material`, bound to its merchant, key id and kind: it unwraps
    /// nowhere else. Layout: version, nonce, ciphertext, tag.
    ///
    /// # Errors
    /// [`SecretError::Random`] when the system gives no nonce.
    pub fn wrap(
        &self,
        mch_id: &MchId,
        key_id: u32,
        kind: KeyKind,
        material: &Secret,
    ) -> Result<MerchantKey, SecretError> {
        let material = self.seal(binding(mch_id, key_id, kind), material)?;
        Ok(MerchantKey { key_id, kind, material })
    }

    /// Wraps a setting's secret, bound to its merchant, kind and name.
    ///
    /// # Errors
    /// [`SecretError::Random`] when the system gives no nonce.
    pub fn wrap_setting(
        &self,
        mch_id: &MchId,
        kind: Kind,
        name: &str,
        secret: &Secret,
    ) -> Result<Vec<u8>, SecretError> {
        self.seal(setting_binding(mch_id, kind, name), secret)
    }

    /// Unwraps a setting's secret.
    ///
    /// # Errors
    /// [`SecretError::Unwrap`].
    pub fn unwrap_setting(
        &self,
        mch_id: &MchId,
        setting: &Setting<'_>,
    ) -> Result<Secret, SecretError> {
        self.open(setting_binding(mch_id, setting.kind, setting.name), setting.secret)
    }

    fn seal(&self, binding: Vec<u8>, secret: &Secret) -> Result<Vec<u8>, SecretError> {
        let mut sealed = secret.expose().to_vec();
        let aad = Aad::from(binding);
        let nonce = self.0.load()[0]
            .key
            .seal_in_place_append_tag(aad, &mut sealed)
            .map_err(|_| SecretError::Random)?;
        let mut wrapped = Vec::with_capacity(1 + NONCE_LEN + sealed.len());
        wrapped.push(WRAP_VERSION);
        wrapped.extend_from_slice(nonce.as_ref());
        wrapped.append(&mut sealed);
        Ok(wrapped)
    }

    /// Whether any key of a merchant can be unwrapped.
    pub fn unwraps_any(&self, merchant: &Merchant) -> bool {
        merchant.keys.iter().any(|key| self.unwrap(&merchant.mch_id, key).is_ok())
    }

    /// Unwraps a merchant's key: an HMAC secret or an Ed25519 public key.
    ///
    /// # Errors
    /// [`SecretError::Unwrap`].
    pub fn unwrap(&self, mch_id: &MchId, key: &MerchantKey) -> Result<Secret, SecretError> {
        self.open(binding(mch_id, key.key_id, key.kind), &key.material)
    }

    fn open(&self, binding: Vec<u8>, wrapped: &[u8]) -> Result<Secret, SecretError> {
        let keys = self.0.load();
        keys.iter().find_map(|key| key.open(&binding, wrapped).ok()).ok_or(SecretError::Unwrap)
    }
}

fn binding(mch_id: &MchId, key_id: u32, kind: KeyKind) -> Vec<u8> {
    let mut aad = Vec::with_capacity(64);
    aad.extend_from_slice(b"payswitch merchant key\0");
    aad.push(kind as u8);
    aad.extend_from_slice(&key_id.to_le_bytes());
    aad.extend_from_slice(mch_id.as_bytes());
    aad
}

fn setting_binding(mch_id: &MchId, kind: Kind, name: &str) -> Vec<u8> {
    format!("payswitch setting\0{}\0{mch_id}\0{name}", kind as u8).into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn merchant(id: &str) -> MchId {
        MchId::parse(id.as_bytes()).unwrap()
    }

    fn wrapped(kek: &Kek) -> MerchantKey {
        kek.wrap(&merchant("M1"), 7, KeyKind::HmacSha256, &Secret::new(vec![5; 32])).unwrap()
    }

    #[test]
    fn a_wrapped_setting_is_bound_to_merchant_kind_and_name() {
        let (kek, mch_id, kind) = (Kek::new(&[1; 32]), merchant("M1"), Kind::Webhook);
        let secret = kek.wrap_setting(&mch_id, kind, "a", &Secret::new(vec![5; 200])).unwrap();
        let setting = Setting { kind, name: "a", value: "", secret: &secret };
        assert_eq!(kek.unwrap_setting(&mch_id, &setting).unwrap().expose(), [5; 200]);
        assert!(kek.unwrap_setting(&merchant("M2"), &setting).is_err());
        assert!(kek.unwrap_setting(&mch_id, &Setting { name: "b", ..setting }).is_err());
        assert!(kek.unwrap_setting(&mch_id, &Setting { kind: Kind::Code, ..setting }).is_err());
    }

    #[test]
    fn wrapping_round_trips_and_is_randomised() {
        let kek = Kek::new(&[1; 32]);
        let (one, two) = (wrapped(&kek), wrapped(&kek));
        assert_ne!(one.material, two.material);
        assert_eq!(kek.unwrap(&merchant("M1"), &one).unwrap().expose(), [5; 32]);
        let longest = Secret::new(vec![9; SECRET_MAX]);
        let key = kek.wrap(&merchant("M1"), 1, KeyKind::HmacSha256, &longest).unwrap();
        assert_eq!(key.material.len(), WRAPPED_MAX);
    }

    #[test]
    fn any_flipped_bit_and_any_other_binding_is_rejected() {
        let kek = Kek::new(&[1; 32]);
        let good = wrapped(&kek);
        for bit in 0..good.material.len() * 8 {
            let mut bad = good.clone();
            bad.material[bit / 8] ^= 1 << (bit % 8);
            assert!(kek.unwrap(&merchant("M1"), &bad).is_err(), "bit {bit}");
        }
        for len in 0..good.material.len() {
            let mut bad = good.clone();
            bad.material.truncate(len);
            assert!(kek.unwrap(&merchant("M1"), &bad).is_err(), "length {len}");
        }
        let other_id = MerchantKey { key_id: 8, ..good.clone() };
        let other_kind = MerchantKey { kind: KeyKind::Ed25519, ..good.clone() };
        assert!(kek.unwrap(&merchant("M1"), &other_id).is_err());
        assert!(kek.unwrap(&merchant("M1"), &other_kind).is_err());
        assert!(kek.unwrap(&merchant("M2"), &good).is_err());
        assert!(Kek::new(&[2; 32]).unwrap(&merchant("M1"), &good).is_err());
    }

    #[test]
    fn key_files_are_private_and_well_formed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("kek.key");
        let write = |text: &str, mode| {
            // A read-only file cannot be overwritten, but it can be replaced.
            drop(std::fs::remove_file(&path));
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        };
        assert!(matches!(Kek::load(&path), Err(SecretError::Read { .. })));
        write(&"ab".repeat(32), 0o600);
        assert!(Kek::load(&path).is_ok());
        // The process's own group may read the file, as in Kubernetes's secret volumes.
        for shared in [0o440, 0o640] {
            write(&"ab".repeat(32), shared);
            assert!(Kek::load(&path).is_ok(), "{shared:o}");
        }
        for exposed in [0o604, 0o644, 0o444, 0o660, 0o620] {
            write(&"ab".repeat(32), exposed);
            let rejected = Kek::load(&path).err().unwrap();
            let is_expected =
                matches!(rejected, SecretError::Exposed { mode, .. } if mode == exposed);
            assert!(is_expected, "{exposed:o}: {rejected}");
        }
        assert!(is_exposed(0o440, 7, &[0, 8]) && !is_exposed(0o440, 7, &[0, 7]));
        for bad in ["", "abc", &"ab".repeat(31), &"zz".repeat(32)] {
            write(bad, 0o600);
            assert!(matches!(Kek::load(&path), Err(SecretError::Malformed { .. })), "{bad}");
        }
    }
}
