//! Checks every code path against the `sha2` crate's hasher.

use sha2::Digest as _;

use super::*;

fn bytes(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at * 7 + at / 251 + len) as u8).collect()
}

fn expected(message: &[u8]) -> Digest {
    sha2::Sha256::digest(message).into()
}

fn expected_tag(secret: &[u8], message: &[u8]) -> Digest {
    let mut key = if secret.len() > 64 { expected(secret).to_vec() } else { secret.to_vec() };
    key.resize(64, 0);
    let keyed = |pad: u8, rest: &[u8]| {
        expected(&Vec::from_iter(key.iter().map(|byte| byte ^ pad).chain(rest.iter().copied())))
    };
    keyed(0x5c, &keyed(0x36, message))
}

#[test]
fn every_compression_function_is_right_at_every_length() {
    let functions: &[fn(&mut State, &[Block])] = &[
        compress,
        cpu::compress_sha2,
        #[cfg(feature = "aws-lc")]
        cpu::compress_aws_lc,
    ];
    for (function, len) in functions.iter().flat_map(|it| (0..1_100).map(move |len| (it, len))) {
        let (mut state, mut padded) = (INITIAL, bytes(len));
        padded.resize(padded_len(len), 0);
        pad(&mut padded[len..], len as u64);
        function(&mut state, &[]);
        function(&mut state, padded.as_chunks().0);
        assert_eq!(digest_of(state), expected(&bytes(len)), "{len}");
    }
}

#[test]
fn hashes_and_tags_are_right_at_every_length_and_in_any_pieces() {
    for len in 0..300 {
        let (message, secret) = (bytes(len), bytes(len % 101));
        assert_eq!(Sha256::digest(&message), expected(&message), "{len}");
        assert_eq!(HmacKey::new(&secret).sign(&message), expected_tag(&secret, &message), "{len}");
        for piece in 1..=len + 1 {
            let mut hash = Sha256::new();
            message.chunks(piece).for_each(|piece| hash.update(piece));
            assert_eq!(hash.finalize(), expected(&message), "{len} in pieces of {piece}");
        }
    }
}

#[test]
fn batches_are_right_at_every_length_and_size() {
    let mut batch = Batch::default();
    for (count, first) in (0..20).flat_map(|count| (0..400).map(move |first| (count, first))) {
        batch.clear();
        let added = Vec::from_iter((0..count).map(|at| {
            let message = bytes((first + at * 83) % 400);
            let secret = ((at + count) % 3 == 0).then(|| bytes(at * 5));
            let key = secret.as_deref().map(HmacKey::new);
            let digest = secret.map_or(expected(&message), |it| expected_tag(&it, &message));
            (batch.add(key.as_ref(), |out| out.extend(&message)), message, digest)
        }));
        batch.run();
        for (handle, message, digest) in added {
            assert_eq!(batch.digest(handle), digest, "{} of {count} messages", message.len());
            assert_eq!(batch.bytes(handle), message);
        }
    }
}

/// The CPU's features are read once, so this runs the other tests in a new process.
#[test]
#[cfg(target_arch = "x86_64")]
fn all_tests_pass_without_sha_instructions() {
    const MASK: &str = "~0:~0x20000000";
    if std::env::var("OPENSSL_ia32cap").as_deref() == Ok(MASK) {
        return assert_eq!(prefers_batches(), is_x86_feature_detected!("avx2"));
    }
    let mut tests = std::process::Command::new(std::env::current_exe().unwrap());
    let output = tests.env("OPENSSL_ia32cap", MASK).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn only_the_whole_tag_matches() {
    let tag = expected(b"tag");
    assert!(tags_match(&tag, &tag));
    assert!(!tags_match(&tag, &[&tag[..], &[0]].concat()));
    for at in 0..32 {
        let mut wrong = tag;
        wrong[at] ^= 1;
        assert!(!tags_match(&tag, &wrong) && !tags_match(&tag, &tag[..at]));
    }
}
