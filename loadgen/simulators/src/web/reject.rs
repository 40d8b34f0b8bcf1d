//! Requests that a provider rejects at random, whatever their rate. None is executed.

use super::message::{Reaction, Reply};
use super::quota::Class;
use loadgen_common::units::parse_percent;
use std::time::Duration;

/// What the merchant gets instead of a result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mode {
    /// The provider's own throttling response.
    Throttle,
    /// A proxy's unsigned error page.
    Status(u16),
    Hang,
}

impl Mode {
    /// Turns the provider's throttling response into this rejection.
    pub(super) fn apply(self, throttled: Reply, delay: Duration) -> Reaction {
        match self {
            Self::Throttle => Reaction::Reply(throttled, delay),
            Self::Status(status) => {
                let page = format!("<html><head><title>{status}</title></head></html>");
                Reaction::Reply(Reply::new(status, "text/html", page), delay)
            }
            Self::Hang => Reaction::Lost { closes: false },
        }
    }
}

/// The option `--reject`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reject {
    /// The class of requests to reject, or `None` for all.
    pub(super) class: Option<Class>,
    pub(super) share: f64,
    pub(super) mode: Mode,
}

impl Reject {
    /// Reads `all:10%:throttle` or `charges:30%:503`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected all|charges:PERCENT:throttle|429|503|hang");
        let [class, share, mode] = Vec::from_iter(text.split(':'))[..] else { return Err(usage()) };
        let class = match class {
            "all" => None,
            "charges" => Some(Class::Charges),
            _ => return Err(usage()),
        };
        let mode = match mode {
            "throttle" => Mode::Throttle,
            "429" => Mode::Status(429),
            "503" => Mode::Status(503),
            "hang" => Mode::Hang,
            _ => return Err(usage()),
        };
        Ok(Self { class, share: parse_percent(share)?, mode })
    }
}
