//! `loadgen under`: execs a program that dies with its parent, even if the parent is killed.
//!
//! This is a separate step because a process can only set its own parent-death signal, and safely
//! only while nothing else runs in it. The command is internal and hidden from the help.

use clap::Args;
use loadgen_common::Failure;
use loadgen_common::interrupt::in_own_group;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Arguments of `loadgen under`.
#[derive(Args, Clone, Debug)]
pub struct UnderArgs {
    /// The parent's process ID.
    parent: i32,
    /// Added to the nice value.
    #[arg(long, default_value_t = 0)]
    nice: u8,
    /// The program and its arguments.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

/// Execs the program; returns only on failure.
pub fn run(args: &UnderArgs) -> Failure {
    if let Err(error) = set_parent_process_death_signal(Some(Signal::KILL)) {
        return Failure::environment(format_args!("cannot watch the parent process: {error}"));
    }
    // The parent may have exited before the signal was set.
    if getppid().map(Pid::as_raw_pid) != Some(args.parent) {
        return Failure::environment("the parent process has exited");
    }
    let Some((program, rest)) = args.command.split_first() else {
        return Failure::usage("no program");
    };
    // Best effort: the lower priority only helps other processes.
    let _ = rustix::process::nice(args.nice.into());
    let error = Command::new(program).args(rest).exec();
    Failure::environment(format_args!("cannot run {}: {error}", program.display()))
}

/// Wraps `command` so that it dies with this process. Ctrl-C at a terminal reaches only this
/// process.
pub(crate) fn wrapped(command: &Command) -> Result<Command, Failure> {
    niced(command, 0)
}

/// As [`wrapped`], with `nice` added to its nice value.
pub(crate) fn niced(command: &Command, nice: u8) -> Result<Command, Failure> {
    let loadgen = std::env::current_exe().map_err(|error| {
        Failure::environment(format_args!("cannot find the path of loadgen: {error}"))
    })?;
    let mut wrapped = Command::new(loadgen);
    wrapped.arg("under").args((nice > 0).then(|| format!("--nice={nice}")));
    wrapped.arg(std::process::id().to_string()).arg("--");
    wrapped.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => wrapped.env(name, value),
            None => wrapped.env_remove(name),
        };
    }
    if let Some(dir) = command.get_current_dir() {
        wrapped.current_dir(dir);
    }
    in_own_group(&mut wrapped);
    Ok(wrapped)
}
