//! Checks the table of alarms against the commands, the runbook and `packaging/alerts.yml`.
//! `UPDATE=1` writes that file.

use crate::cli::Cli;
use crate::metrics::Metrics;
use crate::metrics::alarms::{Alarm, runbook_entry};
use clap::Parser;
use std::fmt::Write;
use std::path::Path;

/// Prometheus' templates for the labels of a sentence.
fn template(sentence: &str) -> String {
    let labels =
        ["site", "peer", "shard", "channel", "shown_to", "webhook", "rule", "instance", "cause"];
    labels.iter().fold(sentence.to_owned(), |text, label| {
        text.replace(&format!("{{{label}}}"), &format!("{{{{ $labels.{label} }}}}"))
    })
}

fn rules() -> String {
    let mut rules =
        "# Made from switch/base/src/metrics/alarms.rs: UPDATE=1 cargo test -p switch alarms\n\
                     groups:\n  - name: payswitch\n    rules:\n"
            .to_owned();
    for alarm in Alarm::ALL {
        let row = alarm.row();
        let runbook = runbook_entry(row.name);
        let (severity, summary) = (row.severity.name(), template(row.sentence));
        write!(
            rules,
            "      - alert: Payswitch{}\n        expr: {:?}\n        for: {}s\n        \
             labels:\n          severity: {severity}\n        annotations:\n          \
             summary: {summary:?}\n          command: {:?}\n          \
             runbook_url: {runbook}\n",
            row.name, row.condition, row.for_s, row.command
        )
        .unwrap();
    }
    rules
}

#[test]
fn alert_rules_are_the_table_of_alarms() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/alerts.yml");
    let rules = rules();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &rules).unwrap();
    }
    let is = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(is == rules, "{} is not what the table says: run this with UPDATE=1", path.display());
}

#[test]
fn every_sentence_has_its_labels_filled_and_no_colon() {
    for alarm in Alarm::ALL {
        let row = alarm.row();
        let text = template(row.sentence).replace("{{ $", "").replace(" }}", "");
        assert!(!text.contains(['{', '}']), "{text}");
        assert!(!row.sentence.contains(": "), "a colon begins the detail: {text}");
    }
}

#[test]
fn the_runbook_explains_every_alarm_in_the_same_order() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/RUNBOOK.md");
    let page = std::fs::read_to_string(path).unwrap();
    let explained: Vec<_> = page.lines().filter_map(|line| line.strip_prefix("### ")).collect();
    let alarms: Vec<_> = Alarm::ALL.iter().map(|alarm| alarm.heading()).collect();
    assert_eq!(explained, alarms);
    for (alarm, heading) in Alarm::ALL.iter().zip(explained) {
        let anchor = format!("/RUNBOOK.md#{}", heading.to_lowercase().replace(' ', "-"));
        assert!(runbook_entry(alarm.row().name).ends_with(&anchor), "{anchor}");
    }
}

#[test]
fn sites_and_prometheus_exempt_a_non_member_from_the_same_alarms() {
    for alarm in Alarm::ALL {
        let is_exempt = alarm.row().condition.contains("payswitch_non_member");
        assert_eq!(is_exempt, alarm.is_only_for_members(), "{alarm:?}");
    }
}

/// The source text of the log statements below `path`.
fn log_statements(path: &Path) -> String {
    if let Ok(entries) = path.read_dir() {
        let paths = entries.map(|entry| entry.unwrap().path());
        return paths.filter(|it| !it.ends_with("tests")).map(|it| log_statements(&it)).collect();
    }
    let source = std::fs::read_to_string(path).unwrap_or_default();
    let starts =
        ["info!(", "warn!(", "error!("].into_iter().flat_map(|it| source.split(it).skip(1));
    starts.filter_map(|rest| rest.split(");\n").next()).collect()
}

/// A search for a message that has since been reworded would silently find nothing.
#[test]
fn every_command_parses_and_searches_for_something_that_exists() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (messages, site) = (log_statements(root), Metrics::sized(1, 1, []));
    let mut metrics = String::new();
    site.grow_peers(2);
    site.render(&mut metrics);
    let is_unit = |name: &str| root.join(format!("../packaging/debian/{name}.service")).exists();
    for row in Alarm::ALL.iter().map(|alarm| alarm.row()) {
        let search = row.command.split_once(" -g ").or(row.command.split_once(" | grep -E "));
        let (command, pattern) = search.unwrap_or((row.command, ""));
        let mut terms = pattern.trim_matches('\'').split('|');
        let is_valid = match &Vec::from_iter(command.split(' '))[..] {
            ["journalctl", units @ .., "-r"] => {
                units.chunks(2).all(|it| it[0] == "-u" && is_unit(it[1]))
                    && terms.all(|term| term == row.name || messages.contains(term))
            }
            ["curl", "-sS", "127.0.0.1:7402/metrics"] => terms.all(|term| metrics.contains(term)),
            ["systemctl", "status", unit] => is_unit(unit),
            // This command prints the alarm, so it would send the reader in a circle.
            ["payswitch", "admin", "status", ..] => false,
            // This command sees only what is wrong in the files.
            ["payswitch", "check"] => ["ChannelMisfit", "TraceOverlap"].contains(&row.name),
            args @ ["payswitch", ..] => Cli::try_parse_from(args).is_ok(),
            ["df", "-h"] | ["dmesg", "-T"] | ["vmstat", "1", "5"] | ["timedatectl"] => true,
            _ => false,
        };
        assert!(is_valid, "{}: {}", row.name, row.command);
    }
}
