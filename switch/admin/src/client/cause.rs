//! Names the cause of a failed connection, which the HTTP library's own message omits.

use rustls::{AlertDescription as Alert, CertificateError};
use std::error::Error;

const OURS_UNTRUSTED: &str = "the site does not trust the CA of this client's certificate. If the \
    CA was replaced, renew the certificate (docs/operate/keys.md#replace-the-ca)";
const THEIRS_UNTRUSTED: &str = "this client does not trust the CA of the site's certificate. If \
    the CA was replaced, get the new ca.pem and a new certificate \
    (docs/operate/keys.md#replace-the-ca)";

pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    match (untrusted(error), error.source()) {
        (Some(cause), _) => cause.to_owned(),
        (None, Some(source)) => format!("{error}: {}", describe(source)),
        (None, None) => error.to_string(),
    }
}

/// A new CA with the old one's name shows as a bad signature.
fn untrusted(error: &(dyn Error + 'static)) -> Option<&'static str> {
    match error.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::AlertReceived(Alert::UnknownCA | Alert::DecryptError) => {
            Some(OURS_UNTRUSTED)
        }
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => Some(THEIRS_UNTRUSTED),
        _ => None,
    }
}
