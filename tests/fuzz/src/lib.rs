//! Helpers shared by the fuzz targets (docs/internals/testing.md#fuzzing).

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// Declares a target. `$check` panics on a defect, and returns whether the parser accepted the
/// input. `$seeds` returns valid inputs.
#[macro_export]
macro_rules! target {
    ($check:path, $seeds:path) => {
        libfuzzer_sys::fuzz_target!(init: $crate::write_seeds($check, $seeds), |data: &[u8]| {
            $check(data);
        });
    };
}

/// Writes the seeds to `$FUZZ_SEEDS`, if it is set. Fails if a changed format has made them useless.
pub fn write_seeds(check: fn(&[u8]) -> bool, seeds: fn() -> Vec<Vec<u8>>) {
    let Some(dir) = env::var_os("FUZZ_SEEDS") else { return };
    let seeds = seeds();
    for (number, seed) in seeds.iter().enumerate() {
        fs::write(Path::new(&dir).join(format!("seed-{number}")), seed).unwrap();
    }
    let accepted = seeds.iter().filter(|seed| check(seed)).count();
    eprintln!("{accepted} of {} seeds accepted", seeds.len());
    assert!(accepted > seeds.len() / 2, "the parser rejects most seeds");
}

/// Checks that a decoded value survives encoding. Returns whether `data` could be decoded.
pub fn round_trip<T: Debug + PartialEq>(
    data: &[u8],
    decode: impl Fn(&[u8]) -> Option<T>,
    encode: impl Fn(&T) -> Vec<u8>,
) -> bool {
    let Some(value) = decode(data) else { return false };
    assert_eq!(decode(&encode(&value)).as_ref(), Some(&value));
    true
}

/// The bytes that `write` appends.
pub fn written(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    write(&mut out);
    out
}

/// An input whose first byte selects a variant.
pub fn prefixed(first: u8, rest: &[u8]) -> Vec<u8> {
    [&[first][..], rest].concat()
}

/// Decodes a test vector.
pub fn unhex(text: &str) -> Vec<u8> {
    data_encoding::HEXLOWER_PERMISSIVE.decode(text.as_bytes()).unwrap()
}

/// Reads a file of the repository.
pub fn file(path: &str) -> Vec<u8> {
    fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).expect(path)
}

/// The log directories of `tests/released`, which `tests/fuzz/run` unpacks.
pub fn released_logs() -> impl Iterator<Item = PathBuf> {
    let sites = fs::read_dir(env::temp_dir().join("released")).unwrap();
    sites.map(|site| site.unwrap().path().join("data/site-1/worker-0"))
}
