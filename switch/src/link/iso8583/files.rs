//! Reads a card channel's profile and certificates. `payswitch check` and a starting site share
//! this code. A profile's mistakes fail the check, but are only logged at startup.

use crate::channel::iso8583::{Acquirer, Profile};
use crate::channel::{AccountCertificate, FileError, Files};
use crate::clock;
use crate::config::ChannelSection;
use crate::config::cards::CardSection;
use crate::link::https::accounts::Disk;
use crate::tls;
use rustls::ClientConfig;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The TLS settings for the acquirer's host and for the vault.
pub struct CardTls {
    pub(super) host: Arc<ClientConfig>,
    pub(super) vault: Arc<ClientConfig>,
    pub(super) certificates: Vec<AccountCertificate>,
}

impl CardTls {
    pub(super) fn read(channel: &ChannelSection, cards: &CardSection) -> Result<Self, FileError> {
        let mut certificates = Vec::new();
        let mut client = |of: &str, [ca, cert, key]: [&PathBuf; 3]| {
            let (config, expiry_s) =
                tls::mutual_client(non_empty(ca), non_empty(cert).zip(non_empty(key))).map_err(
                    |error| FileError { message: error.to_string(), denied: None, code: None },
                )?;
            let (account, path) = (format!("client of the {of}"), cert.clone());
            certificates.extend(expiry_s.map(|expiry_s| AccountCertificate {
                account,
                path,
                expiry_s,
            }));
            Ok::<_, FileError>(config)
        };
        let host = client("host", [&channel.ca, &channel.cert, &channel.key])?;
        let vault = client("vault", [&cards.vault.ca, &cards.vault.cert, &cards.vault.key])?;
        Ok(Self { host, vault, certificates })
    }

    /// Rejects an expired certificate, unless it is among those `in_use`. A starting site accepts
    /// one, because the other channels must keep working.
    pub(super) fn check_expiry(self, in_use: &[AccountCertificate]) -> Result<Self, FileError> {
        let now_s = (clock::now().wall_us / 1_000_000) as i64;
        match self.certificates.iter().find(|it| it.expiry_s < now_s && !in_use.contains(it)) {
            Some(it) => {
                Err(FileError::new(&it.path, format!("expired on {}", tls::date(it.expiry_s))))
            }
            None => Ok(self),
        }
    }
}

/// Validates a card channel's files, and returns its certificates.
///
/// # Errors
/// The first problem that was found.
pub fn check(
    channel: &ChannelSection,
    cards: &CardSection,
) -> Result<Vec<AccountCertificate>, FileError> {
    let acquirer = acquirer(channel, cards)?;
    let mut mistakes: Vec<_> = acquirer.mistakes.iter().map(ToString::to_string).collect();
    let max = acquirer.terminal_max();
    mistakes.extend(cards.terminals.iter().filter_map(|it| check_terminal(it, max).err()));
    if !mistakes.is_empty() {
        return Err(FileError::new(&channel.keys, mistakes.join("; ")));
    }
    Ok(CardTls::read(channel, cards)?.check_expiry(&[])?.certificates)
}

pub(super) fn acquirer(
    channel: &ChannelSection,
    cards: &CardSection,
) -> Result<Acquirer, FileError> {
    let bytes = Disk.read(&channel.keys, false)?;
    Profile::parse((*bytes).as_ref())
        .and_then(|profile| match channel.authorise_max_h > 0 && !profile.authorises() {
            true => Err("authorise_max_h needs [authorisation], [capture] and [void]".to_owned()),
            false => Ok(profile),
        })
        .and_then(|profile| Acquirer::new(profile, cards.currencies.clone(), cards.refunds))
        .map_err(|fault| FileError::new(&channel.keys, fault))
}

/// Checks the length of the terminal name in an account or an entry of `terminals`.
pub(super) fn check_terminal(account: &str, max: usize) -> Result<(), String> {
    match account.trim_end_matches('*').split('/').nth(1) {
        Some(name) if name.len() > max => {
            Err(format!("terminal {name} exceeds the {max} characters of the profile's field 41"))
        }
        _ => Ok(()),
    }
}

fn non_empty(path: &Path) -> Option<&Path> {
    Some(path).filter(|path| !path.as_os_str().is_empty())
}
