//! Tests of the `settings` log record, which changes settings and can create a merchant.

use super::driver::*;
use crate::input::{AdminCommand, AdminInput, Input};
use crate::keys::{Slot, Version};
use crate::merchant::{KeyKind, Merchant, MerchantKey};
use crate::record::Records;
use crate::settings::{Change, Edit, Kind, Owner, RewrappedKeys, Settings};
use crate::{Engine, IfExists, RejectKind};
use protocol::id::MchId;

const CONFLICT: &str = RejectKind::Conflict.message();

/// Submits an edit without committing it.
fn send(world: &mut World, edit: Edit) -> Result<(), String> {
    world.out.admin.clear();
    let command = AdminCommand::EditSettings(Box::new(edit));
    world.feed(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
    world.out.admin.pop().map_or(Ok(()), |(_, result)| Err(result.unwrap_err().to_string()))
}

fn edit(world: &World, owner: Owner, change: Change) -> Edit {
    Edit::new(owner, world.engine.settings(owner).unwrap().clone(), vec![change])
}

fn commit(world: &mut World, owner: Owner, change: Change) -> Result<(), String> {
    let edit = edit(world, owner, change);
    send(world, edit).inspect(|()| world.run_until_idle())
}

fn token(name: &str) -> Change {
    Change::set(Kind::Token, name, "\"label\"", b"hidden")
}

fn creation() -> Edit {
    let mch_id = MchId::parse(b"new").unwrap();
    let changes = vec![token("a"), Change::set(Kind::Name, "", "朝阳咖啡", b"")];
    Edit {
        entry: Some(Merchant { mch_id, ..merchant() }),
        accounts: vec![(short("wechatpay"), "19/20".into())],
        ..Edit::new(Owner::Merchant(mch_id), Settings::default(), changes)
    }
}

fn restored(world: &World) -> Engine {
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    Engine::restore(world.config.clone(), chunks).unwrap()
}

#[test]
fn acceptances_leave_the_other_settings_their_space_and_fit_a_checkpoint() {
    let (mut world, value) = (World::new(), "x".repeat(1_015));
    let mut add = |kind, at: usize| {
        commit(&mut world, Owner::CLUSTER, Change::set(kind, &format!("{at:03}"), &value, b""))
    };
    (0..96).for_each(|at| add(Kind::Acceptance, at).unwrap());
    (0..128).for_each(|at| add(Kind::Policy, at).unwrap());
    assert!(add(Kind::Acceptance, 200).is_err() && add(Kind::Policy, 200).is_err());
    assert_eq!(restored(&world).settings(Owner::CLUSTER), world.engine.settings(Owner::CLUSTER));
}

#[test]
fn one_record_creates_a_merchant_with_its_accounts_and_settings() {
    let mut world = World::new();
    world.out.merchants.clear();
    send(&mut world, creation()).unwrap();
    let block = world.propose();
    let records: Vec<_> = Records::new(&block).unwrap().map(Result::unwrap).collect();
    assert_eq!(records.len(), 1);
    let mut dump = String::new();
    records[0].to_json(&mut dump);
    let end = r#""accounts":[{"service":"wechatpay","account":"19/20"}],"settings":[{"kind":"token","name":"a","value":"\"label\""},{"kind":"name","name":"","value":"朝阳咖啡"}]}"#;
    assert!(dump.ends_with(end) && dump.contains(r#""kind":"merchant""#), "{dump}");

    world.apply(&block);
    let reported: Vec<_> = world.out.merchants.iter().map(Merchant::name).collect();
    assert_eq!(reported, [Some("朝阳咖啡")]);
    assert_eq!(world.engine.own_account(creation().owner, &short("wechatpay")), Some("19/20"));
    assert_eq!(send(&mut world, creation()).unwrap_err(), RejectKind::MerchantExists.message());
    world.assert_follower_agrees();
}

#[test]
fn a_proposed_creation_is_neither_replaced_nor_reported_as_existing() {
    let mut world = World::new();
    send(&mut world, creation()).unwrap();
    assert_eq!(send(&mut world, creation()).unwrap_err(), CONFLICT);
    world.hand_over(false);
    send(&mut world, creation()).unwrap();
    let merchant = creation().entry.unwrap();
    let command = AdminCommand::PutMerchant { merchant, existing: IfExists::Kept };
    world.feed(Input::Admin(AdminInput { ticket: 4, operator: short("ben"), command }));
    world.run_until_idle();
    let (created, kept) = ("merchant new created", "merchant new kept as it is");
    assert_eq!(world.out.admin, [(3, Ok(created.to_owned())), (4, Ok(kept.to_owned()))]);
}

#[test]
fn settings_survive_a_new_entry_and_a_checkpoint() {
    for owner in [Owner::Merchant(mch()), Owner::CLUSTER] {
        let mut world = World::new();
        for change in [token("c"), token("a"), token("b"), Change::remove(Kind::Token, "b")] {
            commit(&mut world, owner, change).unwrap();
        }
        world.put_merchant(merchant());
        world.run_until_idle();
        world.assert_follower_agrees();
        let engine = restored(&world);
        let settings: Vec<_> = engine.settings(owner).unwrap().iter().collect();
        assert_eq!(settings, [token("a").setting(), token("c").setting()]);
    }
}

#[test]
fn an_edit_of_outdated_state_is_rejected() {
    let (mut world, owner) = (World::new(), Owner::Merchant(mch()));
    let [first, second] = ["a", "b"].map(|name| edit(&world, owner, token(name)));
    send(&mut world, first).unwrap();
    assert_eq!(send(&mut world, second.clone()).unwrap_err(), CONFLICT, "one is proposed");
    world.run_until_idle();
    assert_eq!(send(&mut world, second).unwrap_err(), CONFLICT, "it is applied");

    let [wrong, right] = ["19", ""].map(|seen| Edit {
        seen_account: Some((short("wechatpay"), seen.into())),
        ..edit(&world, owner, token("b"))
    });
    assert!(send(&mut world, wrong).unwrap_err().ends_with("the account at wechatpay"));
    send(&mut world, right).unwrap();
}

#[test]
fn settings_always_fit_into_a_record_and_a_checkpoint() {
    let (mut world, owner) = (World::new(), Owner::CLUSTER);
    let large =
        |name: usize, bytes| Change::set(Kind::Staff, &name.to_string(), "", &vec![0; bytes]);
    assert!(commit(&mut world, owner, large(0, 1 << 16)).is_err());
    assert!(commit(&mut world, owner, token(&"n".repeat(256))).is_err());
    let stored = (0..20).filter(|name| commit(&mut world, owner, large(*name, 16_000)).is_ok());
    assert_eq!(stored.count(), 8);
    assert_eq!(restored(&world).state_hash(), world.engine.state_hash());
}

#[test]
fn a_rewrap_never_brings_back_a_replaced_key() {
    let keys = |byte| vec![MerchantKey { key_id: 1, kind: KeyKind::Ed25519, material: vec![byte] }];
    let rewrap = |seen, new| Edit {
        rewrapped: Some(RewrappedKeys { seen: keys(seen), new: keys(new) }),
        ..Edit::new(Owner::Merchant(mch()), Settings::default(), Vec::new())
    };
    let mut world = World::new();
    world.put_merchant(Merchant { keys: keys(1), ..merchant() });
    world.run_until_idle();

    world.put_merchant(Merchant { keys: keys(2), ..merchant() });
    assert_eq!(send(&mut world, rewrap(1, 9)).unwrap_err(), CONFLICT, "it is proposed");
    world.run_until_idle();
    assert_eq!(send(&mut world, rewrap(1, 9)).unwrap_err(), CONFLICT, "it is applied");

    send(&mut world, rewrap(2, 9)).unwrap();
    world.run_until_idle();
    world.assert_follower_agrees();
    assert_eq!(restored(&world).merchant(&mch()), Some(&Merchant { keys: keys(9), ..merchant() }));
}

/// Returns an edit that stores 20 KiB of keys for an account, or removes them without a version.
fn keys_edit(world: &World, account: usize, version: Option<u64>) -> Edit {
    let version = version.map(|id| Version { id, details: "{}", wrapped: &[7; 20 << 10] });
    let seen = world.engine.stored_keys().slots(&format!("alipay/{account}"));
    Edit::new(
        Owner::CLUSTER,
        seen,
        vec![Slot::Current.change("alipay", &account.to_string(), version)],
    )
}

fn store_keys(world: &mut World, account: usize, version: Option<u64>) {
    let edit = keys_edit(world, account, version);
    send(world, edit).unwrap();
    world.run_until_idle();
}

#[test]
fn provider_keys_need_an_unchanged_account() {
    let mut world = World::new();
    let [first, stale, other] = [1, 1, 2].map(|account| keys_edit(&world, account, Some(5)));
    let changes = [first.changes.clone(), vec![token("a")]].concat();
    assert!(send(&mut world, Edit { changes, ..first.clone() }).is_err());
    assert!(send(&mut world, Edit { owner: Owner::Merchant(mch()), ..first.clone() }).is_err());
    send(&mut world, first).unwrap();
    assert_eq!(send(&mut world, stale.clone()).unwrap_err(), CONFLICT, "it is proposed");
    world.run_until_idle();
    assert_eq!(send(&mut world, stale).unwrap_err(), CONFLICT, "it is applied");
    send(&mut world, other).unwrap();
    world.run_until_idle();
    store_keys(&mut world, 1, None);
    world.assert_follower_agrees();
    assert_eq!(Vec::from_iter(restored(&world).stored_keys().accounts("alipay")), ["2"]);
}

#[test]
fn a_checkpoint_has_the_provider_keys_of_its_start_and_writes_them_in_slices() {
    let (mut world, mut chunks) = (World::new(), Vec::new());
    (0..40).for_each(|account| store_keys(&mut world, account, Some(1)));
    let (hash, mut slices) = (world.engine.state_hash(), 0);
    let sink = &mut |chunk: &[u8]| chunks.push(chunk.to_vec());
    world.engine.begin_checkpoint(sink);
    while world.engine.checkpoint_slice(256, sink) == crate::CheckpointProgress::More {
        slices += 1;
        store_keys(&mut world, 40 - slices, (slices % 2 == 0).then_some(2));
    }
    assert!(slices >= 9, "{slices}");
    let restored = Engine::restore(world.config.clone(), chunks).unwrap();
    assert_eq!((restored.state_hash(), restored.stored_keys().all().count()), (hash, 40));
}
