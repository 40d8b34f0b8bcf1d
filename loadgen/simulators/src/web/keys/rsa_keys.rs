//! The RSA keys of a simulator's key set.
//!
//! Generating them takes a second or more for each set. Test suites that create many sets can name
//! a directory in `LOADGEN_KEY_CACHE`; all sets of one provider then have the same RSA keys.

use super::random_hex;
use rcgen::{KeyPair, PKCS_RSA_SHA256};
use std::cell::Cell;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Hands out keys that differ from each other, and from those of other providers.
pub(crate) struct RsaKeys {
    cache: Option<PathBuf>,
    taken: Cell<u32>,
}

impl RsaKeys {
    pub(crate) fn of(provider: &str) -> Self {
        let cache = std::env::var_os("LOADGEN_KEY_CACHE").filter(|dir| !dir.is_empty());
        Self::cached_in(cache.map(|dir| Path::new(&dir).join(provider)))
    }

    fn cached_in(cache: Option<PathBuf>) -> Self {
        Self { cache, taken: Cell::new(0) }
    }

    pub(crate) fn take(&self) -> Result<KeyPair, rcgen::Error> {
        let generate = || KeyPair::generate_for(&PKCS_RSA_SHA256);
        let Some(cache) = &self.cache else { return generate() };
        let index = self.taken.replace(self.taken.get() + 1);
        let path = cache.join(format!("{index}.key"));
        if let Some(key) = fs::read_to_string(&path).ok().and_then(|it| KeyPair::from_pem(&it).ok())
        {
            return Ok(key);
        }
        let key = generate()?;
        if let Err(error) = fs::create_dir_all(cache).and_then(|()| store(&path, &key)) {
            println!("warning: cannot cache a key in {}: {error}", cache.display());
        }
        Ok(key)
    }
}

/// Stores a key atomically. If other processes store one at the same time, any of them will do.
fn store(path: &Path, key: &KeyPair) -> io::Result<()> {
    let temporary = path.with_extension(random_hex::<8>());
    let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    file.write_all(key.serialize_pem().as_bytes())?;
    fs::rename(temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn two_keys(cache: &Path) -> [String; 2] {
        let keys = RsaKeys::cached_in(Some(cache.to_owned()));
        [(); 2].map(|()| keys.take().unwrap().serialize_pem())
    }

    #[test]
    fn cached_keys_are_distinct_and_reused_unless_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let cache = dir.path().join("provider");
        let first = two_keys(&cache);
        assert!(first[0] != first[1] && two_keys(&cache) == first);

        fs::write(cache.join("1.key"), &first[1][..100]).unwrap();
        let repaired = two_keys(&cache);
        assert!(repaired[0] == first[0] && !first.contains(&repaired[1]));
        assert!(two_keys(&cache) == repaired);
    }

    #[test]
    fn without_a_cache_every_set_has_new_keys() {
        let first_key = || RsaKeys::cached_in(None).take().unwrap().serialize_pem();
        assert!(first_key() != first_key());
    }
}
