//! Who counts as a person after the guide, and through a failover, a recovery and a restore.

use tests::{text, wait_until};

use super::World;
use crate::documents::{blocks, page, steps};
use crate::identity::PAGE;

const ALICE: &str = "# On Alice's computer\npayswitch admin --config alice/admin.toml";
const BOB: &str = "# On Bob's computer\npayswitch admin --config bob/admin.toml";
const CAROL: &str = "# On the custodian's computer\npayswitch admin --config carol/admin.toml";
const UNLISTED: &str = "payswitch admin --cert ../signup.pem --key ../signup.key";
/// Prints the CA's key, archives, and each key on any machine that may change something.
const POWERFUL_KEYS: &str = r#"find ../127.* -name ca.key -o -name '*.tar'
for key in $(find ../127.* -name '*.key'); do
  if payswitch admin --cert "${key%key}pem" --key "$key" ask --channel 1 &> /dev/null
  then echo "$key"; fi
done"#;

pub(super) fn issue_an_unlisted_certificate(world: &World) {
    let ca = "$(dirname $(find . -name ca.key))";
    world.run(&format!("payswitch certificate signup.admin.payswitch --ca {ca} --out ../signup"));
}

/// Retries, because leaders move and followers learn of changes late.
fn expect(world: &World, who: &str, command: &str, output: &str) {
    wait_until(output, || text(&world.attempt(&format!("{who} {command}"))).contains(output));
}

pub(super) fn two_approvals_need_two_people(world: &mut World) {
    let admits_unlisted = world.attempt(&format!("{UNLISTED} ask --channel 1")).status.success();
    assert_eq!((world.run(POWERFUL_KEYS).as_str(), admits_unlisted), ("", false));
    assert!(world.run("payswitch admin console").contains("logs local in as viewer"));
    expect(world, &ALICE.replace("payswitch admin", "payswitch try"), "1", "is a staff profile");
    let check = world.run("payswitch check");
    assert!(
        check.contains("only names on the staff list") && !check.contains("can act as"),
        "{check}"
    );
    let bills = "--cert /etc/payswitch/certs/bills.pem --key /etc/payswitch/certs/bills.key";
    world.run(&format!("payswitch admin merchant list {bills}"));

    let account = "account tea-shop wechatpay 1900000109/1900005678 --propose";
    expect(world, BOB, account.trim_end_matches(" --propose"), "approval_required");
    expect(world, BOB, account, "proposed");
    expect(world, "payswitch admin", account, "has the role viewer");
    expect(world, UNLISTED, account, "staff_unlisted");
    access_is_recovered_without_the_first_site(world);
    the_list_survives_a_restore(world);
    the_restore_is_resumed_and_finished_as_printed(world);
}

fn access_is_recovered_without_the_first_site(world: &mut World) {
    expect(world, BOB, "staff disable alice", "Only one operator remains");
    assert!(world.run("payswitch check").contains("fewer than two operators"));
    world.sites.remove(0).kill();
    expect(world, BOB, "staff disable bob", "last_operator");
    expect(world, BOB, "staff set alice --enable", "proposed");
    expect(world, ALICE, "staff list", "staff_disabled");
    expect(world, BOB, "--cert ../signup.pem --key ../signup.key status", "staff_unlisted");
    assert!(world.run(&steps(PAGE, "Recover access")[0]).contains("are now alice, carol"));
    world.run("systemctl enable --now payswitch");
    world.start_enabled();
    expect(world, "payswitch backup ../backup", "&& echo saved", "saved\n");
}

/// The saved configuration still names Bob as an operator.
fn the_list_survives_a_restore(world: &mut World) {
    world.sites.clear();
    world.run(
        r#"mv /etc/payswitch /etc/saved; rm -r /var/lib/payswitch/*
        id=$(grep -oP '^cluster = "\K\w+' /etc/saved/site.toml)
        mkdir /etc/payswitch
        payswitch restore ../backup --like /etc/saved --dir /etc/payswitch \
          <<< "lose acknowledged payments of $id"
        systemctl enable --now payswitch"#,
    );
    world.start_enabled();
    expect(world, BOB, "staff list", "staff_disabled");
    expect(world, UNLISTED, "staff list", "staff_unlisted");
    expect(world, ALICE, "console", "open a tunnel to site 1");
    let add = "staff set signup --role onboarding";
    expect(world, ALICE, add, "proposed");
    assert!(world.run(&format!("{CAROL} {add}")).starts_with("signup has the role onboarding"));
    assert_eq!(world.run(POWERFUL_KEYS), "");
}

/// The sites have only viewers' certificates, and Alice has no provider's keys.
fn the_restore_is_resumed_and_finished_as_printed(world: &World) {
    let guide = page("docs/operate/backup.md");
    let section = guide.split_once("\n### Resume").unwrap().1.split("\n## ").next().unwrap();
    let scripts = Vec::from_iter(blocks(section).into_iter().filter(|(kind, _)| *kind == "sh"));
    let [(_, resume), (_, bills), (_, by_hand)] = scripts[..] else { panic!("{scripts:?}") };
    assert!(world.run(resume).contains("payments are resumed"));
    wait_until("the site has asked for today's bills", || {
        let output = world.attempt(bills);
        let messages =
            ["WeChat Pay", "Alipay"].map(|it| format!("{it} provides the bill from 10:00"));
        output.status.code() == Some(3) && messages.iter().all(|it| text(&output).contains(it))
    });
    let list =
        "kind,id,amount,currency,from,to\nperiod,channel 4,,,2020-01-01T00:00Z,2060-01-01T00:00Z";
    world.deployment.write("Alice's computer/lost.csv", list);
    let by_hand = format!("{} --offer-minutes 0\n", by_hand.trim_end());
    assert!(world.run(&by_hand).contains("channel 4 is finished"));
}
