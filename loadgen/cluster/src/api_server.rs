//! The HTTP API server of a deployment with several sites.

use super::{Deployment, Process, loopback};
use loadgen_common::{Failure, admin};
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

/// The server's offset from the base port, as `payswitch init` writes it.
pub(super) const PORT: u16 = 6;
pub(super) const FILE: &str = "http.toml";

impl Deployment {
    /// Where the HTTP API listens.
    pub fn api_address(&self) -> SocketAddr {
        loopback(self.base + PORT)
    }

    /// Adds a webhook for one merchant, or `*` for the rest. The server must not run yet.
    pub fn add_webhook(
        &self,
        name: &str,
        merchant: &str,
        url: &str,
        secret: &str,
    ) -> Result<(), Failure> {
        // A single site serves HTTP itself.
        let path = if self.all_sites().count() == 1 { self.site_file(1) } else { self.file(FILE) };
        let entry = format!(
            "\n[[webhooks]]\nname = \"{name}\"\nurl = \"{url}\"\nsecret = \"{secret}\"\n\
             merchants = [\"{merchant}\"]\n"
        );
        // The server rejects a secret that other users can read.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600))
            .and_then(|()| std::fs::File::options().append(true).open(&path))
            .and_then(|mut file| file.write_all(entry.as_bytes()))
            .map_err(|error| {
                Failure::environment(format_args!("cannot change {}: {error}", path.display()))
            })
    }

    /// Lets stored webhooks point at this machine. The HTTP API server must not run yet.
    pub fn allow_local_webhooks(&self) -> Result<(), Failure> {
        let local = "\n[http]\nwebhook_networks = ['127.0.0.1']";
        self.write(FILE, &self.read(FILE)?.replace("\n[http]", local))
    }

    /// Starts the HTTP API server, and waits until it reaches a site.
    pub async fn start_api_server(&self) -> Result<Process, Failure> {
        self.start_api_server_at(FILE, self.api_address()).await
    }

    pub(super) async fn start_api_server_at(
        &self,
        file: &str,
        address: SocketAddr,
    ) -> Result<Process, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.args(["http", "--config"]).arg(self.file(file));
        let process = self.pinned(|| {
            self.start_helper("payswitch http", command, &file.replace(".toml", ".out"))
        })?;
        self.patience.expect_running(&process);
        self.wait_until(&process, "get ready", async || admin::ready(address).await).await?;
        Ok(process)
    }
}
