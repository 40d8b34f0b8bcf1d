//! Runs the exercise of docs/operate/cities.md on the guide's cluster, behind the shipped nginx
//! file. Machine 3 is in the second city.

use std::fs;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tests::gateway::now_ms;
use tests::{Caller, Process, assert_fails, http, text, wait_until};

use super::{MACHINES, SITE, World};
use crate::documents::{blocks, page, steps};
use crate::reach::control_at;

const ALICE: &str = "# On Alice's computer\nexport PAYSWITCH_CONFIG=alice/admin.toml";
/// Ports, numbered like the guide's.
const NGINX: u16 = 7_459;
const RELAYS: u16 = 7_460;
const CONTROL: u16 = 7_491;

/// Follows the guide up to its first merchant. Returns the relay between the cities.
fn deploy(world: &mut World) -> Process {
    let guide = super::guide();
    let scripts = blocks(guide.split_once("\n## 6.").unwrap().0);
    let mut steps = scripts.into_iter().filter(|(kind, _)| *kind == "sh").map(|(_, it)| it);
    world.run(steps.next().unwrap());
    world.fill_in();
    for id in ["\nid = 1\n", "\nid = 2\n"] {
        world.edit(1, SITE, |text| text.replace(id, &format!("{id}leader_priority = 1\n")));
    }
    while !world.path(1, "enabled").exists() {
        world.run(steps.next().unwrap());
    }
    let relay = relay_between_cities(world);
    world.start_enabled();
    steps.for_each(|commands| drop(world.run(commands)));
    relay
}

/// Carries both replication and the HTTP API servers' requests.
fn relay_between_cities(world: &World) -> Process {
    let mut args = vec!["wan".to_owned(), format!("--control={}", world.address(1, CONTROL))];
    let directions = [(1, 3), (2, 3), (3, 1), (3, 2)].into_iter();
    for (relay, ((from, to), port)) in
        (RELAYS..).zip(directions.flat_map(|it| [(it, 7_400), (it, 7_401)]))
    {
        let (listen, target) = (world.address(1, relay), world.address(to, port));
        world.edit(from, SITE, |text| text.replace(&target, &listen));
        args.push(format!("--link={from}>{to}={listen}={target}"));
    }
    world.deployment.loadgen_ready("wan.out", &Vec::from_iter(args.iter().map(String::as_str)))
}

/// A reload needs the master process, whose workers would survive SIGKILL.
struct Nginx(Process);

impl Nginx {
    fn start(world: &World) -> Self {
        let (dir, address) = (world.deployment.file("the load balancer"), world.address(1, NGINX));
        let mut shipped = page("packaging/nginx.conf")
            .replace("443 ssl", &address)
            .replace("/etc/nginx/payswitch/proxy", &world.deployment.path("certs/site-1"));
        for (machine, port) in
            MACHINES.into_iter().flat_map(|it| [(it, 7_405), (it, 7_406), (it, 7_480)])
        {
            shipped =
                shipped.replace(&format!("10.0.0.{machine}:{port}"), &world.address(machine, port));
        }
        assert!(!shipped.contains("10.0.0."), "{shipped}");
        fs::create_dir_all(dir.join("etc/nginx/conf.d")).unwrap();
        fs::write(dir.join("etc/nginx/conf.d/payswitch.conf"), shipped).unwrap();
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let folders = kinds.map(|kind| format!("{kind}_temp_path nginx;")).concat();
        let main = format!(
            "daemon off; pid nginx.pid; error_log stderr notice; events {{}}\n\
             http {{ access_log off; {folders} include etc/nginx/conf.d/payswitch.conf; }}"
        );
        fs::write(dir.join("nginx.conf"), main).unwrap();
        let mut command = Command::new(tests::nginx());
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(&dir);
        let nginx = Self(Process::start("nginx", command, &dir.join("nginx.out")));
        nginx.0.wait_log("start worker process");
        nginx
    }

    /// Runs a block of the page, and waits until the old worker has completed its requests.
    fn reload(&self, world: &World, block: &str) {
        let exits = || self.0.printed().matches("exited with code 0").count();
        let before = exits();
        world.run(&block.replace("nginx -s reload", &format!("kill -HUP {}", self.0.id())));
        wait_until("nginx has reloaded", || exits() > before);
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        if self.0.is_running() {
            self.0.signal("TERM");
            self.0.wait(Duration::from_secs(60));
        }
    }
}

/// Whether `printed` is the page's output, in which `...` omits text.
fn is_shown(shown: &str, printed: &str) -> bool {
    let mut rest = printed;
    shown
        .split("...")
        .map(str::trim)
        .all(|part| rest.split_once(part).map(|(_, after)| rest = after).is_some())
}

fn run_as_alice(world: &World, block: &str) {
    let (command, shown) = block.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
    let commands = format!("{ALICE}\n{command}");
    if command.ends_with("status --all") {
        return wait_until(shown, || is_shown(shown, &text(&world.attempt(&commands))));
    }
    assert!(is_shown(shown, &world.run(&commands)), "{shown}");
}

fn order(index: u64) -> String {
    format!("/v1/payments/tea-shop/sale-{index}")
}

/// Takes a barcode of each wallet in turn, and never retries.
fn sell(till: &Caller, index: u64) -> Value {
    let barcode = format!("{}{index:016}", if index.is_multiple_of(2) { 13 } else { 28 });
    let body = json!({
        "amount": 100, "currency": "CNY", "method": "MICROPAY", "scene": "POS",
        "payer_token": barcode, "time_expire": now_ms() + 600_000,
    });
    till.put(&order(index), &body)
}

#[test]
#[ignore = "needs curl, openssl and nginx: .ci/run tests"]
fn the_manuals_exercise_fails_no_payment() {
    const REJECTED: u64 = 1_000_000;
    let mut world = World::new();
    let _relay = deploy(&mut world);
    let (world, nginx) = (&world, Nginx::start(&world));
    let blocks = steps("docs/operate/cities.md", "The exercise");
    let [preview, down, switch, disconnected, reconnected, back, up] = &blocks[..] else {
        panic!("{blocks:?}")
    };
    let token = fs::read_to_string(world.path(1, "tea-shop.token")).unwrap();
    let [till, first_city] = [NGINX, 7_406].map(|it| Caller::at(&world.address(1, it), &token));
    let set_links = |to: &str| control_at(&world.address(1, CONTROL), &format!("set 3-* {to}"));
    let sales = AtomicU64::new(0);
    let wait_for_sales = || {
        let before = sales.load(Ordering::Relaxed);
        wait_until("each server has had its turn", || sales.load(Ordering::Relaxed) > before + 3);
    };
    let exercise = || {
        run_as_alice(world, preview);
        let unconfirmed = world.attempt(&format!("{ALICE}\npayswitch admin switch to 3"));
        assert_fails(&unconfirmed, 2, "--single-voter");
        nginx.reload(world, down);
        run_as_alice(world, switch);
        set_links("cut=on");
        run_as_alice(world, disconnected);
        wait_until("the first city is not ready", || {
            http::get(&first_city.address, "/ready").unwrap().status == 503
        });
        let rejected = sell(&first_city, REJECTED);
        assert!(rejected["code"] == "NO_SITE" && rejected["money"] == "no", "{rejected}");
        wait_for_sales();
        set_links("cut=off");
        run_as_alice(world, reconnected);
        run_as_alice(world, back);
        nginx.reload(world, up);
        wait_for_sales();
    };
    set_links("delay=15ms");
    world.wait_healthy();
    std::thread::scope(|scope| {
        let operator = scope.spawn(exercise);
        while !operator.is_finished() {
            let sale = sell(&till, sales.fetch_add(1, Ordering::Relaxed));
            assert!(sale["state"].is_string(), "{sale}");
            // Within the merchant's rate limits, also for the queries below.
            std::thread::sleep(Duration::from_millis(250));
        }
    });
    assert_eq!(till.get(&order(REJECTED))["code"], "ORDER_NOT_FOUND");
    // The first city has every payment, and its votes suffice.
    set_links("cut=on");
    (0..sales.into_inner()).for_each(|index| drop(first_city.reaches(&order(index), "PAID")));
}
