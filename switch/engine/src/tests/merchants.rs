//! Tests of creating, replacing and suspending merchants. An entry is a merchant's definition.

use super::driver::*;
use crate::input::{AdminCommand, AdminInput, Input, Operation};
use crate::merchant::{
    AddressRange, Amounts, KeyKind, Limits, LimitsChange, Merchant, MerchantKey, MerchantStatus,
};
use crate::settings::{Edit, Owner, RewrappedKeys, Settings};
use crate::{AdminError, Engine, Given, IfExists};
use protocol::channel::ChannelStatus;
use protocol::code::{Code, OrderState};
use protocol::id::MchId;
use protocol::money::Currency;

/// Runs an operator's command and returns the response.
fn run_as(world: &mut World, operator: &str, command: AdminCommand) -> Result<String, String> {
    world.out.admin.clear();
    world.feed(Input::Admin(AdminInput { ticket: 3, operator: short(operator), command }));
    world.run_until_idle();
    world.out.admin.pop().expect("a response").1.map_err(|why| why.to_string())
}

/// Submits a command without committing it.
fn submit(world: &mut World, command: AdminCommand) {
    world.feed(Input::Admin(AdminInput { ticket: 3, operator: short("anna"), command }));
}

fn keys(byte: u8) -> Vec<MerchantKey> {
    vec![MerchantKey { key_id: 1, kind: KeyKind::Ed25519, material: vec![byte; 60] }]
}

/// A put whose other fields are all at their defaults.
fn merge(keys: Vec<MerchantKey>, given: Given) -> AdminCommand {
    let merchant = Merchant { keys, limits: Limits::default(), ..merchant() };
    AdminCommand::PutMerchant { merchant, existing: IfExists::Merged(Box::new(given)) }
}

fn new_keys(byte: u8) -> AdminCommand {
    merge(keys(byte), Given { keys: true, ..Given::default() })
}

fn limit(change: LimitsChange, until_ms: u64) -> AdminCommand {
    AdminCommand::ChangeLimits { mch_id: mch(), change, until_ms }
}

fn committed(world: &mut World) -> Merchant {
    world.run_until_idle();
    world.assert_follower_agrees();
    assert!(world.engine.leader.entries.is_empty());
    world.engine.merchant(&mch()).expect("it exists").clone()
}

fn suspend(world: &mut World, operator: &str, note: &str) -> Result<String, String> {
    let command = AdminCommand::SuspendMerchant {
        mch_id: mch(),
        note: super::driver::note(note),
        suspended: true,
    };
    run_as(world, operator, command)
}

fn resume(world: &mut World) -> Result<String, String> {
    let note = super::driver::note("");
    run_as(world, "ben", AdminCommand::SuspendMerchant { mch_id: mch(), note, suspended: false })
}

fn pay_code(world: &mut World, order_id: &str) -> Code {
    let request = world.pay(order_id, 100);
    world.run_until_idle();
    world.order_reply(request).map_or(Code::Ok, |reply| reply.code)
}

fn stored(world: &World) -> Merchant {
    world.engine.merchants().next().expect("one").clone()
}

#[test]
fn a_suspension_stops_only_new_payments() {
    let mut world = World::new();
    world.paid("paid", 100);
    let open = world.pay_until_sent("open", 100);
    let before = stored(&world);
    assert!(suspend(&mut world, "anna", "OPS-7").expect("suspended").contains("is suspended"));
    assert_eq!(pay_code(&mut world, "new"), Code::MerchantNotActive);
    assert_eq!(world.query("paid").state, OrderState::Paid);
    world.refund("paid", "r", 30);
    world.run_until_idle();
    let refund = world.sent(Operation::FollowUp);
    world.respond(&refund, ChannelStatus::Success);
    assert_eq!(world.query("paid").refunded, 30);
    world.respond(&open, ChannelStatus::Success);
    assert_eq!(world.query("open").state, OrderState::Paid, "what was accepted is finished");

    // A second suspend, a new entry and a restart all leave the suspension unchanged.
    assert!(suspend(&mut world, "ben", "other").expect("already").contains("by anna: OPS-7"));
    world.put_merchant(merchant());
    world.run_until_idle();
    world.assert_follower_agrees();
    let mut chunks = Vec::new();
    world.engine.checkpoint(&mut |chunk| chunks.push(chunk.to_vec()));
    let restored = Engine::restore(world.config.clone(), chunks).expect("sound");
    for engine in [&restored, &world.engine] {
        let merchant = engine.merchants().next().expect("one");
        let by = merchant.suspended.as_deref().expect("suspended");
        assert_eq!((by.operator, by.note.as_str()), (short("anna"), "OPS-7"));
        assert_eq!(by.since_ms, world.now.wall_us / 1000);
        assert_eq!(merchant.status_now(), MerchantStatus::Suspended);
    }
    assert_eq!(pay_code(&mut world, "new"), Code::MerchantNotActive);

    assert!(resume(&mut world).expect("resumed").contains("can accept payments again"));
    assert_eq!(stored(&world), before, "its settings are kept");
    assert_eq!(pay_code(&mut world, "new"), Code::Ok);
    assert!(resume(&mut world).expect("already").contains("is not suspended"));
    world.assert_follower_agrees();
}

/// A status in the entry can also forbid payments. A suspension leaves that status unchanged.
#[test]
fn a_dormant_and_suspended_merchant_must_be_resumed_twice() {
    let mut world = World::new();
    world.put_merchant(Merchant { status: MerchantStatus::Dormant, ..merchant() });
    world.run_until_idle();
    suspend(&mut world, "anna", "OPS-7").expect("suspended");
    assert!(resume(&mut world).expect("resumed").contains("status is dormant"));
    assert_eq!(pay_code(&mut world, "a"), Code::MerchantNotActive);
    assert!(resume(&mut world).expect("resumed").contains("can accept payments again"));
    assert_eq!(pay_code(&mut world, "a"), Code::Ok);
    world.assert_follower_agrees();
}

#[test]
fn suspending_needs_a_known_merchant() {
    let mch_id = MchId::parse(b"nobody").expect("valid");
    let command =
        AdminCommand::SuspendMerchant { mch_id, note: super::driver::note("n"), suspended: true };
    assert_eq!(run_as(&mut World::new(), "anna", command), Err("no such merchant".into()));
}

#[test]
fn an_entry_changes_only_the_fields_that_it_states() {
    let mut world = World::new();
    let own = vec![(cny(), Amounts { second_signature_from: Some(5), ..Amounts::default() })];
    let strict = Merchant {
        status: MerchantStatus::Dormant,
        keys: keys(1),
        gateways: vec![short("gw-1")],
        addresses: vec![AddressRange { address: [0; 16], prefix_len: 120 }],
        limits: Limits {
            refund_per_minute: 0,
            second_signature_from: 9,
            overrides: own,
            ..limits()
        },
        ..merchant()
    };
    world.put_merchant(strict.clone());
    submit(&mut world, new_keys(2));
    assert_eq!(committed(&mut world), Merchant { keys: keys(2), ..strict.clone() });

    let amounts = Amounts { second_signature_from: Some(0), ..Amounts::default() };
    let limits = vec![LimitsChange { amounts, ..LimitsChange::default() }];
    let given = Given { status: true, keys: true, gateways: true, addresses: true, limits };
    submit(&mut world, merge(keys(3), given));
    let limits = Limits { second_signature_from: 0, ..strict.limits };
    assert_eq!(committed(&mut world), Merchant { keys: keys(3), limits, ..merchant() });
}

/// The command of version 0.9.0 states an empty list if its file has no keys.
#[test]
fn only_a_replacement_removes_the_last_key() {
    let mut world = World::new();
    let no_keys = || merge(Vec::new(), Given { keys: true, ..Given::default() });
    run_as(&mut world, "anna", no_keys()).expect("it has no key to lose");
    run_as(&mut world, "anna", new_keys(1)).expect("its first key");
    let rejection = run_as(&mut world, "anna", no_keys()).expect_err("its last key");
    assert!(rejection.contains("--replace"), "{rejection}");
    assert_eq!(committed(&mut world).keys, keys(1));
    submit(
        &mut world,
        AdminCommand::PutMerchant { merchant: merchant(), existing: IfExists::Replaced },
    );
    assert!(committed(&mut world).keys.is_empty());
}

#[test]
fn a_stated_limit_applies_at_once_despite_a_temporary_one() {
    let mut world = World::with(config(vec![channel(1)]));
    world.put_merchant(merchant());
    let (now_ms, hour_ms) = (START_WALL / 1000, 3_600_000);
    let ban = LimitsChange { refund_per_minute: Some(0), ..LimitsChange::default() };
    let raise = LimitsChange { refund_per_minute: Some(503), burst: Some(7), ..ban };
    submit(&mut world, limit(raise, now_ms + hour_ms));
    submit(&mut world, merge(Vec::new(), Given { limits: vec![ban], ..Given::default() }));
    let after = committed(&mut world);
    let permanent = Limits { refund_per_minute: 0, ..limits() };
    assert_eq!(after.limits, permanent);
    assert_eq!(*after.limits_at(now_ms), Limits { burst: 7, ..permanent });
}

#[test]
fn an_entry_undoes_no_change_that_is_only_proposed() {
    let mut world = World::new();
    world.put_merchant(Merchant { status: MerchantStatus::Dormant, keys: keys(1), ..merchant() });
    world.run_until_idle();
    let rewrapped = Some(RewrappedKeys { seen: keys(1), new: keys(2) });
    let edit = Edit::new(Owner::Merchant(mch()), Settings::default(), Vec::new());
    submit(&mut world, AdminCommand::EditSettings(Box::new(Edit { rewrapped, ..edit })));
    submit(&mut world, limit(LimitsChange { refund_per_minute: Some(0), ..Default::default() }, 0));
    let resume = AdminCommand::SuspendMerchant { mch_id: mch(), note: note(""), suspended: false };
    submit(&mut world, resume);
    let burst = vec![LimitsChange { burst: Some(7), ..LimitsChange::default() }];
    submit(&mut world, merge(Vec::new(), Given { limits: burst, ..Given::default() }));
    submit(&mut world, merge(Vec::new(), Given::default()));
    let limits = Limits { refund_per_minute: 0, burst: 7, ..limits() };
    assert_eq!(committed(&mut world), Merchant { keys: keys(2), limits, ..merchant() });
}

#[test]
fn an_entry_keeps_temporary_limits() {
    let mut world = World::with(config(vec![channel(1)]));
    world.put_merchant(merchant());
    let hours = |count: u64| START_WALL / 1000 + count * 3_600_000;
    let ban = LimitsChange { refund_per_minute: Some(0), ..LimitsChange::default() };
    submit(&mut world, limit(ban, hours(2)));
    let amounts = Amounts { single_max: Some(4), ..Amounts::default() };
    let dinars = LimitsChange { currency: Currency::new(*b"KWD"), ..Default::default() };
    let yuan = LimitsChange { currency: Some(cny()), ..Default::default() };
    submit(&mut world, limit(LimitsChange { amounts, ..yuan }, 0));
    submit(&mut world, limit(LimitsChange { clear_overrides: true, ..yuan }, hours(1)));
    submit(&mut world, limit(LimitsChange { amounts, ..dinars }, hours(3)));
    let before = committed(&mut world);
    assert_eq!(before.temporary.len(), 3);
    submit(&mut world, new_keys(2));
    submit(&mut world, new_keys(3));
    assert_eq!(committed(&mut world), Merchant { keys: keys(3), ..before });
}

#[test]
fn a_merchant_gets_the_clusters_offset() {
    let config = crate::EngineConfig { utc_offset_min: 480, ..config(vec![channel(1)]) };
    let mut world = World::with(config);
    let limits = Limits { utc_offset_min: Limits::CLUSTER_OFFSET, ..limits() };
    world.put_merchant(Merchant { limits, ..merchant() });
    assert_eq!(committed(&mut world).limits.utc_offset_min, 480);
}

#[test]
fn an_entry_names_gateways_that_exist() {
    let mut world = World::new();
    let entry = Merchant { gateways: vec![short("gw-1"), short("gw-9")], ..merchant() };
    let put = |merchant| AdminCommand::PutMerchant { merchant, existing: IfExists::Replaced };
    let rejection = run_as(&mut world, "anna", put(entry)).expect_err("no such gateway");
    assert!(rejection.contains("gw-9"), "{rejection}");
    let entry = Merchant { gateways: vec![short("gw-1")], ..merchant() };
    assert_eq!(run_as(&mut world, "anna", put(entry)), Ok("merchant shop updated".into()));
}

#[test]
fn the_last_site_that_may_lead_cannot_be_drained() {
    let mut world = World::new();
    let drain = |site: u8, drained| AdminCommand::SetDrained {
        site,
        drained,
        others: 0b1110 & !(1 << site),
    };
    assert!(
        run_as(&mut world, "anna", drain(1, true)).expect("drained").contains("leads no shard")
    );
    // Two concurrent drains are checked as if one followed the other.
    for site in [2, 3] {
        let (ticket, operator) = (site.into(), short("anna"));
        let command = drain(site, true);
        world.feed(Input::Admin(AdminInput { ticket, operator, command }));
    }
    let (ticket, rejection) = world.out.admin.pop().expect("an immediate response");
    assert_eq!(ticket, 3);
    assert!(rejection.expect_err("the last one").to_string().contains("the last one"));
    world.run_until_idle();
    assert_eq!(world.engine.drained(), 0b110);
    assert_eq!(run_as(&mut world, "anna", drain(2, true)), Ok("site 2 is drained already".into()));
    assert_eq!(run_as(&mut world, "anna", drain(2, false)), Ok("site 2 may lead again".into()));
    assert!(run_as(&mut world, "anna", drain(3, true)).is_ok());
    world.assert_follower_agrees();
}

/// Puts an entry with this `single_max`, which is also its ticket. Nothing is committed.
fn put(world: &mut World, mch_id: &str, single_max: u64, existing: IfExists) -> MchId {
    let mch_id = MchId::parse(mch_id.as_bytes()).expect("valid");
    let limits = Limits { single_max: single_max as i64, ..limits() };
    let merchant = Merchant { mch_id, limits, ..merchant() };
    let command = AdminCommand::PutMerchant { merchant, existing };
    world.feed(Input::Admin(AdminInput { ticket: single_max, operator: short("ops"), command }));
    mch_id
}

#[test]
fn only_if_absent_keeps_a_merchant_that_is_being_created() {
    let mut world = World::new();
    world.out.admin.clear();
    let new = put(&mut world, "new", 1, IfExists::Replaced);
    put(&mut world, "other", 2, IfExists::Kept);
    put(&mut world, "new", 3, IfExists::Kept);
    put(&mut world, "new", 4, IfExists::Kept);
    assert_eq!(world.out.admin, [], "nothing is told before it is durable");
    world.run_until_idle();
    assert_eq!(world.engine.merchant(&new).expect("created").limits.single_max, 1);
    world.out.admin.sort_by_key(|(ticket, _)| *ticket);
    let texts = ["new created", "other created", "new kept as it is", "new kept as it is"];
    let texts: Vec<_> = (1..).zip(texts.map(|texts| Ok(format!("merchant {texts}")))).collect();
    assert_eq!(world.out.admin, texts);
}

#[test]
fn a_merchant_whose_creation_is_lost_is_not_reported_as_kept() {
    let mut world = World::new();
    world.out.admin.clear();
    put(&mut world, "new", 1, IfExists::Replaced);
    put(&mut world, "new", 2, IfExists::Kept);
    world.hand_over(false);
    assert_eq!(world.out.admin, [(1, Err(AdminError::NotLeader)), (2, Err(AdminError::NotLeader))]);
    let new = put(&mut world, "new", 3, IfExists::Kept);
    world.run_until_idle();
    assert_eq!(world.engine.merchant(&new).expect("created").limits.single_max, 3);
}

#[test]
fn a_merchant_that_is_being_created_does_not_lose_its_limits() {
    let mut world = World::new();
    let new = put(&mut world, "new", 1, IfExists::Replaced);
    put(&mut world, "new", 2, IfExists::Merged(Box::default()));
    world.run_until_idle();
    assert_eq!(world.engine.merchant(&new).expect("created").limits.single_max, 1);
}
