//! Commands that run in a deployment, and the clock that they see.

use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::Ordering;

use serde_json::Value;

use crate::{Deployment, binaries, done, gateway, text};

impl Deployment {
    /// Puts the sites and every program that starts from now on under [`Self::set_time`].
    pub fn share_clock(&self) {
        self.clock.get_or_init(|| self.with_faults());
    }

    /// Sets the shared clock, rounding up to a second. A running site would follow slowly.
    pub fn set_time(&self, time_ms: u64) {
        let ahead_s =
            (time_ms.cast_signed() - gateway::now_ms().cast_signed() + 999).div_euclid(1_000);
        assert!(self.clock.get().is_some(), "the clock is not shared");
        for site in 1..=self.sites {
            self.inner.fault_plan(site).and_then(|it| it.step_clock(ahead_s)).unwrap();
        }
        self.ahead_ms.store(ahead_s * 1_000, Ordering::Relaxed);
    }

    /// How far the shared clock is ahead of the true one.
    pub fn ahead_ms(&self) -> i64 {
        self.ahead_ms.load(Ordering::Relaxed)
    }

    pub fn now_ms(&self) -> u64 {
        gateway::now_ms().saturating_add_signed(self.ahead_ms())
    }

    /// `payswitch` or `loadgen`, on the shared clock if there is one.
    pub fn program(&self, program: &str) -> Command {
        let mut command = Command::new(binaries().join(program));
        if self.clock.get().is_some() {
            let site = self.site_command(1);
            command.envs(site.get_envs().filter_map(|(name, value)| Some((name, value?))));
        }
        command
    }

    /// A command line for site 1, whose paths are relative to the deployment.
    pub fn command(&self, program: &str, line: &str) -> Command {
        let mut command = self.program(program);
        command.args(line.split_whitespace()).current_dir(self.file(""));
        command.env("PAYSWITCH_CONFIG", "site-1.toml");
        command
    }

    /// Runs a `payswitch` command line, as [`Self::command`] builds it.
    pub fn run(&self, line: &str) -> Output {
        if line.starts_with("admin status") {
            drop(self.status());
        }
        run(&mut self.command("payswitch", line), "")
    }

    /// Like [`Self::run`], and types the confirmation that payments may be lost.
    pub fn run_confirmed(&self, line: &str) -> Output {
        let phrase = format!("lose acknowledged payments of {}\n", self.site(1).text("cluster"));
        run(&mut self.command("payswitch", line), &phrase)
    }

    /// Runs a `payswitch` command line on a terminal.
    pub fn run_on_terminal(&self, line: &str, typed: &str) -> Output {
        let inner = self.command("payswitch", "");
        let line = format!("'{}' {line}", inner.get_program().display());
        let mut script = Command::new("script");
        script.envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        script.env("TERM", "xterm");
        run(script.args(["-qec", &line, "/dev/null"]).current_dir(self.file("")), typed)
    }

    /// Replaces the data of site 1, which must not run, by a new cluster from `backups/`.
    pub fn restore_in_place(&self) {
        std::fs::remove_dir_all(self.file("data/site-1")).expect("its data");
        let restore = "restore backups --like site-1.toml --dir new --data-dir data/site-1";
        done(&self.run_confirmed(restore));
        self.set("cluster", self.settings("new/site.toml").get("cluster"));
    }

    pub fn payswitch(&self, args: &[&str]) -> Output {
        self.payswitch_typed(args, "")
    }

    pub fn payswitch_typed(&self, args: &[&str], typed: &str) -> Output {
        run(self.program("payswitch").args(args), typed)
    }

    pub fn loadgen(&self, args: &[&str]) -> Output {
        run(self.program("loadgen").args(args), "")
    }

    pub fn configured(&self, site: u8, command: &str, args: &[&str]) -> Output {
        if args.contains(&"status") {
            // Awaits the next sample.
            drop(self.site_status(site));
        }
        run(
            self.program("payswitch")
                .args([command, "--config"])
                .arg(self.site_file(site))
                .args(args),
            "",
        )
    }

    /// Runs `payswitch admin` at site 1.
    pub fn admin(&self, args: &[&str]) -> Output {
        self.configured(1, "admin", args)
    }

    /// Like [`Self::admin`], with the arguments split at each space.
    pub fn admin_line(&self, line: &str) -> Output {
        self.admin(&Vec::from_iter(line.split(' ')))
    }

    /// Runs a line of `payswitch` at a site, with the certificate of this name.
    pub fn run_as(&self, site: u8, who: &str, line: &str) -> Output {
        let [cert, key] = ["pem", "key"].map(|it| self.path(&format!("certs/{who}.{it}")));
        let args = Vec::from_iter(line.split(' ').chain(["--cert", &cert, "--key", &key]));
        self.configured(site, args[0], &args[1..])
    }

    pub fn admin_as(&self, who: &str, line: &str) -> Output {
        self.run_as(1, who, &format!("admin {line}"))
    }

    /// The URL that logs somebody in to the console.
    pub fn login_link(&self, who: &str) -> String {
        json_of(&self.admin_as(who, "--json console"))["url"].as_str().expect("a URL").to_owned()
    }

    pub fn check(&self, site: u8) -> Output {
        self.configured(site, "check", &[])
    }

    pub fn verify_log(&self, site: u8) -> Output {
        run(self.program("payswitch").args(["log", "verify"]).arg(self.inner.log_dir(site)), "")
    }

    /// The records of site 1's log.
    #[track_caller]
    pub fn dump(&self) -> String {
        done(&run(self.program("payswitch").args(["log", "dump"]).arg(self.log_dir()), ""))
    }

    /// Audits the logs against the providers' ledgers. No load generator has logged
    /// acknowledgements, so the exit code says "no data".
    #[track_caller]
    pub fn assert_audit(&self, sums: &str) {
        std::fs::create_dir(self.file("acks")).expect("a new directory");
        let audit = text(&self.loadgen(&["audit", &self.path("")]));
        assert!(audit.contains(": clean\n") && audit.contains(sums), "{audit}");
    }

    /// Asserts that no secret is in the log, `check`, the metrics, the status or `more`.
    #[track_caller]
    pub fn assert_hides(&self, secrets: &[&str], more: &[String]) {
        let status = self.status().expect("a status").to_string();
        let own = [self.dump(), done(&self.check(1)), self.metrics(1), status];
        for secret in secrets {
            let found = own.iter().chain(more).position(|output| output.contains(secret));
            assert_eq!(found, None, "{secret}");
        }
    }
}

/// The standard output of a process, which must have succeeded.
#[track_caller]
pub fn json_of(output: &Output) -> Value {
    done(output);
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn run(command: &mut Command, typed: &str) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    // The command may exit before it has read anything.
    drop(child.stdin.take().expect("a pipe").write_all(typed.as_bytes()));
    child.wait_with_output().expect("it ends")
}
