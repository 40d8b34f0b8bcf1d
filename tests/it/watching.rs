//! Monitoring of a site: Prometheus, whose rules and dashboard are in `packaging`, and systemd.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use loadgen_cluster::Setup;
use tests::{Deployment, Process, binaries, done, http, wait_until};

#[test]
fn rules_and_dashboard_name_metrics_of_a_site() {
    // Connections to other sites have metrics, too.
    let deployment = Deployment::of(Setup { founders: 2, merchants: 1, ..Setup::default() });
    let site = deployment.start_site(1);
    let (admin, mut page) = (deployment.address("admin", "listen"), String::new());
    wait_until("the site tells its metrics", || {
        http::get(&admin, "/metrics").map(|reply| page = reply.body).is_ok()
    });
    site.kill();
    // Only a single site gets an HTTP API server from `init`.
    let single = Deployment::init(1);
    let _single = single.serve();
    page += &http::get(&single.address("admin", "listen"), "/metrics").unwrap().body;
    for file in ["alerts.yml", "dashboard.json"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging").join(file);
        let text = std::fs::read_to_string(path).unwrap();
        let is_name = |c: char| c.is_ascii_lowercase() || c == '_';
        let rest_of_names = text.split("payswitch_").skip(1);
        let names: Vec<_> =
            rest_of_names.filter_map(|rest| rest.split(|c| !is_name(c)).next()).collect();
        assert!(names.len() > 10, "{file} names no metrics");
        for name in names {
            let sample = match name {
                // These have samples only for a stalled webhook, and in a cluster with leaders.
                "webhook_stalled" | "replication_lag_seconds" => {
                    format!("\n# TYPE payswitch_{name} ")
                }
                _ => format!("\npayswitch_{name}{{"),
            };
            assert!(page.contains(&sample), "{file} names payswitch_{name}, which no site has");
        }
    }
}

#[test]
fn systemd_is_notified_of_start_readiness_and_liveness() {
    let deployment = Deployment::init(1);
    let path = deployment.file("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let expect = |what: &str| {
        let mut buffer = [0; 4_096];
        wait_until(what, || {
            let len = socket.recv(&mut buffer).expect(what);
            String::from_utf8_lossy(&buffer[..len]).lines().any(|line| line.starts_with(what))
        });
    };
    let mut command = deployment.site_command(1);
    command.env("NOTIFY_SOCKET", &path).env("WATCHDOG_USEC", "100000");
    let _site = Process::spawn_to("payswitch serve", command, Stdio::null(), Stdio::null());
    expect("READY=1");
    expect("WATCHDOG=1");
    expect("STATUS=not ready: shard 0 has no reachable channel");
    let _channel = deployment.channel(&[]);
    expect("STATUS=ready");
}

#[test]
#[ignore = "needs curl: .ci/run tests"]
fn prometheus_reads_a_production_site_and_changes_nothing() {
    // Only its ports are used, not its files.
    let deployment = Deployment::init(1);
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let base = deployment.port_base();
    let (port_base, channel) = (base.to_string(), format!("bank=127.0.0.1:{}", base + 90));
    let (site, data_dir, certs) = (path("site"), path("data"), path("site/certs"));
    let decided = ["--hosts", "127.0.0.1", "--channel", &channel, "--gateways", "shop"];
    let places = ["--dir", &site, "--data-dir", &data_dir, "--port-base", &port_base];
    let (staff, people) = ("alice,bob,prometheus=viewer", path("staff"));
    let init = ["init", "--production", "--site", "1", "--staff", staff, "--staff-dir", &people];
    done(&deployment.payswitch(&[&init[..], &decided, &places].concat()));
    let viewer = path("staff/prometheus/prometheus");

    let mut command = Command::new(binaries().join("payswitch"));
    command.args(["serve", "--config", &path("site/site.toml")]);
    let _site = Process::spawn_to("payswitch serve", command, Stdio::null(), Stdio::null());
    let fetch = |target: &str, more: &[&str]| {
        let [ca, cert, key] =
            [format!("{certs}/ca.pem"), format!("{viewer}.pem"), format!("{viewer}.key")];
        let mut curl = Command::new("curl");
        curl.args(["-sw", "%{http_code}", "--cacert", &ca, "--cert", &cert, "--key", &key]);
        let target =
            curl.arg(format!("https://127.0.0.1:{}{target}", base + 3)).args(more).output();
        String::from_utf8(target.unwrap().stdout).unwrap()
    };
    wait_until("the site tells its metrics", || fetch("/metrics", &[]).ends_with("\n200"));
    wait_until("the viewer is listed", || fetch("/v1/in-doubt", &[]).ends_with("200"));
    let drain = r#"{"site":1,"drained":true}"#;
    assert!(
        fetch("/v1/drain", &["-H", "content-type: application/json", "-d", drain]).ends_with("403")
    );
}
