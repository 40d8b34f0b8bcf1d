//! The browser tabs that one impatient payer has open on a payment link. Each choice of a wallet
//! starts a payment, called a *try*. A link's tries are numbered from 1 to 9 by their *ordinal*.

use super::Shared;
use bytes::Bytes;
use hyper::Response;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::phone::{MOBILE, Wallet, request};
use serde_json::{Value, json};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::sleep;

const DESKTOP: &str = "Mozilla/5.0 (X11; Linux x86_64)";
/// The polling interval. All tabs share it, so that their taps collide.
const POLL: Duration = Duration::from_millis(400);
/// About the time that a close needs to reach the wallet.
const RACE_MS: usize = 40;

/// One link, and what all its tabs share.
pub(super) struct Race<'a> {
    shared: &'a Shared,
    path: &'a str,
    seen: RefCell<Seen>,
}

/// What the tabs have seen, by the ordinal of the try.
#[derive(Default)]
pub(super) struct Seen {
    /// Each offer's wallet index and text.
    offers: BTreeMap<u64, (usize, String)>,
    /// The tries that the switch has reported as closing.
    pub(super) closing: BTreeSet<u64>,
    /// The tries for which a wallet has charged the payer.
    pub(super) paid: BTreeSet<u64>,
}

impl Seen {
    pub(super) fn has_changed_wallet(&self) -> bool {
        self.offers.values().map(|(wallet, _)| wallet).collect::<BTreeSet<_>>().len() > 1
    }
}

impl<'a> Race<'a> {
    pub(super) fn new(shared: &'a Shared, path: &'a str) -> Self {
        Self { shared, path, seen: RefCell::default() }
    }

    /// Tries to pay every offer, however old.
    pub(super) async fn finish(self) -> Seen {
        for ordinal in 1..=9 {
            self.pay(ordinal).await;
        }
        self.seen.into_inner()
    }

    /// Records the offer in a status response. Returns `None` unless it has a new one.
    fn note_offer(&self, ordinal: u64, status: &Value) -> Option<()> {
        let text = status["offer"]["text"].as_str()?;
        let wallet = self.shared.wallets.iter().position(|wallet| wallet.recognises(text))?;
        let known = self.seen.borrow_mut().offers.insert(ordinal, (wallet, text.to_owned()));
        known.is_none().then_some(())
    }

    /// Opens a try's offer. Returns its wallet and its ID there, if it is payable.
    async fn open(&self, ordinal: u64) -> Option<(&Wallet, String)> {
        let (wallet, text) = self.seen.borrow().offers.get(&ordinal)?.clone();
        let (wallet, referer) = (&self.shared.wallets[wallet], self.shared.servers[0].clone());
        Some((wallet, wallet.open(&text, vec![("referer", referer)]).await.ok()?.number))
    }

    async fn pay(&self, ordinal: u64) {
        if let Some((wallet, id)) = self.open(ordinal).await
            && wallet.pay(&id).await.is_ok()
        {
            self.seen.borrow_mut().paid.insert(ordinal);
        }
    }
}

pub(super) struct Tab<'a> {
    race: &'a Race<'a>,
    user_agent: &'static str,
    cookies: BTreeMap<String, String>,
}

impl<'a> Tab<'a> {
    pub(super) fn new(race: &'a Race<'a>, index: usize) -> Self {
        Self { race, user_agent: [DESKTOP, MOBILE][index % 2], cookies: BTreeMap::new() }
    }

    /// Acts until the link is paid, or has no try left.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let race = self.race;
        loop {
            let mut status = self.call("status", &Value::Null).await?;
            // One tap in eight comes from a page that has not noticed the other tabs.
            if status["state"] == "open" || race.shared.draw(8) == 0 {
                let wallet = race.shared.wallets[race.shared.draw(2)].kind.name;
                status = self.call("pay", &json!({"wallet": wallet})).await?;
            }
            let ordinal = status["try"].as_u64().unwrap_or(0);
            match status["state"].as_str() {
                Some("paid" | "exhausted") => return Ok(()),
                Some("waiting") if race.note_offer(ordinal, &status).is_some() => {
                    self.act(ordinal).await?
                }
                Some("waiting") if race.shared.draw(4) == 0 => {
                    self.interfere(ordinal, &status).await?
                }
                // An Alipay order that is opened after its close would stay until it expires.
                Some("closing") if race.shared.draw(64) == 0 => race.pay(ordinal).await,
                None | Some("open" | "waiting" | "closing") => {}
                Some(other) => {
                    return Err(Failure::new(
                        Exit::Missed,
                        format_args!("an unpaid link is {other}"),
                    ));
                }
            }
            sleep(POLL).await;
        }
    }

    /// Tries to pay. Returns whether the page says that the link is cancelled.
    pub(super) async fn finds_it_cancelled(mut self) -> Result<bool, Failure> {
        loop {
            let status = self.call("pay", &json!({"wallet": "wechatpay"})).await?;
            if !status.is_null() {
                return Ok(status["state"] == "cancelled");
            }
            sleep(POLL).await;
        }
    }

    /// Acts on the offer of a try that this tab has started.
    async fn act(&mut self, ordinal: u64) -> Result<(), Failure> {
        let race = self.race;
        match race.shared.draw(8) {
            0 => race.pay(ordinal).await,
            1 => {
                race.pay(ordinal).await;
                self.abandon(ordinal).await?;
            }
            2 => {
                self.abandon(ordinal).await?;
                sleep(POLL * race.shared.draw(5) as u32).await;
                race.pay(ordinal).await;
            }
            3 => {
                let late = async {
                    sleep(Duration::from_millis(race.shared.draw(RACE_MS) as u64)).await;
                    race.pay(ordinal).await;
                };
                tokio::join!(self.abandon(ordinal), late).0?;
            }
            _ => {
                race.open(ordinal).await;
                self.abandon(ordinal).await?;
            }
        }
        Ok(())
    }

    /// Abandons any tab's try, unless that would leave an Alipay order that nobody can open.
    async fn interfere(&mut self, ordinal: u64, status: &Value) -> Result<(), Failure> {
        let is_seen = self.race.seen.borrow().offers.contains_key(&ordinal);
        if is_seen || status["wallet"] == "wechatpay" {
            self.abandon(ordinal).await
        } else {
            Ok(())
        }
    }

    async fn abandon(&mut self, ordinal: u64) -> Result<(), Failure> {
        self.call("abandon", &json!({"try": ordinal})).await.map(drop)
    }

    /// Sends a request to either server. Returns null after a temporary error.
    async fn call(&mut self, action: &str, body: &Value) -> Result<Value, Failure> {
        let Race { shared, path, seen } = self.race;
        let url = format!("{}{path}/{action}", shared.servers[shared.draw(2)]);
        let cookies: Vec<_> =
            self.cookies.iter().map(|(name, it)| format!("{name}={it}")).collect();
        let headers = vec![
            ("user-agent", self.user_agent.to_owned()),
            ("origin", shared.servers[0].clone()),
            ("content-type", "application/json".to_owned()),
            ("cookie", cookies.join("; ")),
        ];
        let (method, body) =
            if body.is_null() { ("GET", String::new()) } else { ("POST", body.to_string()) };
        let response = request(&shared.post, method, &url, headers, body).await;
        let set = response.iter().flat_map(|it| it.headers().get_all("set-cookie"));
        let set = set.filter_map(|it| it.to_str().ok()?.split(';').next()?.split_once('='));
        self.cookies.extend(set.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let status = json_of(response)?.unwrap_or_default();
        if status["state"] == "closing" {
            seen.borrow_mut().closing.extend(status["try"].as_u64());
        }
        Ok(status)
    }
}

/// The body of a success; `None`: the error is temporary. The drill kills no HTTP server.
pub(super) fn json_of(response: Option<Response<Bytes>>) -> Result<Option<Value>, Failure> {
    let response =
        response.ok_or_else(|| Failure::new(Exit::Missed, "an HTTP server did not respond"))?;
    match (response.status().as_u16(), serde_json::from_slice(response.body())) {
        (200..300, Ok(json)) => Ok(Some(json)),
        (429 | 503 | 504, _) => Ok(None),
        (status, _) => {
            let body = String::from_utf8_lossy(response.body());
            Err(Failure::new(
                Exit::Missed,
                format_args!("an HTTP server returned {status}: {body}"),
            ))
        }
    }
}
