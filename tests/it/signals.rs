//! Signals from the moment a site starts, as an ordinary process and as PID 1 of a container.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use tests::{Deployment, Process, http, wait_until};

const WITHIN: Duration = Duration::from_secs(60);

/// A FIFO in place of the configuration, on which a starting site blocks.
fn config_fifo(deployment: &Deployment) -> PathBuf {
    let path = deployment.file("awaited.toml");
    if !path.exists() {
        assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    }
    path
}

/// Starts a site that blocks on reading its configuration. Also returns the FIFO's write end.
fn starting(deployment: &Deployment, command: Command) -> (Process, File) {
    starting_as("serve", deployment, command)
}

fn starting_as(what: &str, deployment: &Deployment, mut command: Command) -> (Process, File) {
    let path = config_fifo(deployment);
    command.args([what, "--config"]).arg(&path);
    let output = File::create(deployment.file("switch.out")).unwrap();
    let errors = output.try_clone().unwrap();
    let switch = Process::spawn_to("payswitch serve", command, output.into(), errors.into());
    // Opens once the site reads.
    (switch, File::options().write(true).open(path).unwrap())
}

fn payswitch() -> Command {
    Command::new(tests::binaries().join("payswitch"))
}

#[test]
fn a_sighup_during_startup_is_handled_once_the_site_serves() {
    let deployment = Deployment::init(20);
    let _channel = deployment.channel(&[]);
    let (switch, mut config) = starting(&deployment, payswitch());
    (0..3).for_each(|_| switch.signal("HUP"));
    config.write_all(&std::fs::read(deployment.site_file(1)).unwrap()).unwrap();
    drop(config);
    let switch = deployment.ready(switch);
    wait_until("it has read its certificates again", || {
        deployment.labelled_metric("tls_reloads_total", "result=\"done\"") > 0
    });
    assert!(switch.stop().success());
}

#[test]
fn a_starting_site_or_api_server_stops_on_a_signal() {
    let deployment = Deployment::init(20);
    for (what, signal) in [("serve", "TERM"), ("serve", "INT"), ("http", "TERM")] {
        let (mut switch, _config) = starting_as(what, &deployment, payswitch());
        switch.signal("HUP");
        switch.signal(signal);
        assert_eq!(switch.wait(WITHIN).code(), Some(0), "{what} {signal}");
    }
}

/// The kernel does not deliver a signal to a container's PID 1 unless it has a handler.
#[test]
#[ignore = "needs root: .ci/run tests"]
fn a_starting_site_that_is_pid_1_stops_on_a_signal_as_root() {
    let deployment = Deployment::init(20);
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--pid", "--fork", "--kill-child"]);
    command.arg(tests::binaries().join("payswitch"));
    let (mut outer, _config) = starting(&deployment, command);
    let children = format!("/proc/{0}/task/{0}/children", outer.id());
    let first = std::fs::read_to_string(children).unwrap();
    for signal in ["HUP", "TERM"] {
        tests::signal(first.trim().parse().unwrap(), signal);
    }
    assert_eq!(outer.wait(WITHIN).code(), Some(0));
}

#[test]
fn a_site_whose_worker_hangs_stops_on_a_signal() {
    let deployment = Deployment::init(20);
    let faults = deployment.with_faults();
    let _channel = deployment.channel(&[]);
    let mut switch = deployment.serve();
    faults.hold_worker(true).unwrap();
    // The hold begins at the worker's next sleep. A worker that first sees the stop ends cleanly.
    wait_until("the worker hangs", || {
        let ready = http::get(&deployment.admin_address(1), "/ready");
        ready.is_ok_and(|it| it.body.contains("the worker thread has been stalled"))
    });
    switch.signal("TERM");
    switch.exits(3);
    assert!(
        switch.printed().contains("stopped without closing the log cleanly"),
        "{}",
        switch.printed()
    );
}
