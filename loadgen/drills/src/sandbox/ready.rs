//! `--ready-file`: addresses and credentials for tests. It exists only while the sandbox is up.

use super::shops::APPLICATION;
use super::{Sandbox, WALLETS};
use loadgen_cluster::Deployment;
use loadgen_common::config::{self, SiteEntry};
use loadgen_common::interrupt::in_own_group;
use loadgen_common::{Failure, exit};
use serde_json::{Map, Value, json};
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A script that waits for EOF, then removes file `$0` unless another sandbox has replaced it.
const REMOVER: &str = r#"read -r _; grep -qF -- "$1" "$0" && rm -f -- "$0""#;

pub(super) struct ReadyFile {
    path: PathBuf,
    /// A separate process, so that the file also disappears after SIGKILL.
    remover: Child,
}

impl ReadyFile {
    /// Removes the file of an earlier run.
    pub(super) fn claim(path: &Path) -> Result<Self, Failure> {
        exit::check_writable(path)?;
        let cleared = match fs::symlink_metadata(path) {
            Ok(found) if found.is_file() => fs::remove_file(path),
            Ok(_) => Err(io::Error::other("it is not a regular file")),
            Err(error) => Err(error),
        };
        if let Some(error) = cleared.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            return Err(cannot_write(path, &error));
        }
        let mut command = Command::new("sh");
        command.args(["-c", REMOVER]).arg(path).arg(format!("\"pid\": {},", std::process::id()));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let remover =
            in_own_group(&mut command).spawn().map_err(|error| cannot_write(path, &error))?;
        Ok(Self { path: path.to_owned(), remover })
    }

    /// Writes the file atomically, readable only by its owner.
    pub(super) fn publish(&self, content: &Value) -> Result<(), Failure> {
        let mut draft = self.path.clone().into_os_string();
        draft.push(format!(".{}", std::process::id()));
        let file = fs::File::options().write(true).create_new(true).mode(0o600).open(&draft);
        file.and_then(|mut file| file.write_all(format!("{content:#}\n").as_bytes()))
            .and_then(|()| fs::rename(&draft, &self.path))
            .map_err(|error| {
                drop(fs::remove_file(&draft));
                cannot_write(&self.path, &error)
            })
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        // `wait` closes the remover's input first.
        drop(self.remover.wait());
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::environment(format_args!("cannot write {}: {error}", path.display()))
}

impl Sandbox {
    /// The file's content, which docs/integrate/testing.md describes.
    pub(super) fn describe(&self) -> Result<Value, Failure> {
        let deployment = &self.stage.deployment;
        let gateway = &deployment.gateway;
        let site = |site: &SiteEntry| {
            json!({
                "id": site.id, "address": site.address, "server_name": site.server_name,
                "admin_url": format!("http://{}", site.admin),
                "config": absolute(&deployment.site_file(site.id)),
            })
        };
        let wallets = WALLETS.iter().map(|wallet| wallet.kind).map(|kind| {
            let url = format!("https://{}", deployment.addresses(kind)[0]);
            (kind.name.to_owned(), json!({"url": url, "ca": absolute(&deployment.file(kind.ca))}))
        });
        let apps = self.checkout.apps.iter().map(|(name, url)| ((*name).to_owned(), json!(url)));
        Ok(json!({
            "pid": std::process::id(),
            "dir": absolute(&deployment.file(".")),
            "http": {
                "url": format!("http://{}", deployment.api_address()),
                "token": self.shops.token,
                "config": absolute(&deployment.file("http.toml")),
                "pid": self.api_server.id(),
            },
            "merchant": merchant(deployment)?,
            "webhook_secret": self.saved.secrets.get(APPLICATION),
            "quic": {
                "ca": absolute(&gateway.ca), "cert": absolute(&gateway.cert),
                "key": absolute(&gateway.key), "shards": gateway.shards,
            },
            "sites": gateway.sites.iter().map(site).collect::<Vec<_>>(),
            "checkout_url": deployment.checkout_url(0),
            "phone": Map::from_iter(apps),
            "wallets": Map::from_iter(wallets),
        }))
    }
}

/// The application's merchant, with its signing key.
fn merchant(deployment: &Deployment) -> Result<Value, Failure> {
    let file: Value = config::read(&deployment.gateway.merchants)?;
    let entry =
        file["merchants"].as_array().into_iter().flatten().find(|it| it["id"] == APPLICATION);
    let missing = || Failure::environment(format_args!("{APPLICATION} has no signing key"));
    let key = entry.and_then(|entry| entry["keys"].get(0)).ok_or_else(missing)?;
    Ok(json!({
        "id": APPLICATION, "key_id": key["key_id"], "key_kind": key["kind"], "secret": key["secret"],
    }))
}

fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_file_exists_only_while_its_own_sandbox_is_ready() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("it's ready.json");
        for (pid, is_kept) in [(std::process::id(), false), (0, true)] {
            fs::write(&path, "stale").unwrap();
            let file = ReadyFile::claim(&path).unwrap();
            assert!(!path.exists());
            file.publish(&json!({"pid": pid, "sites": []})).unwrap();
            assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
            drop(file);
            assert_eq!(fs::read_dir(&dir).unwrap().count(), usize::from(is_kept));
        }
    }

    #[test]
    fn only_a_regular_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("elsewhere", &link).unwrap();
        for path in [dir.path().to_owned(), dir.path().join("missing/file"), link] {
            assert!(ReadyFile::claim(&path).is_err(), "{}", path.display());
        }
    }
}
