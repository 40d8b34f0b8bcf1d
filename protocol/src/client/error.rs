//! The client's errors, classified by how the caller must react. No public error carries key
//! material or bytes from the wire.

use super::tls::TlsError;
use crate::code::{CloseCode, Code};
use crate::message::DecodeError;

/// Why there is no connection to a site.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LinkError {
    /// The site has not responded yet, or has stopped responding.
    #[error("the site does not respond")]
    Silent,
    /// The address or server name cannot be used.
    #[error("the address or server name is invalid")]
    Address,
    /// TLS failed: CA, certificate, name or protocol.
    #[error("the TLS handshake failed")]
    Handshake,
    /// The site is not accepting connections.
    #[error("the site is not accepting connections")]
    Refused,
    /// The site closed the connection, or asked us to leave, with this code.
    #[error("the site closed the connection: {}", .0.name())]
    Closed(CloseCode),
    /// The peer does not speak this protocol.
    #[error("the peer does not speak this protocol")]
    Protocol,
    /// The site belongs to another cluster than the first one that sent HELLO, or a forced quorum
    /// has removed it.
    #[error("the site belongs to another cluster")]
    OtherCluster,
}

impl LinkError {
    pub(super) fn of(error: &quinn::ConnectionError) -> Self {
        use quinn::ConnectionError as E;
        match error {
            E::ApplicationClosed(close) => u32::try_from(close.error_code.into_inner())
                .ok()
                .and_then(CloseCode::from_wire)
                .map_or(Self::Protocol, Self::Closed),
            E::ConnectionClosed(close) => Self::of_transport(close.error_code),
            E::TransportError(error) => Self::of_transport(error.code),
            // We close only a peer that broke the protocol, or at the very end.
            E::VersionMismatch | E::LocallyClosed => Self::Protocol,
            E::TimedOut | E::Reset | E::CidsExhausted => Self::Silent,
        }
    }

    fn of_transport(code: quinn::TransportErrorCode) -> Self {
        match u64::from(code) {
            0x2 => Self::Refused,
            0x100..=0x1ff => Self::Handshake,
            _ => Self::Protocol,
        }
    }

    /// Whether waiting a little may help.
    pub(super) fn is_transient(self) -> bool {
        match self {
            Self::Silent | Self::Refused => true,
            Self::Closed(code) => {
                !matches!(code, CloseCode::NotAuthorised | CloseCode::CredentialRevoked)
            }
            Self::Address | Self::Handshake | Self::Protocol | Self::OtherCluster => false,
        }
    }
}

/// A connection error with its details.
#[derive(Clone)]
pub(super) struct ConnFailure {
    pub(super) error: LinkError,
    /// The description for logs, or `None` until the first attempt ends.
    pub(super) text: Option<String>,
}

impl ConnFailure {
    pub(super) fn new(error: LinkError, cause: impl std::fmt::Display) -> Self {
        // A peer chooses its reason for closing, even before it is authenticated.
        let cause: String =
            cause.to_string().chars().filter(|c| !c.is_control()).take(300).collect();
        Self { error, text: Some(format!("{error} ({cause})")) }
    }
}

impl From<LinkError> for ConnFailure {
    fn from(error: LinkError) -> Self {
        Self { error, text: Some(error.to_string()) }
    }
}

impl From<quinn::ConnectionError> for ConnFailure {
    fn from(error: quinn::ConnectionError) -> Self {
        Self::new(LinkError::of(&error), error)
    }
}

/// Why a client cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// No site is configured.
    #[error("no site is configured")]
    NoSite,
    /// The named setting must not be zero.
    #[error("the setting {0} must not be zero")]
    Zero(&'static str),
    /// Certificates or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The UDP socket cannot be opened.
    #[error("the UDP socket cannot be opened")]
    Socket(#[source] std::io::Error),
    /// No site sent HELLO in time. Holds the most informative of the sites' errors.
    #[error("no site can be reached")]
    Unreachable(#[source] LinkError),
}

/// Why a request has no response. A rejection by the switch is a response with a `code`, not an
/// error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The request is not well formed; nothing was sent.
    #[error("the request is malformed")]
    Invalid(#[source] DecodeError),
    /// The deadline is above [`DEADLINE_MAX`](super::DEADLINE_MAX); nothing was sent.
    #[error("the deadline exceeds 240 s")]
    DeadlineTooLong,
    /// The client or every connected site is at its limit of outstanding requests, or an overloaded
    /// site throttles the client. Nothing was sent. Try again after responses arrive.
    #[error("too many requests are in flight; nothing was sent")]
    Full,
    /// No site was connected before the deadline: nothing was sent.
    #[error("nothing was sent before the deadline")]
    NotSent,
    /// The deadline passed, and the request may have been executed. Query it, or send the same
    /// content again. Never use a new order or refund ID.
    #[error("the outcome is unknown: query it, or retry with the same ID")]
    OutcomeUnknown {
        /// The last rejection of a copy of the request, if any. Other copies may have succeeded.
        last: Option<Code>,
    },
    /// The deadline passed without a response to a request that changes nothing.
    #[error("no response before the deadline")]
    NoAnswer,
    /// The client cannot decode the response, perhaps because the switch is newer. The request may
    /// have been executed.
    #[error("the response cannot be decoded: the outcome is unknown")]
    Unreadable,
    /// The switch responded with an error frame, and did not accept the request.
    #[error("the switch rejected the request: {}", .0.name())]
    Refused(Code),
    /// The subscription's connection is gone; the event will come again.
    #[error("the connection was lost")]
    ConnectionLost,
    /// The client is shutting down; nothing was sent.
    #[error("the client is shutting down")]
    ShutDown,
}

impl ClientError {
    /// Whether the request may have had an effect.
    pub fn may_have_acted(self) -> bool {
        matches!(self, Self::OutcomeUnknown { .. } | Self::Unreadable)
    }
}
