//! Backs a deployment up, and builds a new one from the backup as an operator would.

use super::{Deployment, Folder, Patience, Process};
use crate::under;
use loadgen_common::{Exit, Failure};
use loadgen_simulators::web::keys::random_hex;
use loadgen_simulators::web::time;
use std::io::{Error, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// These paths are all below `data`, which a restore does not copy with the configuration.
const BACKUP: &str = "data/backup";
const RESTORED: &str = "data/restored";
const SHIPPED: &str = "data/shipped";
const SHIP: &str = "data/ship";
const S3: &str = "data/s3";
const RCLONE_CONFIG: &str = "data/rclone.conf";
const PACKAGED_SHIP: &str = include_str!("../../../packaging/payswitch-ship");
/// The shipping program when there is no S3 server. It runs in [`BACKUP`].
const SHIP_SCRIPT: &str = r#"#!/bin/sh
set -e
while read -r path; do
  mkdir -p "../shipped/${path%/*}"
  cp "$path" "../upload-$$"
  mv "../upload-$$" "../shipped/$path"
done
"#;
const BACKUP_MAX: Duration = Duration::from_secs(120);
/// Attempts per command. Commands fail until the sites have connected, and while shards move.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(500);

impl Deployment {
    /// Installs the program that ships backups, and returns the S3 server that receives them.
    /// Without one, they go to a directory.
    pub async fn prepare_shipping(&self) -> Result<Option<Process>, Failure> {
        let server = self.start_s3().await?;
        if server.is_none() {
            println!(
                "   `rclone serve s3` is missing, so backups go to a directory, and are not pruned"
            );
        }
        self.write(SHIP, if server.is_some() { PACKAGED_SHIP } else { SHIP_SCRIPT })?;
        let executable = std::fs::Permissions::from_mode(0o700);
        std::fs::set_permissions(self.file(SHIP), executable).map_err(Failure::environment)?;
        Ok(server)
    }

    /// Serves a bucket, and defines the encrypted remote `offsite` in it.
    async fn start_s3(&self) -> Result<Option<Process>, Failure> {
        let rclone = |args: &[&str]| {
            let mut command = Command::new("rclone");
            command.args(["--config", ""]).args(args);
            command
        };
        let printed = |args: &[&str]| {
            let stdout = rclone(args).output().map(|it| it.stdout).unwrap_or_default();
            String::from_utf8_lossy(&stdout).trim().to_owned()
        };
        if !printed(&["serve", "--help"]).lines().any(|it| it.trim_start().starts_with("s3 ")) {
            return Ok(None);
        }
        std::fs::create_dir_all(self.file(S3).join("backups")).map_err(Failure::environment)?;
        let secret = random_hex::<16>();
        let key = format!("drill,{secret}");
        let mut command = rclone(&["serve", "s3", "--addr", "127.0.0.1:0", "--auth-key", &key]);
        command.arg(self.file(S3));
        let server = self.start_helper("rclone serve s3", command, "s3.out")?;
        let address = |server: &Process| {
            Some(server.printed().split_once("[http://")?.1.split_once('/')?.0.to_owned())
        };
        self.wait_until(&server, "start", async || address(&server).is_some()).await?;
        let (address, password) =
            (address(&server).unwrap_or_default(), printed(&["obscure", &secret]));
        let config = format!(
            "[store]\ntype = s3\nprovider = Rclone\nendpoint = http://{address}\n\
             access_key_id = drill\nsecret_access_key = {secret}\n\n\
             [offsite]\ntype = crypt\nremote = store:backups\npassword = {password}\n"
        );
        self.write(RCLONE_CONFIG, &config)?;
        Ok(Some(server))
    }

    fn has_s3(&self) -> bool {
        self.file(RCLONE_CONFIG).exists()
    }

    fn add_remote(&self, command: &mut Command) -> Result<(), Failure> {
        let absolute = |name| std::path::absolute(self.file(name)).map_err(Failure::environment);
        command.arg("--ship").arg(absolute(SHIP)?).env("RCLONE_CONFIG", absolute(RCLONE_CONFIG)?);
        Ok(())
    }

    /// Deletes all but the last three backups at the S3 server. Fails if none is deleted.
    pub async fn prune(&self) -> Result<(), Failure> {
        if !self.has_s3() {
            return Ok(());
        }
        let mut command = Command::new(&self.payswitch);
        command.args(["backup", "prune", "--keep-days", "0", "--scratch"]).arg(self.file("data"));
        self.add_remote(&mut command)?;
        let process = self.start_helper("payswitch backup prune", command, "prune.out")?;
        let (code, printed) = (process.wait_exit(BACKUP_MAX).await?, self.read("prune.out")?);
        if code != Some(0) || !printed.contains("deleted ") || printed.contains("deleted 0 backups")
        {
            let why = format!("the remote was not pruned: {}", printed.trim());
            return Err(Failure::new(Exit::Missed, why));
        }
        println!("   the S3 remote is pruned: {}", printed.trim());
        Ok(())
    }

    fn backup_command(&self) -> Result<Command, Failure> {
        let mut command = Command::new(&self.payswitch);
        command.arg("backup").arg(self.file(BACKUP)).arg("--config").arg(self.site_file(1));
        self.add_remote(&mut command)?;
        Ok(command)
    }

    /// Starts the continuous backup, and waits for its first shipment.
    pub async fn follow(&self) -> Result<Process, Failure> {
        let mut command = self.backup_command()?;
        command.arg("--follow");
        let process = self.start_helper("payswitch backup --follow", command, "follow.out")?;
        let ships = async || process.printed().contains("following");
        self.wait_until(&process, "ship a first backup", ships).await?;
        Ok(process)
    }

    /// Runs `payswitch backup` beside site 1. Its exit code 3, as during an election, is
    /// [`Exit::Environment`] here too.
    pub async fn back_up(&self) -> Result<(), Failure> {
        let process =
            self.start_helper("payswitch backup", self.backup_command()?, "backup.out")?;
        let exit = match process.wait_exit(BACKUP_MAX).await? {
            Some(0) => return Ok(()),
            Some(3) => Exit::Environment,
            _ => Exit::Missed,
        };
        let printed = std::fs::read_to_string(self.file("backup.out")).unwrap_or_default();
        Err(Failure::new(exit, format_args!("the backup failed: {}", printed.trim())))
    }

    /// Deletes the data of all sites, which must be down, and restores the shipped backup. Returns
    /// a deployment with the same ports and providers, and the backup's end in Unix milliseconds.
    pub fn wipe_and_restore(&self) -> Result<(Self, u64), Failure> {
        let config = loadgen_common::config::read::<toml::Table>(&self.site_file(1))?;
        let cluster = config.get("cluster").and_then(toml::Value::as_str).unwrap_or_default();
        let dir = self.file(RESTORED);
        let mut command = Command::new(&self.payswitch);
        command.arg("restore").arg(self.file(SHIPPED));
        if self.has_s3() {
            self.add_remote(command.arg("--fetch"))?;
        }
        command.arg("--like").arg(self.site_file(1)).arg("--dir").arg(&dir);
        let command = under::wrapped(&command)?;
        let printed = self
            .sites()
            .try_for_each(|site| std::fs::remove_dir_all(self.data(site)))
            .and_then(|()| std::fs::remove_dir_all(self.file(BACKUP)))
            .and_then(|()| confirm(command, &format!("lose acknowledged payments of {cluster}")))
            .and_then(|printed| {
                std::fs::copy(dir.join("site.toml"), dir.join("site-1.toml")).map(|_| printed)
            })
            .map_err(|error| Failure::environment(format_args!("the restore failed: {error}")))?;
        let end_ms =
            printed.split_once(" ends at ").and_then(|it| time::parse(it.1.split('.').next()?));
        let end_ms =
            end_ms.ok_or_else(|| Failure::environment("the restore printed no end time"))?;
        let new = Self {
            cores: self.cores,
            folder: Folder::new(Some(dir))?,
            payswitch: self.payswitch.clone(),
            earlier: None,
            base: self.base,
            founders: self.founders,
            gateway: self.gateway.clone(),
            shim: OnceLock::new(),
            shares_clock: AtomicBool::new(false),
            nice: 0.into(),
            leading: self.founders.into(),
            patience: Patience::default(),
        };
        Ok((new, end_ms))
    }

    /// Starts a restored deployment: site 1 alone, then the others as new members. The restore's
    /// hold is not lifted.
    pub async fn start_restored(&self) -> Result<Vec<Process>, Failure> {
        let mut processes = vec![self.start(1)?];
        self.wait_responsive(1, true).await?;
        for site in self.sites().skip(1) {
            processes.push(self.start(site)?);
            self.retry_admin(&["member", "add", &site.to_string()]).await?;
        }
        for (site, process) in self.sites().zip(&processes) {
            self.wait_channels_up(site, process).await?;
        }
        Ok(processes)
    }

    /// Retries an operator's command at site 1.
    pub async fn retry_admin(&self, args: &[&str]) -> Result<(), Failure> {
        for _ in 1..TRIES {
            if self.run_admin(1, args).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.run_admin(1, args).await
    }
}

/// Runs a command that asks for a typed phrase, and returns its output.
fn confirm(mut command: Command, phrase: &str) -> std::io::Result<String> {
    let (input, mut keyboard) = std::io::pipe()?;
    writeln!(keyboard, "{phrase}")?;
    drop(keyboard);
    let output = command.stdin(input).output()?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Error::other(String::from_utf8_lossy(&output.stderr).trim().to_owned())),
    }
}
