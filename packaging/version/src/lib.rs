//! The version and commit that a program was built from.
//!
//! A build script would recompile its package's library after every commit. A macro recompiles
//! only the crate that calls it, so call it only in a `main.rs`.

use proc_macro::TokenStream;
use std::env;
use std::path::Path;
use std::process::Command;

/// Names the commit where there is no repository, as in an image's build.
const COMMIT_VARIABLE: &str = "PAYSWITCH_COMMIT";

/// Expands to a `&'static str` such as `1.2.3 (0123456789ab)`, or `1.2.3` if the commit is unknown.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let mut version = env::var("CARGO_PKG_VERSION").expect("cargo sets the version");
    let given = env::var(COMMIT_VARIABLE).ok().filter(|commit| !commit.is_empty());
    if let Some(commit) = given.or_else(checked_out) {
        version += &format!(" ({commit})");
    }
    // These unused constants tell cargo when to compile the caller again.
    let mut inputs = format!("const _: Option<&str> = option_env!({COMMIT_VARIABLE:?});");
    for file in head_files() {
        inputs += &format!("const _: &[u8] = include_bytes!({file:?});");
    }
    format!("{{ {inputs} {version:?} }}").parse().expect("a valid block")
}

fn checked_out() -> Option<String> {
    // Fails for sources that were unpacked inside an unrelated repository.
    git(&["ls-files", "--error-unmatch", "Cargo.toml"])?;
    let commit = git(&["rev-parse", "--short=12", "HEAD"])?;
    let changes = git(&["--no-optional-locks", "status", "--porcelain", "--untracked-files=no"])?;
    Some(if changes.is_empty() { commit } else { commit + "-dirty" })
}

/// The files that git writes when `HEAD` moves.
fn head_files() -> Vec<String> {
    let branch = git(&["symbolic-ref", "HEAD"]);
    ["HEAD", "logs/HEAD", "reftable/tables.list"]
        .into_iter()
        .chain(branch.as_deref())
        .filter_map(|name| git(&["rev-parse", "--git-path", name]))
        .filter_map(|path| Path::new(&package_dir()).join(path).canonicalize().ok())
        .filter_map(|path| path.into_os_string().into_string().ok())
        .collect()
}

fn package_dir() -> String {
    env::var("CARGO_MANIFEST_DIR").expect("cargo sets the directory")
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(package_dir()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
