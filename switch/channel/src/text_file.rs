//! Decodes text files as editors save them, and recognises key files in unsupported formats.

use encoding_rs::{Encoding, UTF_8};
use zeroize::Zeroizing;

/// Drops a byte order mark, and converts the UTF-16 that it announces to UTF-8. Other content stays
/// as it is. The original bytes are erased after a change, because they may be a secret.
pub fn decode(bytes: Vec<u8>) -> Vec<u8> {
    decode_checked(bytes).0
}

/// Like [`decode`], and also returns whether the content was damaged UTF-16.
pub fn decode_checked(bytes: Vec<u8>) -> (Vec<u8>, bool) {
    let Some((encoding, mark)) = Encoding::for_bom(&bytes) else { return (bytes, false) };
    let bytes = Zeroizing::new(bytes);
    if encoding == UTF_8 {
        return (bytes[mark..].to_vec(), false);
    }
    let (units, rest) = bytes[mark..].as_chunks::<2>();
    // For UTF-16, this allocates once. Growing would leave a copy of the secret in memory.
    let (text, is_damaged) = encoding.decode_without_bom_handling(units.as_flattened());
    (text.into_owned().into_bytes(), is_damaged || !rest.is_empty())
}

/// An unsupported format of key or certificate. Its message has the command that converts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedFormat {
    /// A `.p12` or `.pfx` file.
    #[error(
        "is PKCS#12; convert it: `openssl pkcs12 -legacy -in FILE -nodes -nocerts -out key.pem` \
         for the key, and `openssl pkcs12 -legacy -in FILE -nokeys -out cert.pem` for the certificate"
    )]
    Pkcs12,
    /// A password-protected private key.
    #[error("is encrypted; convert it: `openssl pkey -in FILE -out key.pem`")]
    Encrypted,
    /// A key or certificate in binary form.
    #[error(
        "is DER, not PEM; convert it: `openssl pkey -inform der -in FILE -out key.pem`, or \
         `openssl x509 -inform der -in FILE -out cert.pem`"
    )]
    Der,
}

impl UnsupportedFormat {
    /// Detects the format of a file that could not be read as PEM.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let has = |text: &[u8]| bytes.windows(text.len()).any(|window| window == text);
        match bytes {
            // PKCS#12 is an ASN.1 sequence, of any length form, that begins with version 3.
            [0x30, 0x82, _, _, 2, 1, 3, ..] | [0x30, 0x80, 2, 1, 3, ..] => Some(Self::Pkcs12),
            [0x30, 0x81 | 0x82, ..] => Some(Self::Der),
            _ if has(b"BEGIN ENCRYPTED PRIVATE KEY") || has(b"Proc-Type: 4,ENCRYPTED") => {
                Some(Self::Encrypted)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_are_dropped_and_utf16_is_converted() {
        let text = "key = \"门店\"\r\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| {
            format!("\u{feff}{text}").encode_utf16().flat_map(bytes).collect::<Vec<_>>()
        };
        let marked = format!("\u{feff}{text}").into_bytes();
        for saved in [text.into(), marked, utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(saved), text.as_bytes());
        }
    }

    #[test]
    fn other_encodings_and_an_appended_byte_do_not_damage_the_content() {
        let (der, gbk) = (b"\x30\x82\x00\xff\xfe", b"\xc3\xc5\xb5\xea");
        assert_eq!(decode(der.into()), der);
        assert_eq!(decode(gbk.into()), gbk);
        assert_eq!(decode([&b"\xef\xbb\xbf"[..], gbk].concat()), gbk);
        assert_eq!(decode(b"\xff\xfek\0\n".into()), b"k");
    }
}
