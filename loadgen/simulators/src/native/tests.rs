use super::*;
use crate::FaultArgs;
use crate::faults::Late;
use crate::native::book::tests::request;

struct Fixture {
    channel: Rc<Channel>,
    _dir: tempfile::TempDir,
}

impl Fixture {
    fn new(faults: Faults) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let ledger = Ledger::open(dir.path(), |_| {}).ok().unwrap();
        Self { channel: Channel::new(Book::new(), ledger, faults), _dir: dir }
    }

    fn call(&self, kind: u8, n: u8) -> (Option<Injected>, Vec<ChannelReply>) {
        self.send(&ChannelRequest { time_expire_ms: u64::MAX, ..request(kind, n, 0, 100) })
    }

    fn send(&self, request: &ChannelRequest) -> (Option<Injected>, Vec<ChannelReply>) {
        let mut frame = Vec::new();
        request.encode_frame(77, &mut frame);
        let (mut replies, mut decoded) = (Vec::new(), Vec::new());
        let mut injected = None;
        let mut splitter = Splitter::new();
        let pushed = splitter.push(&frame, |header, body| {
            let state = &mut self.channel.state.borrow_mut();
            let operation = parse(header, body).unwrap();
            injected = state.respond(&operation, Instant::now(), 5, &mut replies);
        });
        pushed.unwrap();
        Splitter::new()
            .push(&replies, |header, body| {
                assert_eq!(header.correlation, 77);
                decoded.push(ChannelReply::decode(header.kind, body).unwrap());
            })
            .unwrap();
        (injected, decoded)
    }
}

#[test]
fn a_faultless_provider_replies_once_with_the_amount() {
    let sim = Fixture::new(Faults::none());
    let (injected, replies) = sim.call(kind::CHARGE, 1);
    assert_eq!((injected, replies.len()), (Some(Injected::NONE), 1));
    assert_eq!((replies[0].status, replies[0].amount), (ChannelStatus::Success, 100));
    let (_, again) = sim.call(kind::CHARGE, 1);
    assert_eq!(again[0].channel_ref, replies[0].channel_ref);
}

#[test]
fn a_drills_simulator_declines_every_other_order() {
    let sim = Fixture::new(Faults::none());
    let own = OutboundId::parse(&request(kind::CHARGE, 1, 0, 100).charge_no).unwrap().digest;
    sim.channel.state.borrow_mut().confinement = Some(Confinement::new([own].into_iter()));
    let status = |kind, n| sim.call(kind, n).1[0].status;
    assert_eq!(status(kind::CHARGE, 2), ChannelStatus::Declined);
    assert_eq!(status(kind::AUTHORISE, 3), ChannelStatus::Declined);
    assert_eq!(status(kind::QUERY, 2), ChannelStatus::NotFound);
    assert_eq!(status(kind::CHARGE, 1), ChannelStatus::Success);
    assert_eq!(sim.channel.state.borrow().book.len(), (1, 0));
}

#[test]
fn a_lost_request_leaves_nothing_and_a_lost_reply_leaves_a_charge() {
    let sim = Fixture::new(Faults { drop_request: 1.0, ..Faults::none() });
    assert!(sim.call(kind::CHARGE, 1).1.is_empty());
    assert_eq!(sim.channel.state.borrow().book.len(), (0, 0));
    let sim = Fixture::new(Faults { drop_reply: 1.0, ..Faults::none() });
    assert!(sim.call(kind::CHARGE, 1).1.is_empty());
    assert_eq!(sim.channel.state.borrow().book.len(), (1, 0));
}

#[test]
fn duplicates_declines_and_wrong_amounts_are_injected() {
    let sim = Fixture::new(Faults { duplicate: 1.0, ..Faults::none() });
    assert_eq!(sim.call(kind::CHARGE, 1).1.len(), 2);
    let sim = Fixture::new(Faults { decline: 1.0, ..Faults::none() });
    assert_eq!(sim.call(kind::CHARGE, 1).1[0].status, ChannelStatus::Declined);
    let sim = Fixture::new(Faults { wrong_amount: 1.0, ..Faults::none() });
    assert_eq!(sim.call(kind::CHARGE, 1).1[0].amount, 101);
    assert_eq!(sim.call(kind::QUERY, 1).1[0].amount, 100);
}

#[test]
fn above_the_rate_limit_the_channel_is_unavailable() {
    let sim = Fixture::new(Faults { rate_limit: Some(2), ..Faults::none() });
    let statuses: Vec<_> = (0..3).map(|n| sim.call(kind::CHARGE, n).1[0].status).collect();
    assert_eq!(statuses[2], ChannelStatus::Unavailable);
    assert_eq!(sim.channel.state.borrow().book.len(), (2, 0));
}

#[test]
fn late_replies_wait_and_foreign_ids_are_ignored() {
    let late = Some(Late::parse("100%:500").unwrap());
    let sim = Fixture::new(Faults { late, ..Faults::none() });
    assert_eq!(sim.call(kind::CHARGE, 1).0.map(|injected| injected.delay_ns), Some(500_000_000));
    let mut body = Vec::new();
    request(kind::CHARGE, 1, 0, 100).encode(&mut body);
    let at = body.windows(29).position(|text| OutboundId::parse_text(text).is_some()).unwrap();
    body[at + 26] = b'R';
    let header = |length| Header { length, kind: kind::CHARGE, flags: 0, correlation: 1 };
    assert!(parse(header(body.len() as u32), &body).is_none());
    assert!(parse(header(9), &body[..9]).is_none());
}

#[test]
fn stragglers_are_reordered_and_report_the_state_at_request_time() {
    let sim = Fixture::new(FaultArgs::parse("--stragglers=50%:uniform:2s..9s").unwrap().faults(1));
    sim.call(kind::CHARGE, 1);
    let delay_ms = |_| {
        let (injected, replies) = sim.call(kind::QUERY, 1);
        assert_eq!(replies[0].status, ChannelStatus::Success);
        injected.unwrap().delay_ns / 1_000_000
    };
    let late: Vec<u64> = (0..100).map(delay_ms).filter(|ms| *ms > 0).collect();
    assert!((35..65).contains(&late.len()), "{late:?}");
    assert!(late.iter().all(|ms| (2_000..9_000).contains(ms)) && !late.is_sorted(), "{late:?}");
}

#[test]
fn hashed_refund_ids_are_distinct_and_can_be_paid_unchecked() {
    let refunds = |plan| {
        let sim = Fixture::new(FaultArgs::parse(plan).unwrap().faults(1));
        sim.call(kind::CHARGE, 1);
        ["R0000Z", "R0000Z", "RZ0000", "R7QK2M"].map(|tail| {
            let mut sent = request(kind::REFUND, 1, 1, 50);
            let no = format!("{}{tail}", &sent.charge_no.as_str()[..26]);
            sent.refund_no = protocol::id::ChannelNo::parse(no.as_bytes()).ok();
            sim.send(&sent).1[0].amount
        })
    };
    assert_eq!(refunds(""), [50, 50, 50, 0]);
    assert_eq!(refunds("--unchecked-refunds=100%"), [50; 4]);
}

#[test]
fn a_new_plan_restarts_the_fault_clock() {
    let sim = Fixture::new(Faults::none());
    assert_eq!(sim.call(kind::CHARGE, 1).1.len(), 1);
    let outage = FaultArgs::parse("--outage=0:3600").unwrap().faults(1);
    sim.channel.state.borrow_mut().replan(outage);
    assert!(sim.call(kind::CHARGE, 2).1.is_empty(), "in an outage nothing gets a response");
    sim.channel.state.borrow_mut().replan(Faults::none());
    assert_eq!(sim.call(kind::CHARGE, 3).1.len(), 1);
}

#[test]
fn a_payer_acts_without_a_query() {
    let plan = "--payers=100%:1ms\n--unavailable=3600:7200";
    let sim = Fixture::new(FaultArgs::parse(plan).unwrap().faults(1));
    let status = |kind| sim.call(kind, 1).1[0].status;
    assert_eq!([status(kind::CHARGE), status(kind::QUERY)], [ChannelStatus::Pending; 2]);
    sim.channel.state.borrow_mut().advance(105);
    assert_eq!(status(kind::QUERY), ChannelStatus::Success);
}

#[test]
fn an_unavailable_provider_keeps_its_charges() {
    let sim = Fixture::new(Faults::none());
    sim.call(kind::CHARGE, 1);
    let unavailable = FaultArgs::parse("--unavailable=0:3600").unwrap().faults(1);
    sim.channel.state.borrow_mut().replan(unavailable);
    for (kind, n) in [(kind::QUERY, 1), (kind::REVERSE, 1), (kind::CHARGE, 2)] {
        assert_eq!(sim.call(kind, n).1[0].status, ChannelStatus::Unavailable);
    }
    sim.channel.state.borrow_mut().replan(Faults::none());
    assert_eq!(sim.call(kind::QUERY, 1).1[0].status, ChannelStatus::Success);
    assert_eq!(sim.call(kind::QUERY, 2).1[0].status, ChannelStatus::NotFound);
}
