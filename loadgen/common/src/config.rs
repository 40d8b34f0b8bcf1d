//! The configuration files that `payswitch init` writes for this program:
//! `gateway.toml` with its merchants, and `channel.toml`.
//!
//! Parsing is strict: an unknown key is an error. Paths are relative to their file.

use crate::exit::Failure;
use crate::key::Key;
use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use protocol::id::MchId;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Most merchants of one gateway.
const MERCHANTS_MAX: usize = 1_000_000;
/// Maximum number of a deployment's members. Its relay needs a port for each pair.
pub const SITES_MAX: u8 = 5;
/// Maximum number of sites, including a spare.
pub const ALL_SITES_MAX: u8 = SITES_MAX + 1;

/// `gateway.toml`.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayFile {
    /// The gateway's name, as in its certificate.
    pub name: String,
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// CAs of the sites' certificates, PEM.
    pub ca: PathBuf,
    /// Number of shards of the cluster.
    pub shards: u16,
    /// Merchants file.
    pub merchants: PathBuf,
    /// Where the simulated channel keeps its ledger.
    pub channel_ledger_dir: PathBuf,
    /// The cluster's sites.
    pub sites: Vec<SiteEntry>,
}

/// One site as a gateway sees it.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SiteEntry {
    /// The site ID, from 1.
    pub id: u8,
    /// The QUIC address at which the site accepts gateways.
    pub address: SocketAddr,
    /// Name in the site's certificate.
    pub server_name: String,
    /// Plain admin address (loopback): readiness and metrics.
    pub admin: SocketAddr,
}

/// Returns the `kind` of a `channel.toml`, or `None` for a native channel ([`ChannelFile`]).
pub fn channel_kind(path: &Path) -> Result<Option<String>, Failure> {
    #[derive(Deserialize)]
    struct Kind {
        kind: Option<String>,
    }
    read(path).map(|file: Kind| file.kind.filter(|kind| kind != "native"))
}

/// `channel.toml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChannelFile {
    /// Already checked by [`channel_kind`].
    #[serde(default, rename = "kind")]
    _kind: String,
    /// The channel's name.
    pub name: String,
    /// Where it listens.
    pub listen: SocketAddr,
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// CAs of the switch's certificates, PEM.
    pub ca: PathBuf,
    /// The folder of its ledger.
    pub ledger_dir: PathBuf,
}

/// The part of `site-N.toml` that the null server needs to stand in for a site.
#[derive(Deserialize)]
pub struct SiteFile {
    /// Number of shards.
    pub shards: u16,
    /// The site's listener for gateways.
    pub gateway: SiteGateway,
}

/// `[gateway]` of `site-N.toml`, as far as it matters here.
#[derive(Deserialize)]
pub struct SiteGateway {
    /// Where it listens.
    pub listen: SocketAddr,
    /// Certificate chain, PEM.
    pub cert: PathBuf,
    /// Private key, PEM.
    pub key: PathBuf,
    /// CAs of the gateways' certificates, PEM.
    pub ca: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MerchantsFile {
    merchants: Vec<MerchantEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct MerchantEntry {
    id: String,
    keys: Vec<KeyEntry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct KeyEntry {
    key_id: u32,
    kind: String,
    secret: String,
}

/// A merchant for which this gateway signs requests. It holds a secret, so it has no `Debug`. The
/// alignment limits a request to two cache misses here.
#[repr(align(128))]
pub struct Merchant {
    /// The merchant ID.
    pub id: MchId,
    /// The ID of `key`.
    pub key_id: u32,
    /// The signing key.
    pub key: Key,
}

impl GatewayFile {
    /// Reads the file and makes its paths absolute.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let mut file: Self = read(path)?;
        let paths = [
            &mut file.cert,
            &mut file.key,
            &mut file.ca,
            &mut file.merchants,
            &mut file.channel_ledger_dir,
        ];
        paths.into_iter().for_each(|target| *target = resolve_path(path, target));
        if file.sites.is_empty() {
            return Err(Failure::usage(format_args!("{}: no [[sites]]", path.display())));
        }
        if !(1..=900).contains(&file.shards) {
            return Err(Failure::usage(format_args!(
                "{}: shards must be 1 to 900",
                path.display()
            )));
        }
        Ok(file)
    }

    /// Reads the merchants file.
    pub fn load_merchants(&self) -> Result<Vec<Merchant>, Failure> {
        let file: MerchantsFile = read(&self.merchants)?;
        if !(1..=MERCHANTS_MAX).contains(&file.merchants.len()) {
            let path = self.merchants.display();
            return Err(Failure::usage(format_args!(
                "{path}: expected 1 to {MERCHANTS_MAX} merchants"
            )));
        }
        let parse = |entry: &MerchantEntry| {
            parse_merchant(entry).map_err(|reason| {
                let path = self.merchants.display();
                Failure::usage(format_args!("{path}: merchant {}: {reason}", entry.id))
            })
        };
        file.merchants.iter().map(parse).collect()
    }
}

impl ChannelFile {
    /// Reads the file and makes its paths absolute.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let mut file: Self = read(path)?;
        let paths = [&mut file.cert, &mut file.key, &mut file.ca, &mut file.ledger_dir];
        paths.into_iter().for_each(|target| *target = resolve_path(path, target));
        Ok(file)
    }
}

impl SiteFile {
    /// Reads the file and makes its paths absolute.
    pub fn load(path: &Path) -> Result<Self, Failure> {
        let mut file: Self = read(path)?;
        let gateway = &mut file.gateway;
        let paths = [&mut gateway.cert, &mut gateway.key, &mut gateway.ca];
        paths.into_iter().for_each(|target| *target = resolve_path(path, target));
        Ok(file)
    }
}

fn parse_merchant(entry: &MerchantEntry) -> Result<Merchant, &'static str> {
    let id = MchId::parse(entry.id.as_bytes()).map_err(|_| "invalid merchant ID")?;
    let key = entry.keys.first().ok_or("no key")?;
    let secret = HEX.decode(key.secret.as_bytes()).or(Err("the secret is not hex"))?;
    let signing = match key.kind.as_str() {
        "hmac-sha256" => Key::hmac(&secret),
        "ed25519" => Key::ed25519(&secret).ok_or("the seed is not 32 bytes")?,
        _ => return Err("kind must be hmac-sha256 or ed25519"),
    };
    Ok(Merchant { id, key_id: key.key_id, key: signing })
}

/// Parses a file. An error gives the line number, but not the line's text.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::usage(format_args!("cannot read {}: {error}", path.display())))?;
    // The `toml` error quotes the faulty line, which may hold a merchant's secret. So only the
    // position is reported.
    toml::from_str(&text).map_err(|error| {
        let line = error.span().map_or(0, |span| {
            text.get(..span.start).map_or(0, |before| before.matches('\n').count() + 1)
        });
        Failure::usage(format_args!("{} line {line}: {}", path.display(), error.message()))
    })
}

/// Resolves `target` relative to the folder of `file`.
pub fn resolve_path(file: &Path, target: &Path) -> PathBuf {
    file.parent().unwrap_or(Path::new(".")).join(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GATEWAY: &str = r#"
name = "gw-1"
cert = "certs/gw-1.pem"
key = "certs/gw-1.key"
ca = "certs/ca.pem"
shards = 12
merchants = "gateway-merchants.toml"
channel_ledger_dir = "data/channel"

[[sites]]
id = 1
address = "127.0.0.1:7400"
server_name = "site-1.site.payswitch"
admin = "127.0.0.1:7402"
"#;

    fn written(name: &str, text: &str) -> (tempfile::TempDir, PathBuf) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        (dir, path)
    }

    #[test]
    fn paths_are_relative_to_the_file() {
        let (dir, path) = written("gateway.toml", GATEWAY);
        let file = GatewayFile::load(&path).unwrap();
        assert_eq!(file.cert, dir.path().join("certs/gw-1.pem"));
        assert_eq!(file.channel_ledger_dir, dir.path().join("data/channel"));
        assert_eq!(file.sites[0].admin.port(), 7402);
    }

    #[test]
    fn unknown_keys_are_rejected() {
        let (_dir, path) = written("gateway.toml", &format!("colour = 1\n{GATEWAY}"));
        let failure = GatewayFile::load(&path).err().unwrap();
        assert!(failure.message.contains("colour"), "{}", failure.message);
    }

    #[test]
    fn merchants_are_parsed_and_errors_never_show_a_secret() {
        let (dir, path) = written("gateway.toml", GATEWAY);
        let merchants = dir.path().join("gateway-merchants.toml");
        let entry = |secret: &str| {
            format!(
                "[[merchants]]\nid = \"M1\"\nkeys = [{{ key_id = 7, kind = \"hmac-sha256\", \
                 secret = {secret} }}]\n"
            )
        };
        std::fs::write(&merchants, entry("\"00ff\"")).unwrap();
        let file = GatewayFile::load(&path).unwrap();
        let loaded = file.load_merchants().ok().unwrap();
        assert_eq!((loaded[0].id.as_str(), loaded[0].key_id), ("M1", 7));
        for bad in ["\"5ecre7\u{e9}\"", "55555"] {
            std::fs::write(&merchants, entry(bad)).unwrap();
            let failure = file.load_merchants().err().unwrap();
            assert!(!failure.message.contains("ecre7"), "{}", failure.message);
        }
    }
}
