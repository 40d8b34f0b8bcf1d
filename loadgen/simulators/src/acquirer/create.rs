//! `loadgen channel --config FILE --init iso8583`: writes the files for a simulated acquirer.
//!
//! They include the files that payswitch needs: card profiles, and a certificate for each site.

use super::drill_config;
use crate::web::keys::create::{KeySet, failed};
use loadgen_common::Failure;
use loadgen_common::config::ALL_SITES_MAX;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// The path of the CA certificate for the host, the vault and the sites.
pub(super) const CA: &str = "channels/acquirer-ca.pem";
/// The switch's profile for each dialect.
pub const PROFILES: [(&str, &str); 3] = [
    ("ascii", include_str!("../../../../switch/cards/ascii.toml")),
    ("bcd", include_str!("../../../../switch/cards/bcd.toml")),
    ("ebcdic", include_str!("../../../../switch/cards/ebcdic.toml")),
];

/// The tables that a channel with `authorise_max_h` needs.
const AUTHORISE: &str = include_str!("../../../../switch/cards/authorise.toml");
/// The meaning of this host's response codes. It is appended to a profile's last table.
const CODES: &str = r#"
# For the simulated host. Remove the second line to test with --host-refund-declined.
reversed = ["79"]
duplicate_refund_booked = true
"#;

/// The host's configuration file. [`host_file`] explains its keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct HostFile {
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    pub(super) name: String,
    pub(super) listen: SocketAddr,
    pub(super) vault: SocketAddr,
    pub(super) tls: Option<TlsFiles>,
    pub(super) ledger_dir: PathBuf,
    pub(super) terminals: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsFiles {
    pub(super) cert: PathBuf,
    pub(super) key: PathBuf,
    pub(super) ca: PathBuf,
}

/// Writes all files, and returns instructions for the next steps.
pub(super) fn create(config: &Path, listen: SocketAddr) -> Result<String, Failure> {
    let port = listen.port().checked_add(1).filter(|port| *port > 1);
    let port = port.ok_or_else(|| Failure::usage("--listen: the vault needs the next port"))?;
    let vault = SocketAddr::new(listen.ip(), port);
    let ca = config.with_file_name(CA);
    if ca.exists() {
        return Err(Failure::environment(format_args!(
            "{} exists, and each simulated acquirer needs its own directory: use \
             --config NEW_DIR/cards.toml (docs/providers/routing.md#account-sets)",
            ca.display()
        )));
    }
    let set = KeySet::begin(config, &host_file(listen, vault), "Simulated acquirer CA")?;
    set.write(CA, &set.issuer.pem())?;
    set.https(listen).map_err(failed)?.write(&set, "acquirer/host.pem", "acquirer/host.key")?;
    // Sites tell acquirers apart by their institution IDs.
    let institution = format!("acquirer = \"123{:05}\"", listen.port());
    for (dialect, profile) in PROFILES {
        let profile = profile.replace("acquirer = \"12345678\"", &institution);
        let profile = profile.replace("unmatched_reversals = true", "unmatched_reversals = false");
        set.write(&format!("channels/acquirer-{dialect}.toml"), &format!("{profile}{CODES}"))?;
        let name = format!("channels/acquirer-authorise-{dialect}.toml");
        set.write(&name, &format!("{profile}{CODES}\n{AUTHORISE}"))?;
    }
    for site in 1..=ALL_SITES_MAX {
        let [cert, key] = ["pem", "key"].map(|end| format!("channels/acquirer-site-{site}.{end}"));
        set.client(&format!("site-{site}")).map_err(failed)?.write(&set, &cert, &key)?;
    }
    Ok(format!(
        "written: {0} and its keys; the files for payswitch are in channels/ next to it\n\
         start:   loadgen channel --config {0}\n\
         account: MERCHANT0000001/TERM0001/5411\n\
         add this to the file of site 1:\n\
         {1}",
        config.display(),
        drill_config::entries(1, 2, [listen, vault]).trim_end()
    ))
}

fn host_file(listen: SocketAddr, vault: SocketAddr) -> String {
    format!(
        r#"# A simulated acquirer's host and vault, `loadgen channel`. Paths are relative to this file.
kind = "iso8583"
name = "cards"
listen = "{listen}"
vault = "{vault}"
# Both require a client certificate from `ca`. Omit this for plain TCP and HTTP (loopback only).
tls = {{ cert = "acquirer/host.pem", key = "acquirer/host.key", ca = "{CA}" }}
# The ledger of purchases and refunds, kept across restarts. `loadgen audit` reads it.
ledger_dir = "data/channel"
# Merchant ID (field 42) and terminal ID (field 41).
terminals = ["MERCHANT0000001/TERM0001", "SHOP2/T2"]
"#
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_acquirer_is_separate_from_the_first() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let init =
            |name: &str, port: u16| create(&path(name), SocketAddr::from(([127, 0, 0, 1], port)));
        init("a.toml", 7491).unwrap();
        assert!(init("b.toml", 7493).unwrap_err().message.contains("its own directory"));
        assert!(!path("b.toml").exists());
        init("b/b.toml", 7493).unwrap();
        for (folder, id) in [(".", "12307491"), ("b", "12307493")] {
            let profile = path(folder).join("channels/acquirer-ascii.toml");
            assert!(std::fs::read_to_string(profile).unwrap().contains(id));
        }
    }
}
