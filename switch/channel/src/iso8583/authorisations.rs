//! Validates a profile that has `[authorisation]`, `[capture]` and `[void]`.

use super::request::{Acquirer, Purpose};
use super::template::Value;

impl Acquirer {
    pub(super) fn check_authorisations(&self) -> Result<(), &'static str> {
        use Value::{Approval, Original, OriginalRrn, OriginalTrace, Pan, Reference};
        let profile = &self.profile;
        let (authorisation, capture) =
            match (&profile.authorisation, &profile.capture, &profile.void) {
                (None, None, None) => return Ok(()),
                (Some(authorisation), Some(capture), Some(_)) => (authorisation, capture),
                _ => return Err("define all of [authorisation], [capture] and [void], or none"),
            };
        let references = [Original, OriginalRrn, OriginalTrace, Approval, Reference];
        let mut captures = self.samples().filter(|(_, call)| call.purpose == Purpose::Capture);
        if self.types.purchase == self.types.authorisation {
            Err("types.purchase must differ from types.authorisation, or an authorisation would \
                charge the card")
        } else if authorisation.field_of(Pan).is_none() {
            Err("[authorisation] needs a field with {pan}")
        } else if !capture.values().any(|(_, value)| references.contains(&value)) {
            Err("[capture] needs a field that identifies the authorisation, such as {original}")
        } else if !captures
            .all(|(_, it)| self.sent_field(&it, 3).is_some_and(|it| it.starts_with("00")))
        {
            Err("[capture] needs a field 3 that begins with 00")
        } else if ![7, 12, 37].iter().any(|number| profile.match_fields.contains(number)) {
            // A void may come days later, when the trace number is in use again.
            Err("[void] needs 7, 12 or 37 in match_fields")
        } else {
            Ok(())
        }
    }
}
