//! Runs the commands of docs/operate/offsite-backup.md, and those of backup.md until the restored
//! cluster takes payments again.

use std::fs;
use std::process::Command;
use std::time::SystemTime;

use tests::{Process, binaries, wait_until};

use super::{MACHINES, SITE, World};
use crate::documents::{blocks, page, steps};

const OFFSITE: &str = "docs/operate/offsite-backup.md";
const BACKUP: &str = "docs/operate/backup.md";
const SHIP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../packaging/payswitch-ship");
/// Shell functions that stand in for the guides' commands, in addition to those of `deploy.rs`. The
/// bucket is a directory, and the test itself runs the continuous backup.
const SHELL: &str = r#"PATH=$UNITS/..:$PATH
apt() { :; }
rclone() {
  if [ "$*" = config ]; then set -- config create store alias "remote=$(realpath ..)"; fi
  command rclone "$@"
}
payswitch() {
  [ "$1" = restore ] || { command payswitch "$@"; return; }
  command payswitch "$@" <<< "lose acknowledged payments of $(grep -oP '^cluster = "\K\w+' saved/site.toml)"
}
eval "one_$(declare -f systemctl)"
systemctl() (
  export RCLONE_CONFIG=$PWD/etc/payswitch/rclone.conf
  [ "$1" = enable ] || { one_systemctl "$@"; return; }
  for unit in "${@:3}"; do
    case $unit in
      *-follow) test -f "$UNITS/$unit.service" ;;
      *) one_systemctl enable --now "$unit" ;;
    esac
  done
)"#;

/// Runs a block of commands, after removing the indentation that it has in a list.
fn run(world: &World, commands: &str) -> String {
    let commands = commands.replace("=/etc/", "=$PWD/etc/").replace("\n   ", "\n");
    let computer = commands.trim_start().lines().next().filter(|line| line.starts_with("# On "));
    world.run(&format!("{}\n{SHELL}\n{commands}", computer.unwrap_or_default()))
}

/// The blocks of commands in a section of backup.md, which may be items of a list.
fn section(heading: &str) -> Vec<String> {
    let page = page(BACKUP).replace("\n   ", "\n");
    let section = page.split_once(heading).unwrap().1.split("\n##").next().unwrap();
    let commands = blocks(section).into_iter().filter(|(kind, _)| *kind != "text");
    commands.map(|(_, commands)| commands.to_owned()).collect()
}

/// Runs the continuous backup until it has shipped everything.
fn ship_tails(world: &World) {
    let mut command = Command::new(binaries().join("payswitch"));
    command.args(["backup", "var/backups/payswitch", "--follow", "--ship", SHIP, "--config", SITE]);
    command.env("RCLONE_CONFIG", world.path(1, "etc/payswitch/rclone.conf"));
    command.current_dir(world.path(1, ""));
    let _follower = Process::start("backup --follow", command, &world.path(1, "follow.out"));
    let (now, stamp) = (SystemTime::now(), world.path(1, "var/lib/payswitch/last-tail"));
    // The file is first created with the time of the start.
    let first = tests::wait_for("the follower starts", || stamp.metadata().ok()?.modified().ok());
    wait_until("the tails are shipped", || {
        stamp.metadata().unwrap().modified().unwrap() > now.max(first)
    });
}

/// `pay` makes a payment that only the continuous backup has (its *tails*), and `is_paid` looks for
/// it.
pub(super) fn all_sites_are_lost_and_rebuilt(
    world: &mut World,
    pay: impl Fn(&World),
    is_paid: impl Fn(&World) -> bool,
) {
    run(world, &steps(OFFSITE, "Set up")[0]);
    pay(world);
    wait_until("the payer has paid", || is_paid(world));
    ship_tails(world);
    let prune = &steps(OFFSITE, "Prune")[0];
    let pruned =
        run(world, &format!("cp /etc/payswitch/rclone.conf /etc/payswitch-prune.conf\n{prune}"));
    assert!(pruned.contains("kept 1 backups"), "{pruned}");
    world.sites.clear();
    for machine in MACHINES {
        fs::remove_file(world.path(machine, "site.out")).unwrap();
        for dir in ["etc/payswitch", "var/lib/payswitch", "var/backups/payswitch"] {
            fs::remove_dir_all(world.path(machine, dir)).unwrap();
            fs::create_dir(world.path(machine, dir)).unwrap();
        }
    }
    run(world, r#"cp -a "../the custodian's computer/ca" ."#);

    let rehearsal = run(world, &format!("{}\nrm -r saved", section("## Verify")[0]));
    assert!(rehearsal.contains("is intact"), "{rehearsal}");
    for commands in [section("### Rebuild"), section("### Resume")].concat() {
        run(world, &commands);
        world.start_enabled();
        // systemd would wait for each site's notification too.
        world.sites.iter().for_each(|site| site.wait_log("serves gateways"));
    }
    wait_until("the payment is restored", || is_paid(world));
    // The guide's earlier steps leave no archive either.
    run(world, "rm payswitch-keys.tar payswitch-keys-old.tar");
}
