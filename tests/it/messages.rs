//! The log messages of a running site: alarms, and outputs without a reader.

use std::fs::File;
use std::io::{PipeReader, Write, pipe};
use std::process::{Command, Stdio};

use protocol::code::{Code, OrderState};
use protocol::message::Pay;
use tests::gateway::{Merchant, merchant, pay, signed_pay};
use tests::{Deployment, Process, Provider, binaries, http, text, wait_until};

use crate::{send_all, send_one};

/// A full pipe: its read end and its write end.
fn full_pipe() -> (PipeReader, Stdio) {
    let (reader, mut writer) = pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while writer.write(b"\n").is_ok() {}
    rustix::io::ioctl_fionbio(&writer, false).unwrap();
    (reader, writer.into())
}

/// Makes 20 payments. The channel reports a wrong amount for about half of them.
fn pay_some(deployment: &Deployment, merchant: &Merchant, round: &str) -> u64 {
    let requests = Vec::from_iter((0..20).map(|nth| {
        let order = Pay { wait_ms: 1000, ..pay(merchant, &format!("{round}-{nth}"), 500) };
        signed_pay(merchant, &order, nth + 1)
    }));
    let mut replies = send_all(deployment, requests.iter().cloned());
    // A payment that is merely slow raises no alarm, so it must not count as unpaid.
    for (reply, request) in replies.iter_mut().zip(&requests) {
        wait_until("the channel has responded", || {
            if reply.state == OrderState::Processing {
                *reply = send_one(deployment, request);
            }
            reply.state != OrderState::Processing
        });
    }
    assert!(replies.iter().all(|reply| reply.code == Code::Ok), "{replies:?}");
    replies.iter().filter(|reply| reply.state == OrderState::Paid).count() as u64
}

#[test]
fn payments_continue_when_nobody_reads_the_sites_output() {
    let deployment = Deployment::init(20);
    let _channel = deployment.channel(&["--wrong-amount=50%"]);
    let m = merchant(&deployment, 0);
    let mut readers = Vec::new();
    let mut unread = || {
        let (reader, stream) = full_pipe();
        readers.push(reader);
        stream
    };
    let ended = || Stdio::from(pipe().unwrap().1);
    let full_disk = || Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    let cases: [(&str, [Stdio; 2]); 3] = [
        ("unread", [unread(), unread()]),
        ("ended", [ended(), ended()]),
        ("full", [full_disk(), full_disk()]),
    ];
    for (what, [output, errors]) in cases {
        let command = deployment.site_command(1);
        let switch = Process::spawn_to("payswitch serve", command, output, errors);
        let switch = deployment.ready(switch);
        let paid = pay_some(&deployment, &m, what);
        assert!((1..20).contains(&paid), "{what}: {paid}");
        wait_until("alarms are raised", || {
            deployment.labelled_metric("alarms_total", "kind=\"integrity\"") >= 20 - paid
        });
        // Lines that wait for a reader are not lost yet.
        if what != "unread" {
            wait_until("lost lines are counted", || {
                deployment.metric("messages_dropped_total") >= 20 - paid
            });
            let status = tests::done(&deployment.admin(&["status"]));
            assert!(status.contains("dropped; check the log collector"), "{status}");
        }
        let admin = deployment.address("admin", "listen");
        assert_eq!(http::get(&admin, "/ready").unwrap().status, 200, "{what}");
        assert!(switch.stop().success(), "{what}");
    }
}

#[test]
fn a_thread_that_panics_ends_the_process_with_one_line() {
    // A stack size so large that libc caches no old stack, and half of it suffices for all else.
    const STACK: u64 = 512 << 20;
    let deployment = Deployment::init(20);
    let wallet = deployment.wallet(Provider::WeChat, "");
    deployment.connect(&wallet, "code");
    let mut command = deployment.site_command(1);
    command.env("RUST_MIN_STACK", STACK.to_string());
    let mut switch = deployment.ready(Process::start("site", command, &deployment.file("out")));
    deployment.wait_providers();
    wait_until("the link's idle thread has ended", || {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", switch.id())).unwrap().flatten();
        let mut names = tasks.flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
        names.all(|name| name != "link-helper\n")
    });
    // A reload reads the wallet's keys on a new thread. Without memory for its stack, that panics.
    let status = std::fs::read_to_string(format!("/proc/{}/status", switch.id())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmSize:")).unwrap();
    let kib: u64 = kib.trim().trim_end_matches(" kB").parse().unwrap();
    let bytes = Some((kib << 10) + STACK / 2);
    let pid = rustix::process::Pid::from_raw(switch.id() as i32);
    let limit = rustix::process::Rlimit { current: bytes, maximum: bytes };
    rustix::process::prlimit(pid, rustix::process::Resource::As, limit).unwrap();
    switch.signal("HUP");
    let printed = switch.exits(3);
    assert_eq!(printed.matches("panicked").count(), 1, "{printed}");
    assert!(printed.lines().last().unwrap().contains(" ERROR payswitch: a thread panicked: "));
}

#[test]
fn an_alarm_names_the_payment_its_amounts_and_the_command_that_follows() {
    let deployment = Deployment::init(20);
    deployment.set("messages.format", "json");
    let _channel = deployment.channel(&["--wrong-amount=100%"]);
    let switch = deployment.serve();
    let m = merchant(&deployment, 0);
    // An order ID may look like an option and like a pipe.
    let order_id = "-a|b*";
    let order = Pay { wait_ms: 1, ..pay(&m, order_id, 500) };
    send_one(&deployment, &signed_pay(&m, &order, 1));
    let alarm = || {
        let printed = switch.printed();
        let mut lines = printed.lines().map(|line| serde_json::from_str(line).expect(line));
        lines.find(|line: &serde_json::Value| !line["kind"].is_null())
    };
    wait_until("there is an alarm", || alarm().is_some());
    let alarm = alarm().unwrap();
    assert_eq!((&alarm["level"], &alarm["mch_id"]), (&"ERROR".into(), &"M000001".into()));
    assert_eq!((&alarm["out_trade_no"], &alarm["amount"]), (&order_id.into(), &500.into()));
    assert_eq!(alarm["currency"], "CNY");
    let path = format!("{}:{}", binaries().display(), std::env::var("PATH").unwrap());
    let then = alarm["then"].as_str().unwrap();
    let output = Command::new("sh").args(["-c", then]).env("PATH", path).output().unwrap();
    assert!(output.status.success() && text(&output).contains(order_id), "{}", text(&output));
}
