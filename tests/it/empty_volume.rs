//! Sites that start without their data, and without a peer that remembers it.

use std::fs;
use std::process::Command;
use std::time::Duration;

use tests::cluster::Cluster;
use tests::{Deployment, Process, binaries, done};

use crate::cluster::{connect, one_of_each_shard, paid};
use crate::run;

fn assert_rejected(site: &mut Process) {
    let code = site.wait(Duration::from_secs(60)).code();
    assert!(code == Some(2) && site.printed().contains("has no log"), "{}", site.printed());
}

#[test]
fn two_wiped_sites_do_not_begin_a_new_log() {
    let mut cluster = Cluster::init(3, 40);
    let format = |cluster: &Cluster, site| cluster.deployment.configured(site, "format", &[]);
    cluster.deployment.unset("log.create");
    for site in 1..=3 {
        // As after a day.
        drop(fs::remove_file(cluster.deployment.file(&format!("first-start-{site}"))));
        assert!(done(&cluster.deployment.check(site)).contains("has no log"));
        done(&format(&cluster, site));
    }
    assert_eq!(format(&cluster, 1).status.code(), Some(2), "it has a log");
    let _channel = cluster.deployment.channel(&[]);
    cluster.start();
    let merchant = one_of_each_shard(&cluster).remove(0);
    run(async { paid(&connect(&cluster).await, &merchant, "used").await });
    (1..=3).for_each(|site| cluster.kill(site));

    let lost = ["data/site-2", "data/site-3/worker-0"].map(|dir| cluster.deployment.file(dir));
    for (site, dir) in (2..).zip(lost) {
        fs::remove_dir_all(&dir).unwrap();
        cluster.start_site(site);
        assert_rejected(cluster.process(site));
        assert!(!dir.exists(), "nothing is written");
    }
    assert_eq!(format(&cluster, 3).status.code(), Some(2), "its history shows that it has run");
}

#[test]
fn the_sites_of_plain_init_create_their_logs_only_at_the_first_start() {
    let mut cluster = Cluster::init(3, 1);
    cluster.deployment.unset("log.create");
    cluster.start();
    (1..=3).for_each(|site| cluster.kill(site));
    for site in 1..=3 {
        fs::remove_dir_all(cluster.deployment.file(&format!("data/site-{site}"))).unwrap();
        cluster.start_site(site);
        assert_rejected(cluster.process(site));
    }
}

#[test]
fn a_production_site_creates_its_log_only_at_the_first_start() {
    // Only its ports and its directory are used.
    let deployment = Deployment::init(1);
    let (root, port) = (deployment.file(""), deployment.port_base());
    let command = |line: &str| {
        let mut command = Command::new(binaries().join("payswitch"));
        command.args(line.split(' ').map(|arg| arg.replace('@', root.to_str().unwrap())));
        command
    };
    let first = format!(
        "init --production --site 1 --dir @/1 --data-dir @/volume --hosts 127.0.0.1,127.0.0.2 \
         --port-base {port} --channel bank=127.0.0.1:{} --gateways shop --staff al,bo \
         --staff-dir @/staff",
        port + 90
    );
    done(&command(&first).output().unwrap());
    let second = "init --production --site 2 --dir @/sent --like @/1 --ca @/staff/ca";
    done(&command(second).output().unwrap());
    fs::rename(root.join("sent"), root.join("2")).unwrap();
    for site in 1..=2 {
        let serve = |start: u8| {
            let command = command(&format!("serve --config @/{site}/site.toml"));
            Process::start("payswitch serve", command, &root.join(format!("{site}-{start}.out")))
        };
        for start in 0..2 {
            let process = serve(start);
            process.wait_log("serves gateways");
            process.kill();
        }
        fs::remove_dir_all(root.join("volume")).unwrap();
        assert_rejected(&mut serve(2));
        let again = format!(
            "init --production --site {site} --dir @/{site} --like @/1 --ca @/staff/ca --force"
        );
        assert!(done(&command(&again).output().unwrap()).contains("was set up before"));
        assert_rejected(&mut serve(3));
    }
    assert!(fs::read_to_string(root.join("1/site.toml")).unwrap().contains("\"+08:00\""));
    let kek = fs::read(root.join("1/kek.key")).unwrap();
    let force = || command(&format!("{first} --force")).output().unwrap();
    assert!(tests::text(&force()).contains("a site that may have run"));
    fs::remove_file(root.join("1/first-start")).unwrap();
    assert!(tests::text(&force()).contains("a site that may have run"));
    assert_eq!(fs::read(root.join("1/kek.key")).unwrap(), kek);
}
