//! Requests that a provider turns away at random, whatever their rate. None is executed.

use super::message::{Answer, Reply};
use super::quota::Class;
use loadgen_common::units::parse_percent;
use std::time::Duration;

/// What the merchant gets instead of a result.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Way {
    /// The provider's own throttling response.
    Throttle,
    /// A proxy's unsigned error page.
    Status(u16),
    Hang,
}

impl Way {
    /// Turns the provider's throttling response into this rejection.
    pub(super) fn answer(self, throttled: Reply, delay: Duration) -> Answer {
        match self {
            Self::Throttle => Answer::Reply(throttled, delay),
            Self::Status(status) => {
                let page = format!("<html><head><title>{status}</title></head></html>");
                Answer::Reply(Reply::new(status, "text/html", page), delay)
            }
            Self::Hang => Answer::Lost { ends: false },
        }
    }
}

/// The option `--reject`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Reject {
    /// `None`: all requests.
    pub(super) class: Option<Class>,
    pub(super) share: f64,
    pub(super) way: Way,
}

impl Reject {
    /// Reads `all:10%:throttle` or `charges:30%:503`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let usage = || format!("{text:?}: expected all|charges:PERCENT:throttle|429|503|hang");
        let [class, share, way] = Vec::from_iter(text.split(':'))[..] else { return Err(usage()) };
        let class = match class {
            "all" => None,
            "charges" => Some(Class::Charges),
            _ => return Err(usage()),
        };
        let way = match way {
            "throttle" => Way::Throttle,
            "429" => Way::Status(429),
            "503" => Way::Status(503),
            "hang" => Way::Hang,
            _ => return Err(usage()),
        };
        Ok(Self { class, share: parse_percent(share)?, way })
    }
}
