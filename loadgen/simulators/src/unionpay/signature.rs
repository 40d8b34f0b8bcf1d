//! Signatures of method 01: RSA with SHA-256, over the hexadecimal SHA-256 of the sorted fields.

use super::code::{BAD_SIGNATURE, Code, NO_MERCHANT};
use super::config::{Account, Keys};
use crate::web::form::Form;
use crate::web::keys::hex;
use aws_lc_rs::digest::{SHA256, digest};

/// A defect for which a merchant must reject a signature.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flaw {
    NoSignature,
    NoCertificate,
    OtherFields,
    HashedOnce,
    /// A valid signature by the key at this index of `forgers`.
    Forger(usize),
}

/// The text that a form's signature covers.
pub(super) fn covered(form: &Form) -> String {
    hex(digest(&SHA256, form.signed_text(&["signature"]).as_bytes()).as_ref())
}

/// Checks that a request comes from the merchant whom it names.
pub(super) fn authenticate(accounts: &[Account], form: &Form, now_ms: u64) -> Result<(), Code> {
    let field = |name| form.get(name).ok_or(Code::missing(name));
    let mer_id = field("merId")?;
    let account = accounts.iter().find(|it| it.mer_id == mer_id).ok_or(NO_MERCHANT)?;
    let is_valid = field("certId")? == account.cert_id
        && now_ms <= account.certificate.expires_ms
        && account.certificate.verifier.verifies(covered(form).as_bytes(), field("signature")?);
    is_valid.then_some(()).ok_or(BAD_SIGNATURE)
}

impl Keys {
    /// Signs with certificate `newest`, counted from 1. The random bits in `flaw` select a defect.
    pub(super) fn sign(&self, form: &mut Form, newest: u32, flaw: Option<u64>) {
        let flaw = flaw.map(|bits| match (bits >> 8) as usize % (4 + self.forgers.len()) {
            0 => Flaw::NoSignature,
            1 => Flaw::NoCertificate,
            2 => Flaw::OtherFields,
            3 => Flaw::HashedOnce,
            other => Flaw::Forger(other - 4),
        });
        let key = match flaw {
            Some(Flaw::Forger(at)) => &self.forgers[at],
            _ => &self.platform[self.platform.len().min(newest as usize) - 1],
        };
        if flaw != Some(Flaw::NoCertificate) {
            form.set("signPubKeyCert", &key.pem);
        }
        let text = match flaw {
            Some(Flaw::NoSignature) => return,
            Some(Flaw::OtherFields) => covered(&Form::default()),
            Some(Flaw::HashedOnce) => form.signed_text(&[]),
            _ => covered(form),
        };
        form.set("signature", key.signer.sign(text.as_bytes()));
    }
}
