//! WeChat's web authorisation with the scope `snsapi_base`, which gives a page its payer's openid.

use crate::web::config::unusable;
use crate::web::form::Form;
use crate::web::hash64;
use crate::web::keys::random_hex;
use crate::web::message::{Reply, Request};
use crate::web::payer::offers::PAYER;
use loadgen_common::Failure;
use loadgen_common::config::resolve_path;
use serde::Deserialize;
use serde_json::json;
use std::collections::{HashMap, VecDeque};
use std::path::{Path, PathBuf};

pub(crate) const AUTHORIZE: &str = "/connect/oauth2/authorize";
pub(super) const ACCESS_TOKEN: &str = "/sns/oauth2/access_token";
/// The URL's parameters, in the order that WeChat requires. The last is optional.
const PARAMETERS: [&str; 5] = ["appid", "redirect_uri", "response_type", "scope", "state"];
const CODE_LIFE_MS: u64 = 5 * 60_000;
const CODES_MAX: usize = 4_096;

/// The service accounts whose pages may identify payers.
#[derive(Deserialize)]
#[serde(untagged, expecting = "{ appid, secret }, or a list of them")]
pub(crate) enum OauthEntry {
    One(AppEntry),
    Many(Vec<AppEntry>),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AppEntry {
    appid: String,
    secret: PathBuf,
    fault: Option<Fault>,
}

/// A setting of a service account with which WeChat rejects even the right AppSecret.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Fault {
    /// The IP allowlist lacks the caller.
    UnlistedIp,
    Frozen,
}

pub(crate) struct Oauth {
    /// The AppSecrets and their faults, by appid.
    secrets: HashMap<String, (String, Option<Fault>)>,
    /// Newest first.
    grants: VecDeque<Grant>,
}

struct Grant {
    /// Only this application can exchange the code.
    appid: String,
    code: String,
    /// The payer's openid, or `None` once the code has been used.
    openid: Option<String>,
    until_ms: u64,
}

impl OauthEntry {
    pub(crate) fn load(&self, file: &Path) -> Result<Oauth, Failure> {
        let apps = match self {
            Self::One(app) => std::slice::from_ref(app),
            Self::Many(apps) => apps,
        };
        let secrets = apps.iter().map(|app| {
            let path = resolve_path(file, &app.secret);
            let text =
                std::fs::read_to_string(&path).map_err(|_| unusable("an AppSecret", &path))?;
            Ok((app.appid.clone(), (text.trim().to_owned(), app.fault)))
        });
        Ok(Oauth { secrets: secrets.collect::<Result<_, Failure>>()?, grants: VecDeque::new() })
    }
}

/// Returns the sender's openid in one application. It ends with the appid, for later checks.
pub(crate) fn openid(request: &Request<'_>, appid: &str) -> String {
    format!("o{:09x}{appid}", hash64(request.header(PAYER).as_bytes()) >> 28)
}

/// Extracts the appid from an ID that [`openid`] made.
pub(crate) fn issuer(openid: &str) -> Option<&str> {
    let (payer, appid) = openid.strip_prefix('o')?.split_at_checked(9)?;
    (payer.bytes().all(|it| it.is_ascii_hexdigit()) && appid.starts_with("wx")).then_some(appid)
}

pub(crate) fn is_in_wechat(request: &Request<'_>) -> bool {
    request.header("user-agent").contains("MicroMessenger")
}

impl Oauth {
    /// Redirects the payer back with a code. Errors are pages with status 200.
    pub(super) fn authorize(&mut self, request: &Request<'_>, query: &str, now_ms: u64) -> Reply {
        match self.grant(request, query, now_ms) {
            Ok(location) => {
                Reply { status: 302, headers: vec![("Location", location)], body: Vec::new() }
            }
            Err(why) => {
                Reply::new(200, "text/html; charset=utf-8", format!("<!doctype html><p>{why}"))
            }
        }
    }

    fn grant(
        &mut self,
        request: &Request<'_>,
        query: &str,
        now_ms: u64,
    ) -> Result<String, &'static str> {
        let form = Form::parse(query.as_bytes()).unwrap_or_default();
        let [appid, back, response_type, scope, state] =
            PARAMETERS.map(|name| form.get(name).unwrap_or_default());
        let names = query.split('&').filter_map(|pair| pair.split('=').next());
        let rules = [
            (is_in_wechat(request), "Open this link in WeChat"),
            (names.zip(PARAMETERS).all(|(name, expected)| name == expected), "Invalid link"),
            (self.secrets.contains_key(appid), "Invalid appid"),
            (
                back.parse::<hyper::Uri>().is_ok_and(|it| it.scheme().is_some()),
                "Invalid redirect_uri",
            ),
            (response_type == "code", "Invalid response_type"),
            (scope == "snsapi_base", "No permission for this scope"),
            (
                state.len() <= 128 && state.bytes().all(|it| it.is_ascii_alphanumeric()),
                "Invalid state",
            ),
        ];
        if let Some((_, why)) = rules.into_iter().find(|(holds, _)| !holds) {
            return Err(why);
        }
        let (code, separator) = (random_hex::<16>(), if back.contains('?') { '&' } else { '?' });
        let location = format!("{back}{separator}code={code}&state={state}");
        self.grants.truncate(CODES_MAX - 1);
        self.grants.push_front(Grant {
            appid: appid.to_owned(),
            code,
            openid: Some(openid(request, appid)),
            until_ms: now_ms + CODE_LIFE_MS,
        });
        Ok(location)
    }

    /// Exchanges a code, once. Errors have status 200 too.
    pub(super) fn access_token(&mut self, query: &str, now_ms: u64) -> Reply {
        let body = match self.redeem(&Form::parse(query.as_bytes()).unwrap_or_default(), now_ms) {
            Ok(openid) => json!({
                "access_token": random_hex::<48>(), "expires_in": 7_200,
                "refresh_token": random_hex::<48>(), "openid": openid, "scope": "snsapi_base",
            }),
            Err((errcode, errmsg)) => json!({"errcode": errcode, "errmsg": errmsg}),
        };
        Reply::new(200, "text/plain", body.to_string())
    }

    fn check_secret(&self, appid: &str, secret: &str) -> Result<(), (u32, &'static str)> {
        match self.secrets.get(appid).ok_or((40013, "invalid appid"))? {
            (_, Some(Fault::UnlistedIp)) => Err((40164, "invalid ip, not in whitelist")),
            (_, Some(Fault::Frozen)) => Err((40243, "appsecret is frozen")),
            (own, None) if own == secret => Ok(()),
            // WeChat documents this code for the secret of another service account.
            _ if self.secrets.values().any(|it| it.0 == secret) => {
                Err((40001, "invalid credential"))
            }
            _ => Err((40125, "invalid appsecret")),
        }
    }

    fn redeem(&mut self, form: &Form, now_ms: u64) -> Result<String, (u32, &'static str)> {
        let appid = form.get("appid").unwrap_or_default();
        self.check_secret(appid, form.get("secret").unwrap_or_default())?;
        if form.get("grant_type") != Some("authorization_code") {
            return Err((40002, "invalid grant_type"));
        }
        let code = form.get("code").unwrap_or_default();
        let mut grants = self.grants.iter_mut();
        let grant = grants.find(|it| it.code == code && it.appid == appid && now_ms < it.until_ms);
        grant.ok_or((40029, "invalid code"))?.openid.take().ok_or((40163, "code been used"))
    }
}
