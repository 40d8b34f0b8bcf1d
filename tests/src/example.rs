//! The example provider of docs/providers/own-service.md as a process, also with changes to its
//! text.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::{Ports, Process, http};

pub const TOKEN: &str = "n0UqKx7Zb3fGm1Yt9sWcEa5D";

pub struct Example {
    folder: tempfile::TempDir,
    process: Option<Process>,
    ports: Ports,
}

impl Example {
    /// Starts the example on a free port, with each `(from, to)` replaced in its source.
    pub fn start(changes: &[(&str, &str)]) -> Self {
        let source =
            Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples/own_service/service.py");
        let mut source = std::fs::read_to_string(source).unwrap();
        for (from, to) in changes {
            assert_eq!(source.matches(from).count(), 1, "{from}");
            source = source.replace(from, to);
        }
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("service.py"), source).unwrap();
        std::fs::write(folder.path().join("token"), format!("{TOKEN}\n")).unwrap();
        let mut example = Self { folder, process: None, ports: Ports::reserve() };
        example.restart();
        example
    }

    /// Kills it if it runs, and starts it with the same database.
    pub fn restart(&mut self) {
        self.kill();
        let output = self.folder.path().join("out");
        drop(std::fs::remove_file(&output));
        let mut command = Command::new("python3");
        command.args(["service.py", &self.ports.base.to_string(), "token", "book.db"]);
        command.current_dir(&self.folder).env("no_proxy", "127.0.0.1");
        let mut process = Process::start("the example provider", command, &output);
        process.wait_ready(|process| process.printed().contains("listening"));
        self.process = Some(process);
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.ports.base)
    }

    pub fn token_file(&self) -> PathBuf {
        self.folder.path().join("token")
    }

    /// What it has printed since its start: a line for each request.
    pub fn printed(&self) -> String {
        self.process.as_ref().map(Process::printed).unwrap_or_default()
    }

    /// Makes a call with the account's token.
    pub fn call(&self, method: &str, path: &str, body: &str) -> Value {
        let (address, bearer) =
            (format!("127.0.0.1:{}", self.ports.base), format!("Bearer {TOKEN}"));
        http::send(&address, method, path, &[("Authorization", &bearer)], body).unwrap().json()
    }

    /// Acts on an offer as its payer, and returns the status that the payer sees.
    pub fn pay(&self, offer: &Value) -> Value {
        let path = offer["data"].as_str().and_then(|link| link.strip_prefix(&self.url()));
        let path = path.unwrap_or_else(|| panic!("no offer of this service: {offer}"));
        let address = format!("127.0.0.1:{}", self.ports.base);
        http::send(&address, "POST", path, &[], "").unwrap().json()["status"].take()
    }
}
