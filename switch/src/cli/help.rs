//! Helps to find a command: groups in the help, and a tip when `admin` was left out.

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, Command, Error};
use pages::{Groups, grouped};
use std::ffi::OsString;

/// The headings of `payswitch --help`, with their commands.
const GROUPS: &Groups = &[
    ("Get started", &["init", "serve", "admin"]),
    ("Deploy", &["check", "try", "http", "certificate", "ca", "format"]),
    ("Finance", &["books", "reconcile", "statement", "receipt"]),
    ("Back up and recover", &["backup", "restore", "recover", "history", "log"]),
];

/// The headings of `payswitch admin --help`, with their commands.
const ADMIN_GROUPS: &Groups = &[
    ("Common commands", &["status", "console", "explain", "refund"]),
    ("Payments", &["in-doubt", "decide", "payment", "agreement", "returned", "events"]),
    (
        "Merchants",
        &["merchant", "limit", "account", "account-proposals", "keys", "receiver", "risk"],
    ),
    ("Channels", &["routes", "route", "channel", "ask"]),
    ("Sites", &["drain", "undrain", "transfer", "switch", "member", "level", "restore"]),
    ("Security", &["staff", "policy", "kek"]),
];

/// Parses a command line, whose first argument is the program.
pub(super) fn parse(program: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    let mut program =
        grouped(program, GROUPS).mut_subcommand("admin", |admin| grouped(admin, ADMIN_GROUPS));
    program.try_get_matches_from_mut(args).map_err(|mut error| {
        if let Some(name) = meant_for_admin(&mut program, args, &error) {
            let tip = format!("did you mean 'payswitch admin {name}'?");
            error.remove(ContextKind::SuggestedSubcommand);
            error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
        }
        error
    })
}

/// The admin command that the rejected arguments would name, if they followed `admin`.
fn meant_for_admin(program: &mut Command, args: &[OsString], error: &Error) -> Option<String> {
    let unknown = |error: &Error| Some(error.get(ContextKind::InvalidSubcommand)?.to_string());
    let prefix = ["payswitch", "admin"].map(OsString::from);
    match program.try_get_matches_from_mut(prefix.iter().chain(args.iter().skip(1))) {
        Ok(matches) => Some(matches.subcommand()?.1.subcommand_name()?.to_owned()),
        // The mistake is further in, as in `payswitch log status`.
        Err(again) if unknown(&again).is_some_and(|it| program.find_subcommand(it).is_some()) => {
            None
        }
        Err(_) => {
            unknown(error).filter(|name| ADMIN_GROUPS.iter().any(|it| it.1.contains(&&**name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory;

    fn printed(line: &str) -> (String, i32) {
        let args = Vec::from_iter(format!("payswitch {line}").split(' ').map(OsString::from));
        let error = parse(Cli::command(), &args).unwrap_err();
        (error.to_string(), error.exit_code())
    }

    #[test]
    fn every_admin_command_is_in_one_group() {
        let program = Cli::command();
        let commands = Vec::from_iter(program.find_subcommand("admin").unwrap().get_subcommands());
        for line in ["admin --help", "admin -h", "help admin", "admin"] {
            let (help, _) = printed(line);
            assert!(help.contains("<COMMAND>\n\nCommon commands:\n  status "), "{help}");
            assert!(help.contains("--json") && help.contains("--config"), "{help}");
            for name in commands.iter().map(|it| it.get_name()) {
                assert_eq!(
                    help.matches(&format!("\n  {name} ")).count(),
                    1,
                    "{name} in ADMIN_GROUPS"
                );
            }
        }
        pages::assert_all_grouped(program.find_subcommand("admin").unwrap(), ADMIN_GROUPS);
    }

    #[test]
    fn the_help_begins_with_the_first_steps_and_hides_packaging() {
        pages::assert_all_grouped(&Cli::command(), GROUPS);
        for line in ["--help", "-h", "help"] {
            let (help, _) = printed(line);
            assert!(help.contains("<COMMAND>\n\nGet started:\n  init "), "{help}");
            assert!(help.contains("--config") && !help.contains("  pages "), "{help}");
        }
    }

    #[test]
    fn a_command_without_admin_is_suggested_with_it() {
        for (line, name) in [
            ("status", "status"),
            ("--config site.toml status --json", "status"),
            ("status --help", "status"),
            ("help status", "status"),
            ("refund", "refund"),
            ("merchant list", "merchant"),
            ("restore resume", "restore"),
        ] {
            let (text, code) = printed(line);
            assert!(text.contains(&format!("'payswitch admin {name}'")), "{line}: {text}");
            assert_eq!((text.matches("tip:").count(), code), (1, 2), "{line}: {text}");
        }
        for line in ["statment", "log status", "admin merchant status", "restore backups"] {
            assert!(!printed(line).0.contains("did you mean"), "{line}");
        }
        assert!(printed("statment").0.contains("'statement'"));
    }
}
