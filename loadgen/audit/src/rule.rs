//! The rules that the audit checks. `docs/internals/state-machine.md` states them, in C13.

/// An invariant. Its number is printed, and written to the JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rule {
    OneCharge = 1,
    LoggedFirst = 2,
    Outcome = 3,
    ResponsesAgree = 4,
    UniqueId = 5,
    Durable = 6,
    AttemptOrder = 7,
    RefundTotal = 8,
    RefundOnce = 9,
    RefundOrReversal = 10,
    StaysFinal = 11,
    TermOrder = 12,
    Limits = 13,
    Events = 14,
    LogIntact = 15,
    PaymentEnds = 16,
    RefundEnds = 17,
    AttemptEnds = 18,
    NoOrphan = 19,
    AmountsAgree = 20,
    PaidInTime = 21,
    CancelHolds = 22,
    SameAccount = 23,
    OfferEnds = 24,
    Books = 25,
    Cards = 26,
    OneCapture = 28,
    CaptureOrVoid = 29,
    ShareOnce = 30,
    ShareTotal = 31,
    OneTry = 32,
    LinkTerms = 33,
}

impl serde::Serialize for Rule {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u8(*self as u8)
    }
}
