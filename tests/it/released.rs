//! Data directories of released versions (`tests/released`): they are opened whole, served
//! from, raised to the newest format level, and opened again.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use protocol::code::{Code, OrderState};
use protocol::id::{MchId, OutTradeNo};
use protocol::message::{OrderRef, kind};
use tests::gateway::{Merchant, merchant, pay, signed_order, signed_pay};
use tests::{Deployment, done, text, wait_until};

use crate::{ask, ask_all};

/// A deployment of the current version over the data of an earlier one.
pub fn released(archive: &str) -> Deployment {
    let deployment = Deployment::init(2);
    let old = deployment.file("released");
    fs::create_dir(&old).unwrap();
    let archive = format!("{}/released/{archive}", env!("CARGO_MANIFEST_DIR"));
    let unpacked = Command::new("tar").args(["xzf", &archive, "-C"]).arg(&old).status();
    assert!(unpacked.is_ok_and(|status| status.success()), "tar unpacks {archive}");
    for name in ["data", "kek.key", "merchants.toml", "gateway-merchants.toml"] {
        fs::rename(old.join(name), deployment.file(name)).unwrap();
    }
    let config: toml::Table = fs::read_to_string(old.join("site-1.toml")).unwrap().parse().unwrap();
    let text = |config: &toml::Table, key| config[key].as_str().unwrap().to_owned();
    let (own, cluster) = (text(&deployment.config(), "cluster"), text(&config, "cluster"));
    deployment.edit(&own, &cluster);
    deployment.edit("shards = 12", &format!("shards = {}", config["shards"]));
    // Its configuration had no such line.
    deployment.edit("\nfirst_level = ", "\n# first_level = ");
    deployment.small_segments();
    deployment
}

/// Every payment of the log, with its merchant.
fn payments(deployment: &Deployment) -> Vec<(MchId, OutTradeNo)> {
    let log = deployment.log_dir();
    let dump = deployment.payswitch(&["log", "dump", log.to_str().unwrap()]);
    assert!(dump.status.success(), "{}", text(&dump));
    let records = String::from_utf8(dump.stdout).unwrap();
    let records = records.lines().map(serde_json::from_str::<serde_json::Value>);
    let begun = records.map(Result::unwrap).filter(|record| record["kind"] == "begin");
    let name = |record: &serde_json::Value, key| record[key].as_str().unwrap().to_owned();
    begun
        .map(|record| {
            let (mch, no) = (name(&record, "mch_id"), name(&record, "out_trade_no"));
            (MchId::parse(mch.as_bytes()).unwrap(), OutTradeNo::parse(no.as_bytes()).unwrap())
        })
        .collect()
}

/// The state of each payment, and the amount given back.
fn told(
    deployment: &Deployment,
    payments: &[(MchId, OutTradeNo)],
) -> BTreeMap<String, (OrderState, i64)> {
    let merchants: Vec<Merchant> = (0..2).map(|at| merchant(deployment, at)).collect();
    let query = |(number, (mch, no)): (u64, &(MchId, OutTradeNo))| {
        let merchant = merchants.iter().find(|merchant| merchant.id == *mch).unwrap();
        signed_order(merchant, kind::QUERY, OrderRef::OutTradeNo(*no), number)
    };
    let replies = ask_all(deployment, (1..).zip(payments).map(query));
    assert!(replies.iter().all(|reply| reply.code == Code::Ok), "{replies:?}");
    let names = payments.iter().map(|(mch, no)| format!("{mch} {no}"));
    names.zip(replies.iter().map(|reply| (reply.state, reply.refunded))).collect()
}

fn sum(deployment: &Deployment, key: &str) -> u64 {
    let status = deployment.status().unwrap();
    status["shards"].as_array().unwrap().iter().map(|shard| shard[key].as_u64().unwrap()).sum()
}

fn raise(deployment: &Deployment) -> String {
    done(&deployment.admin(&["level", "raise"]))
}

#[test]
fn the_configuration_of_the_first_released_version_is_accepted() {
    let deployment = released("level-1.tar.gz");
    fs::copy(deployment.file("released/site-1.toml"), deployment.site_file(1)).unwrap();
    done(&deployment.check(1));
}

#[test]
fn the_data_of_the_first_released_version_is_opened_whole_raised_and_opened_again() {
    let deployment = released("level-1.tar.gz");
    let old = payments(&deployment);
    assert_eq!(old.len(), 153);
    deployment.edit("[engine]", "[history]\nrecent_mib = 0\n[engine]");
    let _channel = deployment.channel(&[]);
    let switch = deployment.serve();
    assert_eq!(sum(&deployment, "orders"), 153);
    assert!(sum(&deployment, "checkpoint") > 0, "it starts from checkpoints");
    assert_eq!(deployment.status().unwrap()["level"]["in_force"], 1);
    wait_until("what was open has ended", || sum(&deployment, "open") == 0);
    let before = told(&deployment, &old);
    let count = |wanted| before.values().filter(|(state, _)| *state == wanted).count();
    assert!(count(OrderState::Paid) > 100 && count(OrderState::Failed) > 0, "{before:?}");
    assert!(before.values().any(|(_, refunded)| *refunded > 0));

    assert!(raise(&deployment).contains("format level 4 is in force"));
    assert!(raise(&deployment).contains("format level 4 is in force"), "it may be said twice");
    let held =
        |shard| deployment.labelled_metric("orders_in_memory", &format!("shard=\"{shard}\""));
    wait_until("old payments leave memory", || (0..64).map(held).sum::<u64>() < 50);
    let m = merchant(&deployment, 0);
    let new = pay(&m, "new-1", 900);
    let paid = ask(&deployment, &signed_pay(&m, &new, 1));
    assert_eq!(paid.state, OrderState::Paid);
    assert!(switch.stop().success());

    let _switch = deployment.serve();
    assert_eq!((sum(&deployment, "orders"), sum(&deployment, "level")), (154, 4 * 64));
    assert_eq!(told(&deployment, &old), before, "nothing of before is told otherwise");
}
