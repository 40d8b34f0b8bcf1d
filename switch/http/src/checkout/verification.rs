//! The files that WeChat fetches before it accepts a domain. The checkout's own are served from
//! memory, so no request names a path on disk. The sites know those of merchants' accounts.

use super::limits::Party;
use super::public::Browser;
use super::rejection::Rejection;
use super::visit::DEADLINE;
use crate::HttpError;
use crate::throttle::network;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use protocol::code::Code;
use protocol::message::DomainToken;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const BYTES_MAX: usize = 1 << 10;

/// The files' contents, by URL path.
pub(super) struct Files(HashMap<String, Bytes>);

impl Files {
    pub(super) fn load(paths: &[PathBuf]) -> Result<Self, HttpError> {
        let mut files = HashMap::new();
        for path in paths {
            let content = read(path)
                .map_err(|source| HttpError::Verification { path: path.clone(), source })?;
            files.insert(
                format!("/{}", path.file_name().unwrap_or_default().to_string_lossy()),
                content,
            );
        }
        Ok(Self(files))
    }
}

pub(super) async fn get(browser: &Browser, path: &str) -> Result<Response, Rejection> {
    let listed = browser.public.checkout.keys().verification.0.get(path).cloned();
    let content = match listed {
        Some(content) => content,
        None => account_file(browser, path).await?,
    };
    Ok(([(CONTENT_TYPE, "text/plain")], content).into_response())
}

/// Serves an account's verification file. The file only repeats the token in its name, so serving
/// an unknown token would let anybody's service account claim the domain.
async fn account_file(browser: &Browser, path: &str) -> Result<Bytes, Rejection> {
    let name = path.strip_prefix("/MP_verify_").and_then(|it| it.strip_suffix(".txt"));
    let text = name.unwrap_or_default().as_bytes();
    let token = DomainToken::parse(text).ok_or(Rejection::NotFound)?;
    let limits = &browser.public.checkout.limits;
    limits.lookups_per_address.take(network(browser.address))?;
    limits.queries.take(Party::Unverified, 1)?;
    let client = browser.public.server.client.acquire().await?;
    match client.find_domain_token(&token, DEADLINE).await.map(|reply| reply.code) {
        Ok(Code::Ok) => Ok(Bytes::copy_from_slice(text)),
        Ok(Code::OrderNotFound) => Err(Rejection::NotFound),
        _ => Err(Rejection::Unavailable),
    }
}

fn read(path: &Path) -> io::Result<Bytes> {
    let mut content = Vec::new();
    match File::open(path)?.take(BYTES_MAX as u64 + 1).read_to_end(&mut content)? {
        1..=BYTES_MAX => Ok(content.into()),
        _ => Err(io::Error::other(format!("expected 1 to {BYTES_MAX} bytes"))),
    }
}
