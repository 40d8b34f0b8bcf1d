//! Generates grouped help, manual pages and shell completions from a clap command. Both programs
//! write their own pages, so that packaging needs only the binaries.

mod groups;

use clap::Command;
use clap_complete::Shell;
pub use groups::{Groups, assert_all_grouped, grouped};
use std::fs::create_dir_all;
use std::io;
use std::path::Path;

/// Writes the pages and completions to Debian's paths below `dir/usr/share`.
///
/// # Errors
/// Fails if a file or directory cannot be written.
pub fn write(command: Command, dir: &Path) -> io::Result<()> {
    let mut command = command.disable_help_subcommand(true);
    let (name, share) = (command.get_name().to_owned(), dir.join("usr/share"));
    let completions = [
        (Shell::Bash, "bash-completion/completions"),
        (Shell::Fish, "fish/vendor_completions.d"),
        (Shell::Zsh, "zsh/vendor-completions"),
    ];
    for (shell, folder) in completions {
        let folder = share.join(folder);
        create_dir_all(&folder)?;
        clap_complete::generate_to(shell, &mut command, &name, folder)?;
    }
    let manual = share.join("man/man1");
    create_dir_all(&manual)?;
    clap_mangen::generate_to(command, manual)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_has_a_page_and_three_shells_complete_it() {
        let dir = tempfile::tempdir().unwrap();
        let inner = Command::new("pay").about("Pay at once");
        write(Command::new("shop").subcommand(inner), dir.path()).unwrap();
        let read = |path: &str| {
            std::fs::read_to_string(dir.path().join("usr/share").join(path)).expect(path)
        };
        assert!(read("man/man1/shop.1").contains("shop\\-pay(1)"));
        assert!(read("man/man1/shop-pay.1").contains("Pay at once"));
        assert!(!dir.path().join("usr/share/man/man1/shop-help.1").exists());
        for file in [
            "bash-completion/completions/shop.bash",
            "fish/vendor_completions.d/shop.fish",
            "zsh/vendor-completions/_shop",
        ] {
            assert!(read(file).contains("pay"));
        }
    }
}
