//! Tests the link's thread against a mock host and a mock vault on loopback.

use super::outstanding::Outstanding;
use super::*;
use crate::channel::iso8583::testing::{
    ASCII, CARD, Fields, PAN, POSTILION, acquirer, fields_of, frame, send,
};
use crate::channel::iso8583::{Acquirer, Call};
use crate::engine::input::{Evidence, Phase};
use crate::link::links::{AnyLink, Links};
use crate::link::send_by::SendBy;
use crate::link::send_by::testing::Machine;
use crate::serve::testing::{Cluster, Node};
use Operation::{Charge, FollowUp, Reverse};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const TIMEOUT: Duration = Duration::from_secs(60);

async fn soon<T>(awaited: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, awaited).await.expect("it never comes")
}

struct Rig {
    hosts: [TcpListener; 2],
    vault: TcpListener,
    state: Arc<ProviderState>,
    view: Arc<ClusterView>,
    commands: mpsc::UnboundedSender<Command>,
    events: mpsc::UnboundedReceiver<Event>,
}

/// The host's end of a connection.
struct Host(TcpStream, Acquirer);

impl Rig {
    /// Starts with these settings prepended to the example profile.
    async fn start(keys: &str) -> Self {
        Self::with_profile(&format!("{keys}\n{ASCII}")).await
    }

    async fn with_profile(profile: &str) -> Self {
        Self::with_settings(profile, |_| {}).await
    }

    async fn with_settings(profile: &str, change: fn(&mut Settings)) -> Self {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (hosts, vault) = ([bind().await, bind().await], bind().await);
        let [first, second, of_vault] =
            [&hosts[0], &hosts[1], &vault].map(|it| it.local_addr().unwrap());
        let entry = format!(
            "number = 1\nname = 'cards'\nkind = 'iso8583'\nproduct = 'purchase'\nkeys = '-'\n\
             access = ['tcp://{first}', 'tcp://{second}']\nvault.access = 'http://{of_vault}'\n\
             terminals = ['*']\ncurrencies.EUR = 978\nrefunds = 'advice'"
        );
        let channel: ChannelSection = toml::from_str(&entry).unwrap();
        let cards = channel.cards.as_ref().unwrap();
        let state = Arc::<ProviderState>::default();
        let view = Arc::new(ClusterView::new(2, 3, 2));
        for shard in 0..2 {
            view.publish_leader(shard, 1, 2);
            view.publish_lease(shard, u64::MAX);
        }
        let mut settings =
            Settings::new(&channel, cards, 2, 3, Arc::clone(&state), Arc::clone(&view));
        change(&mut settings);
        let (tls, (sender, events)) =
            (CardTls::read(&channel, cards).unwrap(), mpsc::unbounded_channel());
        let commands = host::start(settings, acquirer(profile), tls, sender).unwrap();
        Self { hosts, vault, state, view, commands, events }
    }

    async fn accept(&self, at: usize) -> Host {
        Host(soon(self.hosts[at].accept()).await.unwrap().0, acquirer(ASCII))
    }

    /// Responds to the next sign-on at an address.
    async fn sign_on(&mut self, at: usize, code: &str) -> Host {
        let mut host = self.accept(at).await;
        let request = host.read(800).await;
        let trace: u32 = request[&11].parse().unwrap();
        assert_eq!((&*request[&70], trace / 10_000, trace % 3), ("001", 99, 2));
        host.write(810, &request, code).await;
        self.expect(&[if code == "00" { "Up(true)" } else { "Up(false)" }]).await;
        host
    }

    fn request(&self, send: Send, hold: Duration) {
        let command = Command::Request(send.into(), SendBy::after(hold));
        assert!(self.commands.send(command).is_ok());
    }

    /// Responds to the next request to the vault, and returns that request.
    async fn serve_vault(&self, status: u16, body: &str) -> String {
        let (mut stream, mut call) = (soon(self.vault.accept()).await.unwrap().0, Vec::new());
        while !call.ends_with(if call.starts_with(b"GET") { &b"\r\n\r\n"[..] } else { b"}" }) {
            assert!(soon(stream.read_buf(&mut call)).await.unwrap() > 0);
        }
        let head =
            format!("HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        String::from_utf8(call).unwrap()
    }

    /// Sends a purchase, which must be the host's next message, and returns its fields.
    async fn purchase(&self, host: &mut Host, trace: u32) -> Fields {
        self.request(send(Charge, trace, false), TIMEOUT);
        self.serve_vault(200, CARD).await;
        let fields = host.read(200).await;
        assert_eq!((&*fields[&2], fields[&11].parse()), (PAN, Ok(trace)));
        fields
    }

    /// Skips events until the link reports this health.
    async fn await_health(&mut self, is_down: bool, is_silent: bool) {
        let is_match = |event| matches!(event, Event::Health(it) if (it.is_down, it.is_silent) == (is_down, is_silent));
        soon(async { while !is_match(self.events.recv().await.unwrap()) {} }).await;
    }

    async fn fail_at_vault(&self, purchases: u32) {
        (1..=purchases).for_each(|trace| self.request(send(Charge, trace, false), TIMEOUT));
        for _ in 0..purchases {
            assert!(self.serve_vault(500, "").await.starts_with("POST /card "));
        }
    }

    /// The next event, apart from the periodic reports of health.
    async fn event(&mut self) -> Event {
        loop {
            match soon(self.events.recv()).await.unwrap() {
                Event::Health(_) => {}
                event => return event,
            }
        }
    }

    async fn expect(&mut self, expected: &[&str]) {
        for expected in expected {
            let actual = match self.event().await {
                Event::Evidence(id, Evidence::Response { status, detail, .. }) => {
                    format!("{} {status:?} {detail}", id.sequence)
                }
                Event::Evidence(id, evidence) => format!("{} {evidence:?}", id.sequence),
                other => format!("{other:?}"),
            };
            assert_eq!(actual, *expected);
        }
    }
}

impl Host {
    async fn read(&mut self, mti: u16) -> Fields {
        let mut bytes = vec![0; soon(self.0.read_u16()).await.unwrap().into()];
        self.0.read_exact(&mut bytes).await.unwrap();
        let message = self.1.profile.decode(&bytes).unwrap();
        assert_eq!(message.mti, mti);
        fields_of(&message)
    }

    async fn write(&mut self, mti: u16, fields: &Fields, code: &str) {
        self.0.write_all(&frame(&self.1, mti, fields, &[(39, code)])).await.unwrap();
    }
}

#[tokio::test]
async fn reordered_and_split_responses_match_and_bad_frames_are_dropped() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    let (first, second) = (rig.purchase(&mut host, 1).await, rig.purchase(&mut host, 2).await);
    host.0.write_all(b"\0\0\0\x040210").await.unwrap();
    host.write(430, &first, "00").await;
    let last = frame(&host.1, 210, &first, &[(39, "00")]);
    let both = [&frame(&host.1, 210, &second, &[(39, "51")])[..], &last[..1]].concat();
    host.0.write_all(&both).await.unwrap();
    rig.expect(&["FrameDropped", "FrameDropped", "2 Declined 1"]).await;
    host.0.write_all(&last[1..]).await.unwrap();
    rig.expect(&["1 Success 0"]).await;
}

#[tokio::test]
async fn an_invalid_merchant_is_marked_for_routing() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    let purchase = rig.purchase(&mut host, 1).await;
    host.write(210, &purchase, "03").await;
    rig.expect(&[&format!("1 Declined {}", Evidence::ACCOUNT_BLAMED)]).await;
}

#[tokio::test]
async fn a_bad_length_or_a_cut_frame_loses_the_purchase_and_it_is_not_written_again() {
    for (bytes, closes) in
        [(&b"\xff\xff"[..], false), (b"\0\x400210", true), (b"\0\x400210", false)]
    {
        let mut rig = Rig::start("echo_timeout_ms = 3000\necho_after_ms = 3600000").await;
        let mut host = rig.sign_on(0, "00").await;
        let lost = rig.purchase(&mut host, 1).await;
        host.0.write_all(bytes).await.unwrap();
        if closes {
            drop(host);
        }
        rig.expect(&["Up(false)", "1 Lost"]).await;
        let mut standby = rig.sign_on(1, "00").await;
        rig.purchase(&mut standby, 2).await;
        standby.write(210, &lost, "00").await;
        rig.expect(&["1 Success 0"]).await;
    }
}

#[tokio::test]
async fn a_purchase_that_waits_for_the_vault_during_a_suspend_is_not_sent() {
    let Some(machine) = Machine::isolate() else { return };
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    rig.request(send(Charge, 1, false), TIMEOUT);
    let (mut vault, mut call) = (soon(rig.vault.accept()).await.unwrap().0, Vec::new());
    while !call.ends_with(b"}") {
        assert!(soon(vault.read_buf(&mut call)).await.unwrap() > 0);
    }
    machine.suspend_for_an_hour();
    let head = format!("HTTP/1.1 200 -\r\nconnection: close\r\ncontent-length: {}", CARD.len());
    // The link may have noticed the deadline already, and hung up.
    let _ = vault.write_all(format!("{head}\r\n\r\n{CARD}").as_bytes()).await;
    rig.expect(&["1 NotSent"]).await;
    rig.purchase(&mut host, 2).await;
}

#[tokio::test]
async fn after_the_vault_a_request_waits_for_the_lease_until_its_deadline() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    rig.view.publish_lease(0, 0);
    let mut of_other_shard = send(Charge, 3, false);
    of_other_shard.operation.shard = 1;
    for (send, hold) in [
        (send(FollowUp, 1, false), TIMEOUT),
        (send(Charge, 2, false), Duration::from_secs(2)),
        (of_other_shard, TIMEOUT),
    ] {
        rig.request(send, hold);
        rig.serve_vault(200, CARD).await;
        if hold != TIMEOUT {
            rig.expect(&["2 NotSent"]).await;
        }
    }
    assert_eq!(host.read(200).await[&11].parse(), Ok(3));
    rig.view.publish_lease(0, u64::MAX);
    host.read(220).await;
}

#[tokio::test]
async fn only_a_purchase_that_was_handed_over_outlasts_its_term() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    // The lease is that of a later term.
    rig.view.publish_leader(0, 3, 2);
    for (operation, handed_over) in [(Charge, 0), (FollowUp, 0), (FollowUp, 1)] {
        rig.view.publish_handover(0, handed_over);
        rig.request(send(operation, 1, false), 2 * TIMEOUT);
        rig.serve_vault(200, CARD).await;
        rig.expect(&["1 NotSent"]).await;
    }
    rig.purchase(&mut host, 2).await;
}

#[test]
fn the_gate_reports_a_refund_of_an_ended_term_for_the_successor() {
    let (mut gate, mut reported) = (crate::queues::lease_gate::LeaseGate::default(), Vec::new());
    [FollowUp, Reverse].into_iter().for_each(|it| gate.push(&send(it, 1, false)));
    gate.release(&ClusterView::new(1, 3, 1), 0, |send, _| reported.push(send.operation.operation));
    assert_eq!(reported, [FollowUp]);
}

#[tokio::test]
async fn the_return_to_the_first_address_loses_no_purchase() {
    let mut rig = Rig::start("").await;
    rig.sign_on(0, "91").await;
    let mut standby = rig.sign_on(1, "00").await;
    let open = rig.purchase(&mut standby, 1).await;
    let mut first = rig.sign_on(0, "00").await;
    rig.purchase(&mut first, 2).await;
    standby.write(210, &open, "00").await;
    rig.expect(&["1 Success 0"]).await;
}

#[tokio::test]
async fn two_missed_echoes_close_the_connection() {
    let mut rig = Rig::start("echo_after_ms = 100\necho_timeout_ms = 2000").await;
    let mut host = rig.sign_on(0, "00").await;
    let echo = host.read(800).await;
    host.write(810, &echo, "00").await;
    for _ in 0..2 {
        assert_eq!(host.read(800).await[&70], "301");
    }
    assert!(soon(host.0.read_u8()).await.is_err());
    rig.expect(&["Up(false)"]).await;
}

#[tokio::test]
async fn the_hosts_network_messages_get_responses() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    for (function, code) in [("301", "00"), ("101", "40"), ("002", "00")] {
        let request = frame(&host.1, 800, &Fields::new(), &[(11, "7"), (70, function)]);
        host.0.write_all(&request).await.unwrap();
        assert!(host.read(810).await.values().eq(["000007", code, function]));
    }
    rig.expect(&["Up(false)"]).await;
}

#[tokio::test]
async fn a_site_signs_off_only_if_the_profile_requires_it() {
    for signs_off in [false, true] {
        let mut rig = Rig::start(&format!("sign_off = {signs_off}")).await;
        let mut host = rig.sign_on(0, "00").await;
        assert!(rig.commands.send(Command::SignOff(oneshot::channel().0)).is_ok());
        match signs_off {
            true => assert_eq!(host.read(800).await[&70], "002"),
            false => drop(rig.purchase(&mut host, 1).await),
        }
    }
}

#[tokio::test]
async fn nothing_is_written_without_a_card_and_only_a_purchase_is_declined_for_it() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    for (operation, purpose, status, expected) in [
        (Charge, "charge", 404, "1 Declined 3"),
        (Charge, "charge", 503, "1 NotSent"),
        (Charge, "charge", 200, "1 NotSent"),
        (Reverse, "reverse", 404, "1 NotSent"),
        (FollowUp, "refund", 404, "1 NotSent"),
    ] {
        rig.request(send(operation, 1, false), TIMEOUT);
        let call = rig.serve_vault(status, "{}").await;
        assert!(call.starts_with("POST /card ") && call.contains(purpose), "{call}");
        rig.expect(&[expected]).await;
    }
    rig.purchase(&mut host, 2).await;
    rig.request(send(Charge, 3, false), Duration::from_millis(50));
    rig.expect(&["3 NotSent"]).await;
}

#[test]
fn a_response_to_an_early_reversal_does_not_count_for_a_later_one() {
    let early = send(Reverse, 1, false);
    let key = acquirer(ASCII).key(&Call::of(&early).unwrap()).unwrap();
    let mut quiet = send(Reverse, 1, true);
    quiet.operation.phase = Phase::Quiet;
    let start = tokio::time::Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);
    for (has_response, phase) in [(true, Phase::Quiet), (false, Phase::Open)] {
        let mut all = Outstanding::new(Duration::from_secs(10), Duration::from_secs(30));
        all.insert(key.clone(), early.clone(), 0, start);
        if has_response {
            all.on_response(&key, start);
        }
        for (seconds, phase) in [(65, phase), (69, phase), (70, Phase::Quiet)] {
            all.insert(key.clone(), quiet.clone(), 0, at(seconds));
            assert_eq!(all.on_response(&key, at(seconds)).unwrap().phase, phase);
        }
        for (seconds, is_known) in [(139, true), (140, false)] {
            all.sweep(at(seconds));
            assert_eq!(all.find(&key).is_some(), is_known);
        }
    }
}

#[tokio::test]
async fn the_hosts_own_reversals_and_rejections_are_acknowledged_and_reported() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    let purchase = rig.purchase(&mut host, 1).await;
    for (mti, response) in [(9_200, None), (422, Some(432)), (423, Some(432)), (620, Some(630))] {
        host.write(mti, &purchase, "22").await;
        rig.expect(&["Objection"]).await;
        if let Some(response) = response {
            let fields = host.read(response).await;
            assert_eq!((&*fields[&39], &fields[&37]), ("00", &purchase[&37]));
        }
    }
    host.0.write_all(b"\0\x040620").await.unwrap();
    rig.expect(&["Objection", "FrameDropped"]).await;
}

#[tokio::test]
async fn a_trial_leaves_the_hosts_own_reversal_unacknowledged() {
    let mut rig = Rig::with_settings(ASCII, |settings| settings.is_trial = true).await;
    let mut host = rig.sign_on(0, "00").await;
    let purchase = rig.purchase(&mut host, 1).await;
    host.write(422, &purchase, "22").await;
    rig.expect(&["Objection"]).await;
    rig.purchase(&mut host, 2).await;
}

#[tokio::test]
async fn a_sign_on_may_use_another_field_or_be_absent() {
    let other = ASCII.replace("70 =", "3 =") + "[functions]\nsign_on = '920000'";
    let rig = Rig::with_profile(&other).await;
    let request = rig.accept(0).await.read(800).await;
    assert_eq!((&*request[&3], request.get(&70)), ("920000", None));

    let [network, codes] = ["[network]", "[codes]"].map(|table| ASCII.find(table).unwrap());
    let silent = ["sign_on = false\n", &ASCII[..network], &ASCII[codes..]].concat();
    let mut rig = Rig::with_profile(&silent).await;
    let mut host = rig.accept(0).await;
    rig.expect(&["Up(true)"]).await;
    rig.purchase(&mut host, 1).await;
}

#[tokio::test]
async fn a_fresh_reversal_keeps_its_trace_number_until_a_response() {
    let mut rig = Rig::with_profile(POSTILION).await;
    let mut host = rig.sign_on(0, "00").await;
    let purchase = rig.purchase(&mut host, 1).await;
    let reverse = async |rig: &Rig, host: &mut Host, mti| {
        rig.request(send(Reverse, 1, true), TIMEOUT);
        rig.serve_vault(200, CARD).await;
        host.read(mti).await
    };
    let first = reverse(&rig, &mut host, 420).await;
    assert!(first[&11].starts_with("99") && first[&7] != purchase[&7]);
    assert!(first[&90].starts_with(&format!("0200000001{}", purchase[&7])));
    assert_eq!(reverse(&rig, &mut host, 421).await, first);
    host.write(430, &first, "25").await;
    rig.expect(&["1 NotFound 0"]).await;
    let second = reverse(&rig, &mut host, 420).await;
    assert!(second[&11] != first[&11] && second[&90] == first[&90] && second[&12] == purchase[&12]);
}

#[tokio::test]
async fn a_purchase_that_could_take_anothers_response_is_not_sent() {
    let mut rig = Rig::start("match_fields = [11]").await;
    let mut host = rig.sign_on(0, "00").await;
    let first = rig.purchase(&mut host, 1).await;
    let mut second = send(Charge, 1, false);
    second.operation.sequence = 2;
    rig.request(second, TIMEOUT);
    rig.serve_vault(200, CARD).await;
    rig.expect(&["2 NotSent"]).await;
    host.write(210, &first, "00").await;
    rig.expect(&["1 Success 0"]).await;
}

#[tokio::test]
async fn network_trace_numbers_are_shared_with_an_added_site() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    assert!(rig.commands.send(Command::SetSiteCount(4)).is_ok());
    // Commands are handled in order.
    rig.purchase(&mut host, 1).await;
    for address in [1, 0] {
        drop(host);
        host = rig.accept(address).await;
        assert_eq!(host.read(800).await[&11].parse::<u32>().unwrap() % 4, 2);
    }
}

#[tokio::test]
async fn a_channel_counts_as_unreachable_while_its_vault_is() {
    let mut rig = Rig::start("").await;
    let _host = rig.sign_on(0, "00").await;
    for (status, is_silent) in [(503, true), (404, false)] {
        let vault =
            async { while rig.serve_vault(status, "").await.starts_with("GET /health ") {} };
        let worker = async {
            while rig.state.contact.watch(crate::clock::mono_us()) != is_silent {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            () = vault => panic!("a probe must not ask for a card"),
            () = soon(worker) => {}
        }
    }
}

#[tokio::test]
async fn a_vault_that_responds_500_is_failing_and_down_once_its_probes_start_to_fail() {
    let mut rig = Rig::start("").await;
    let _host = rig.sign_on(0, "00").await;
    // At first, a 500 may be how this vault responds to an unknown route.
    for probe_status in [500, 404] {
        rig.fail_at_vault(3).await;
        assert!(rig.serve_vault(probe_status, "").await.starts_with("GET /health "));
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    rig.fail_at_vault(3).await;
    rig.serve_vault(500, "").await;
    rig.await_health(true, false).await;
    rig.serve_vault(404, "").await;
    rig.await_health(false, false).await;
}

#[tokio::test]
async fn a_vault_that_fails_only_its_probes_gets_purchases_again() {
    let mut rig = Rig::start("").await;
    let _host = rig.sign_on(0, "00").await;
    rig.fail_at_vault(3).await;
    rig.serve_vault(503, "").await;
    rig.await_health(true, false).await;
    for _ in 0..5 {
        rig.serve_vault(503, "").await;
    }
    rig.await_health(false, false).await;
}

#[tokio::test]
async fn a_silent_session_is_reported_but_keeps_its_purchase() {
    let mut rig = Rig::start("echo_after_ms = 3600000").await;
    let mut host = rig.sign_on(0, "00").await;
    let purchase = rig.purchase(&mut host, 1).await;
    let echo = host.read(800).await;
    rig.await_health(false, true).await;
    host.write(810, &echo, "00").await;
    rig.await_health(false, false).await;
    host.write(210, &purchase, "00").await;
    rig.expect(&["1 Success 0"]).await;
}

#[tokio::test]
async fn a_blocked_terminal_is_excluded_until_its_next_approval() {
    let mut rig = Rig::start("").await;
    let mut host = rig.sign_on(0, "00").await;
    for (trace, (code, out)) in (1..).zip([("03", 0), ("51", 0), ("03", 0), ("03", 1), ("00", 0)]) {
        let purchase = rig.purchase(&mut host, trace).await;
        host.write(210, &purchase, code).await;
        rig.event().await;
        assert_eq!(rig.state.accounts_out().len(), out);
    }
}

/// A link for the terminal SHOP/T1 that has no thread, and so connects to nothing.
fn idle_link() -> AnyLink {
    let entry = "number = 1\nname = 'cards'\nkind = 'iso8583'\nproduct = 'purchase'\nkeys = '-'\n\
                 access = ['tcp://127.0.0.1:1']\nvault.access = 'http://127.0.0.1:2'\n\
                 terminals = ['SHOP/T1']\ncurrencies.EUR = 978\nrefunds = 'advice'";
    let channel: ChannelSection = toml::from_str(entry).unwrap();
    let cards: &CardSection = channel.cards.as_ref().unwrap();
    AnyLink::Cards(Rc::new(CardLink {
        requests: super::OpenRequests::new(Duration::from_secs(30), None).into(),
        cards: cards.clone(),
        contract: cards.engine(1),
        terminal_max: 8,
        timeouts: SendTimeouts::of(&channel),
        channel,
        state: Arc::default(),
        commands: mpsc::unbounded_channel().0,
        up: Cell::new(false),
        attempted: Notify::new(),
        open: RefCell::default(),
    }))
}

#[test]
fn a_terminal_may_be_assigned_to_a_new_set_before_its_channel_leaves_the_unnamed_one() {
    let site = Node::shared(Cluster::new(1).config(1));
    let links =
        Links::new(vec![idle_link()], Inbox::new(site.exchange), site.cluster_view, site.metrics);
    for (own, account, expected) in [
        ("iso8583", "SHOP/T1/5411", None),
        ("iso8583", "SHOP/T2/5411", Some("no channel has the account set iso8583:new")),
        ("iso8583:old", "SHOP/T1/5411", Some("this terminal's channel uses the set iso8583:old")),
    ] {
        let why = links.account_problem(&[own.to_owned()], "iso8583:new", account);
        assert_eq!(why.as_deref(), expected, "{own} {account}");
    }
}
