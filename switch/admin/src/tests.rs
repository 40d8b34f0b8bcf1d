use crate::api::*;
use crate::client::{Client, ClientError};
use crate::config::merchants::{KeySpec, KindSpec, LimitsSpec, MerchantSpec, StatusSpec};
use crate::console;
use crate::engine::input::{AdminCommand, Ruling};
use crate::engine::merchant::LimitsChange;
use crate::engine::{GivenUpEvents, IfExists};
use crate::init::{InitOptions, init};
use crate::secret::Kek;
use crate::testing::{site, start};
use crate::tls::{AdminTls, Credentials, Role};
use protocol::id::{MchId, ShortText};
use sha2::{Digest, Sha256};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use switch_base::hex;

fn rejection<T: std::fmt::Debug>(response: Result<T, ClientError>) -> (u16, String, String) {
    match response {
        Err(ClientError::Rejected { status, code, message, .. }) => (status, code, message),
        other => panic!("{other:?}"),
    }
}

fn merchant(id: &str, secret: String) -> MerchantSpec {
    MerchantSpec {
        id: id.to_owned(),
        status: Some(StatusSpec::Active),
        keys: Some(vec![KeySpec {
            key_id: 1,
            kind: KindSpec::HmacSha256,
            secret: Some(secret),
            public_key: None,
        }]),
        gateways: Some(vec!["gw-1".to_owned()]),
        addresses: Some(vec!["10.0.0.0/8".to_owned()]),
        limits: Some(LimitsSpec::default()),
    }
}

#[test]
fn plain_http_is_read_only() {
    let site = site();
    assert!(site.plain_get("/ready").starts_with("HTTP/1.1 200 OK"));
    assert!(site.plain_get("/metrics").ends_with("payswitch_up 1\n"));
    let status = site.plain_get("/status");
    let body = status.split_once("\r\n\r\n").unwrap().1;
    assert_eq!(serde_json::from_str::<Status>(body).unwrap().shards.len(), 12);
    for path in ["/v1/merchant?mch=M1", "/v1/in-doubt", "/v1/explain?mch=M1&out_trade_no=1"] {
        let response = site.plain_get(path);
        assert!(response.starts_with("HTTP/1.1 403"), "{path}: {response}");
        assert!(response.contains("client_certificate_required"), "{path}: {response}");
    }
    for path in ["/v1/merchant", "/v1/limit", "/v1/decide"] {
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{{}}"
        );
        let response = site.plain(request.as_bytes());
        assert!(response.starts_with("HTTP/1.1 403"), "{path}: {response}");
    }
    assert!(site.plain_get("/v1/other").starts_with("HTTP/1.1 404"));
    let response = site.plain(b"DELETE /status HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
    assert!(response.starts_with("HTTP/1.1 405"), "{response}");
    assert!(site.control.commands.lock().unwrap().is_empty());
}

#[test]
fn a_command_waits_for_an_election_but_not_for_ever() {
    let site = site();
    let drain = |leaderless| {
        *site.control.leaderless.lock().unwrap() = leaderless;
        site.operator()
            .post::<Done>("/v1/drain", &DrainRequest { site: 1, drained: true, force: false })
    };
    drain(1).unwrap();
    assert_eq!(rejection(drain(u32::MAX)).1, "no_leader");
    assert_eq!(site.commands(), 1);
}

#[test]
fn staffs_queries_of_agreements_are_limited() {
    let site = site();
    let (operator, path) =
        (site.operator(), "/v1/merchant/agreement?mch=M1&sign_scene=1&signing_id=a");
    let is_limited = |_| rejection(operator.get::<serde_json::Value>(path)).1 == "rate_limited";
    let admitted = (0..1_000).position(is_limited);
    assert!(admitted >= Some(60), "{admitted:?}");
}

#[test]
fn an_unready_site_reports_the_reason() {
    let site = site();
    *site.control.not_ready.lock().unwrap() = Some("replaying the log".to_owned());
    let response = site.plain_get("/ready");
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    assert!(response.ends_with("not ready: replaying the log\n"), "{response}");
    assert!(site.plain_get("/ready?for=payments").starts_with("HTTP/1.1 503"));
    assert!(site.plain_get("/ready?for=queries").starts_with("HTTP/1.1 200"));
    assert!(site.plain_get("/ready?for=money").starts_with("HTTP/1.1 400"));
}

#[test]
fn a_browser_gets_a_page_and_a_program_the_paths() {
    let site = site();
    let get = |accept: &str| {
        let head = format!("GET / HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\n");
        site.plain(format!("{head}connection: close\r\n\r\n").as_bytes())
    };
    assert!(get("*/*").ends_with("\r\n\r\n/ready\n/status\n/metrics\n/v1/live\n"));
    let page = get("text/html,*/*;q=0.8");
    assert!(page.contains("content-security-policy: default-src 'none'"), "{page}");
    assert!(page.contains("cache-control: no-cache"), "{page}");
    let named: Vec<_> = page.split('"').filter(|part| part.starts_with("/assets/")).collect();
    assert_eq!(named.len(), 5, "{page}");
    for path in &named {
        assert!(site.plain_get(path).contains("max-age=31536000, immutable"), "{path}");
    }
    let (folder, _) = named[0].rsplit_once('/').unwrap();
    for (name, content) in console::ASSETS.files() {
        assert!(site.plain_get(&format!("{folder}/{name}")).ends_with(content), "{name}");
        let fixed = site.plain_get(&format!("/assets/{name}"));
        assert!(fixed.contains("cache-control: no-cache") && fixed.ends_with(content));
    }
    let other = site.plain_get("/assets/0123456789abcdef/page.js");
    assert!(other.starts_with("HTTP/1.1 404") && other.contains("no-store"), "{other}");
    assert!(site.plain_get("/status").contains("cache-control: no-store"));
}

#[test]
fn vendored_files_match_the_registry() {
    let mut found = 0;
    for (name, content) in console::ASSETS.files() {
        let sum = hex::encode(&Sha256::digest(content.as_bytes()));
        found += usize::from(console::LICENSES.contains(&format!("{sum}  {name}")));
    }
    assert_eq!(found, 3);
}

#[test]
fn the_console_and_status_show_problems_and_their_start() {
    let site = site();
    let live = || {
        let response = site.plain_get("/v1/live");
        let body = response.split_once("\r\n\r\n").unwrap().1;
        serde_json::from_str::<serde_json::Value>(body).unwrap()["own"].clone()
    };
    assert_eq!(live()["events"][0]["text"], "started");
    assert_eq!(live()["events"][1]["text"], "leads shard 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11");
    assert_eq!(live()["status"]["alarms"], serde_json::json!([]));
    let reason = |reason: &str| *site.control.not_ready.lock().unwrap() = Some(reason.to_owned());
    reason("replaying the log");
    let first = live()["status"]["alarms"][0].clone();
    assert_eq!(first["text"], "site 1 is not accepting new payments: replaying the log");
    assert_eq!((&first["name"], &first["severity"]), (&"NotReady".into(), &"page".into()));
    reason("the site stops");
    let status: Status = site.operator().get("/status").unwrap();
    let alarm = &status.alarms[0];
    assert!(alarm.text.ends_with("the site stops"));
    assert_eq!(first["since_ms"], alarm.since_ms, "another reason is the same trouble");
    let suspend = SuspendRequest { mch: "M1".into(), suspended: true, note: "OPS-7".into() };
    let _: Done = site.operator().post("/v1/merchant/suspend", &suspend).unwrap();
    assert_eq!(live()["events"][2]["text"], "suspended merchant M1");
    assert!(site.plain_get("/v1/live?since=x").starts_with("HTTP/1.1 400"));
}

#[test]
fn garbage_closes_only_its_own_connection() {
    let site = site();
    assert!(site.plain(b"\x16\x03\x01 this is not http\r\n\r\n").starts_with("HTTP/1.1 400"));
    let mut long = b"GET /status HTTP/1.1\r\nx: ".to_vec();
    long.resize(64 << 10, b'a');
    long.extend_from_slice(b"\r\n\r\n");
    let mut stream = TcpStream::connect(site.server.plain_address()).unwrap();
    // The server may close before everything is written, which is fine.
    let _ = stream.write_all(&long);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    assert!(response.is_empty() || response.starts_with(b"HTTP/1.1 431"));
    assert!(site.plain_get("/ready").starts_with("HTTP/1.1 200"));
}

#[test]
fn operators_change_merchants_and_limits() {
    let site = site();
    let operator = site.operator();
    let secret = "5ec7e7".repeat(10) + "abcd";
    let done: Done = operator.post("/v1/merchant", &merchant("M7", secret.clone())).unwrap();
    assert_eq!(done.done, "done so");
    let view: MerchantView = operator.get("/v1/merchant?mch=M7").unwrap();
    assert_eq!((view.keys[0].key_id, view.addresses[0].as_str()), (1, "10.0.0.0/8"));
    let request =
        LimitRequest { mch: "M7".to_owned(), pay_per_minute: Some(9), ..Default::default() };
    let _: Done = operator.post("/v1/limit", &request).unwrap();

    let commands = site.control.commands.lock().unwrap();
    let (name, AdminCommand::PutMerchant { merchant, existing: IfExists::Merged(_) }) =
        &commands[0]
    else {
        panic!("{:?}", commands[0])
    };
    assert_eq!(name.as_str(), "admin");
    let material = &merchant.keys[0].material;
    let clear = hex::decode(&secret).unwrap();
    assert!(!material.windows(clear.len()).any(|window| window == clear));
    let kek = Kek::load(&site.config.keys.kek).unwrap();
    assert_eq!(kek.unwrap(&merchant.mch_id, &merchant.keys[0]).unwrap().expose(), clear);
    let AdminCommand::ChangeLimits { change, until_ms: 0, .. } = &commands[1].1 else { panic!() };
    let expected = LimitsChange { pay_per_minute: Some(9), ..LimitsChange::default() };
    assert_eq!(*change, expected, "what is not named is not touched");
    drop(commands);
    let request = LimitRequest {
        mch: "M7".to_owned(),
        daily_cap: Some(-1),
        currency: Some("CNX".to_owned()),
        utc_offset: Some("8".to_owned()),
        ..Default::default()
    };
    let (status, _, message) = rejection(operator.post::<Done>("/v1/limit", &request));
    assert_eq!(status, 400);
    assert!(["daily_cap", "CNX", "utc_offset"].iter().all(|at| message.contains(at)), "{message}");
}

/// Each entry of a request gets its own result, and an invalid entry does not block the others.
#[test]
fn operators_put_many_merchants_at_once() {
    let site = site();
    let operator = site.operator();
    let secret = "5ec7e7".repeat(10) + "abcd";
    let mut merchants: Vec<_> =
        (0..300).map(|at| merchant(&format!("M{at}"), secret.clone())).collect();
    merchants[7].keys.as_mut().unwrap()[0].key_id = 0;
    merchants[8].keys = None;
    let request = MerchantsRequest { merchants };
    let path = "/v1/merchants";
    let responses: Vec<EntryResponse> = operator.post(path, &request).unwrap();
    assert_eq!(responses.len(), 300);
    assert!(responses.iter().enumerate().all(|(at, response)| response.id == format!("M{at}")));
    let rejected: Vec<_> = responses.iter().filter(|response| response.error.is_some()).collect();
    assert_eq!((rejected.len(), rejected[0].id.as_str()), (1, "M7"));
    assert!(rejected[0].error.as_ref().unwrap().message.contains("keys[0].key_id"));
    let commands = site.control.commands.lock().unwrap();
    let states_keys = |at: usize| match &commands[at].1 {
        AdminCommand::PutMerchant { existing: IfExists::Merged(given), .. } => given.keys,
        other => panic!("{other:?}"),
    };
    assert_eq!(commands.len(), 299);
    assert!(states_keys(6) && !states_keys(7));
}

#[test]
fn operators_suspend_merchants() {
    let site = site();
    let operator = site.operator();
    let mut request = SuspendRequest { mch: "M1".into(), suspended: true, note: String::new() };
    let path = "/v1/merchant/suspend";
    assert_eq!(rejection(operator.post::<Done>(path, &request)).0, 400, "somebody will ask why");
    request.note = "OPS-7".to_owned();
    let _: Done = operator.post(path, &request).unwrap();
    let commands = site.control.commands.lock().unwrap();
    let note = crate::engine::text::Note::parse("OPS-7").unwrap();
    let mch_id = MchId::parse(b"M1").unwrap();
    assert_eq!(commands[0].1, AdminCommand::SuspendMerchant { mch_id, note, suspended: true });
}

#[test]
fn operators_see_and_rename_channels() {
    let site = site();
    let operator = site.operator();
    let known: Vec<KnownChannel> = operator.get("/v1/channel").unwrap();
    assert_eq!((known[0].name.as_str(), known[0].open), ("wallet", 3));
    let request = ChannelRequest { channel: 1, name: "purse".to_owned() };
    let _: Done = operator.post("/v1/channel", &request).unwrap();
    let name = ShortText::new(b"purse").unwrap();
    let commands = site.control.commands.lock().unwrap();
    assert_eq!(commands[0].1, AdminCommand::RenameChannel { channel: 1, name });
}

#[test]
fn operators_move_leadership() {
    let site = site();
    let operator = site.operator();
    let request = DrainRequest { site: 2, drained: true, force: false };
    let _: Done = operator.post("/v1/drain", &request).unwrap();
    let commands = site.control.commands.lock().unwrap();
    assert_eq!(commands[0].1, AdminCommand::SetDrained { site: 2, drained: true, others: 0 });
    let request = TransferRequest { shard: 0, site: 3 };
    let query = QueryChannelRequest { channel: 2 };
    let done: Done = operator.post("/v1/ask", &query).unwrap();
    assert!(done.done.ends_with("asks channel 2"), "{}", done.done);
    let done: Done = operator.post("/v1/transfer", &request).unwrap();
    assert_eq!(done.done, "shard 0 goes to site 3");
    let request = TransferRequest { shard: 1, site: 3 };
    match operator.post::<Done>("/v1/transfer", &request) {
        Err(ClientError::Rejected { leader: Some(2), code, .. }) => assert_eq!(code, "not_leader"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_single_voter_needs_confirmation() {
    let site = site();
    let step = |voters: &[u16], single_voter| {
        let step = crate::api::SwitchStep { shard: 0, voters: voters.to_vec(), single_voter };
        site.operator().post::<MemberProgress>("/v1/switch/step", &step)
    };
    assert!(step(&[3], true).unwrap().text.ends_with(": 1000"));
    assert!(step(&[1, 3], false).unwrap().text.ends_with(": 1010"));
    for voters in [&[3][..], &[3, 3], &[0, 3], &[3, 64]] {
        let rejected = step(voters, false);
        assert!(matches!(rejected, Err(ClientError::Rejected { status: 400, .. })), "{voters:?}");
    }
}

#[test]
fn operators_change_members() {
    let site = site();
    let operator = site.operator();
    let request = MemberRequest { site: 4, member: true };
    let _: Done = operator.post("/v1/member", &request).unwrap();
    let commands = site.control.commands.lock().unwrap();
    assert_eq!(commands[0].1, AdminCommand::SetMember { site: 4, member: true });
    let step = |shard| {
        let step = MemberStep { shard, site: 4, member: true };
        operator.post::<MemberProgress>("/v1/member/step", &step)
    };
    let progress = step(0).unwrap();
    assert!(progress.done && progress.text.ends_with(": 4 true"), "{progress:?}");
    match step(1) {
        Err(ClientError::Rejected { leader: Some(2), code, .. }) => assert_eq!(code, "not_leader"),
        other => panic!("{other:?}"),
    }
}

#[test]
fn operators_list_and_resend_given_up_events() {
    let site = site();
    let operator = site.operator();
    let list: Vec<GivenUpEvent> = operator.get("/v1/events?mch=M1&limit=2").unwrap();
    assert_eq!((list.len(), list[0].mch_id.as_str()), (2, "M1"));
    // This ID is too large for a JavaScript number.
    let id = (1 << 60) + 1;
    let one = ResendRequest { event_id: Some(format!("{id}")), ..ResendRequest::default() };
    let of = ResendRequest { mch: Some("M1".into()), ..ResendRequest::default() };
    let all = ResendRequest { shard: Some(3), ..ResendRequest::default() };
    let expected = [
        GivenUpEvents::One(id),
        GivenUpEvents::Of(MchId::parse(b"M1").unwrap()),
        GivenUpEvents::All(3),
    ];
    for (request, which) in [&one, &of, &all].into_iter().zip(expected) {
        let _: Done = operator.post("/v1/events/resend", request).unwrap();
        let command = site.control.commands.lock().unwrap().pop().unwrap();
        assert_eq!(command.1, AdminCommand::ResendEvents(which));
    }
    let both = ResendRequest { shard: Some(3), ..of };
    for unclear in [both, ResendRequest::default()] {
        assert_eq!(rejection(operator.post::<Done>("/v1/events/resend", &unclear)).0, 400);
    }
}

#[test]
fn operators_list_and_decide_payments_in_doubt() {
    let site = site();
    let operator = site.operator();
    let list: Vec<InDoubt> = operator.get("/v1/in-doubt?limit=3").unwrap();
    assert_eq!(list.len(), 3);
    let explain: Explain = operator.get("/v1/explain?mch=M1&out_trade_no=A%7C1").unwrap();
    assert_eq!((explain.mch_id.as_str(), explain.out_trade_no.as_str()), ("M1", "A|1"));
}

#[test]
fn decisions_about_money_need_two_operators() {
    let site = site();
    let (ann, lee) = (site.operator(), site.with_certificate("admin-2"));
    let mut request = DecideRequest {
        mch: "M1".to_owned(),
        out_trade_no: "1".to_owned(),
        out_refund_no: None,
        success: true,
        amount: None,
        give_back: false,
        note: "ticket 5".to_owned(),
    };
    for _ in 0..2 {
        let proposed: Done = ann.post("/v1/decide", &request).unwrap();
        let done = proposed.done;
        assert!(done.contains("it becomes PAID. Another operator"), "{done}");
    }
    assert!(site.control.commands.lock().unwrap().is_empty());
    let list: Vec<InDoubt> = lee.get("/v1/in-doubt?limit=2").unwrap();
    assert_eq!(list[0].proposed, None);
    let proposed = list[1].proposed.as_ref().expect("it waits for lee");
    assert_eq!((proposed.operator.as_str(), proposed.decision.as_str()), ("admin", "--moved"));
    assert!(proposed.note == "ticket 5" && proposed.until_ms > 0);
    request.success = false;
    let (status, code, _) = rejection(lee.post::<Done>("/v1/decide", &request));
    assert_eq!((status, code.as_str()), (409, "contradicted"));
    request.success = true;
    request.note = "I looked".to_owned();
    let done: Done = lee.post("/v1/decide", &request).unwrap();
    assert_eq!(done.done, "done so");
    let commands = site.control.commands.lock().unwrap();
    let (first, AdminCommand::Decide { second, notes, ruling: Ruling::Moved(None), .. }) =
        &commands[0]
    else {
        panic!("{commands:?}")
    };
    assert_eq!((first.as_str(), second.as_str()), ("admin", "admin-2"));
    assert_eq!(notes.map(|note| note.to_string()), ["ticket 5", "I looked"]);
    drop(commands);

    // An invalid decision is rejected at once, without waiting for a second operator.
    request.out_trade_no = "404".to_owned();
    for operator in [&ann, &lee] {
        assert_eq!(rejection(operator.post::<Done>("/v1/decide", &request)).2, "no such payment");
    }
    request.out_trade_no = "1".to_owned();

    // The node can still reject a decision that both operators agree on.
    request.success = false;
    let _: Done = ann.post("/v1/decide", &request).unwrap();
    let rejected = rejection(lee.post::<Done>("/v1/decide", &request));
    assert_eq!(rejected, (409, "refused".to_owned(), "the attempt is not in doubt".to_owned()));
}

#[test]
fn a_decision_at_a_follower_is_redirected_and_not_stored() {
    let site = site();
    let mut request = DecideRequest {
        mch: "M2".to_owned(),
        out_trade_no: "1".to_owned(),
        out_refund_no: None,
        success: true,
        amount: None,
        give_back: false,
        note: "ticket 5".to_owned(),
    };
    for operator in [site.operator(), site.with_certificate("admin-2")] {
        match operator.post::<Done>("/v1/decide", &request) {
            Err(ClientError::Rejected { status: 421, leader: Some(2), .. }) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(site.control.commands.lock().unwrap().is_empty());
    request.mch = "M1".to_owned();
    let proposed: Done = site.operator().post("/v1/decide", &request).unwrap();
    assert!(proposed.done.contains("Another operator"), "{}", proposed.done);
}

#[test]
fn bad_requests_get_clear_errors() {
    let site = site();
    let operator = site.operator();
    let get = |path: &str| rejection(operator.get::<serde_json::Value>(path));
    assert_eq!(get("/v1/merchant").0, 400);
    assert_eq!(get("/v1/merchant?mch=a%2Fb").0, 400);
    assert_eq!(get("/v1/merchant?mch=%zz").2, "mch: bad percent encoding");
    assert_eq!(get("/v1/merchant?mch=M9").1, "not_found");
    assert_eq!(get("/v1/in-doubt?limit=0").0, 400);
    assert_eq!(get("/v1/in-doubt?shards=1,x").0, 400);
    assert_eq!(get("/v1/explain?mch=M404&out_trade_no=1").0, 404);
    let (status, code, message) = get("/v1/explain?mch=M2&out_trade_no=1");
    assert_eq!((status, code.as_str()), (421, "not_leader"));
    assert!(message.contains("site 2"), "{message}");

    let post = |body: serde_json::Value| rejection(operator.post::<Done>("/v1/merchant", &body));
    let (status, _, message) = post(serde_json::json!({ "id": "M1", "colour": 1 }));
    assert!(status == 400 && message.contains("colour"), "{message}");
    let misplaced =
        serde_json::json!({ "id": "M1", "keys": [{ "key_id": "5ecre7", "kind": "hmac-sha256" }] });
    let (status, _, message) = post(misplaced);
    assert!(status == 400 && !message.contains("5ecre7"), "{message}");
    let short = serde_json::to_value(merchant("M1", "abcd".to_owned())).unwrap();
    let (status, _, message) = post(short);
    assert!(status == 400 && message.contains("keys[0].secret: (not shown)"), "{message}");
    assert!(site.control.commands.lock().unwrap().is_empty());
}

#[test]
fn oversize_bodies_are_rejected() {
    let site = site();
    let operator = site.operator();
    let body = "x".repeat(crate::shared::request::BODY_MAX + 1);
    let (status, code, _) = rejection(operator.post::<Done>("/v1/limit", &body));
    assert_eq!((status, code.as_str()), (413, "body_too_large"));
    assert!(operator.get::<Status>("/status").is_ok());
}

#[test]
fn viewers_read_everything_and_change_nothing() {
    let site = site();
    let certs = site.dir.path().join("certs");
    let path = certs.join("prometheus");
    crate::init::certificate(
        &Role::Viewer.of("prometheus"),
        &certs,
        path.to_str().unwrap(),
        &[],
        false,
    )
    .unwrap();
    let viewer = site.with_certificate("prometheus");
    assert!(viewer.get::<Status>("/status").is_ok());
    assert!(viewer.get::<serde_json::Value>("/v1/in-doubt").is_ok());
    let posts =
        ["merchant", "merchants", "limit", "decide", "drain", "transfer", "member", "level/raise"];
    for path in posts.into_iter().chain(["decide/check"]) {
        let posted = viewer.post::<Done>(&format!("/v1/{path}"), &serde_json::json!({}));
        let (status, code, message) = rejection(posted);
        assert_eq!((status, code.as_str()), (403, "wrong_role"), "{path}: {message}");
    }
    assert_eq!(site.commands(), 0);
}

#[test]
fn other_roles_and_other_cas_are_rejected() {
    let site = site();
    for name in ["gw-1", "site-1"] {
        let client = site.with_certificate(name);
        let (status, code, message) = rejection(client.get::<serde_json::Value>("/v1/merchant"));
        assert_eq!((status, code.as_str()), (403, "wrong_role"), "{message}");
        let request = LimitRequest { mch: "M1".to_owned(), ..Default::default() };
        assert_eq!(rejection(client.post::<Done>("/v1/limit", &request)).0, 403);
    }
    // This operator belongs to another deployment, with the same names but another CA.
    let other = tempfile::tempdir().unwrap();
    let options = InitOptions::for_test(other.path(), 1);
    init(&options).unwrap();
    let file = |name: &str| other.path().join("certs").join(name);
    let credentials =
        Credentials::load(&file("admin.pem"), &file("admin.key"), &site.config.admin.ca).unwrap();
    let address = site.server.tls_address().unwrap();
    let foreign = Client::with_credentials(address, "site-1.site.payswitch", &credentials).unwrap();
    let response = foreign.get::<Status>("/status");
    assert!(matches!(response, Err(ClientError::Broken { .. })), "{response:?}");
    // The rejection can arrive before or after the request is sent.
    for _ in 0..20 {
        let error = foreign.get::<Status>("/status").unwrap_err().to_string();
        assert!(error.contains("the site does not trust the CA"), "{error}");
    }
    assert!(site.operator().get::<Status>("/status").is_ok());
}

#[test]
fn downloads_share_a_connection_until_the_site_closes_it() {
    let site = site();
    let operator = site.operator();
    let download = || {
        let mut body = Vec::new();
        operator.download("/status", &mut body).unwrap();
        serde_json::from_slice::<Status>(&body).unwrap().site
    };
    assert_eq!(download(), 1);
    // Without a certificate, the port closes every new connection.
    site.keys.replace(&AdminTls { operators: None, ..AdminTls::read(&site.config.admin).unwrap() });
    assert!(operator.get::<Status>("/status").is_err());
    assert_eq!(download(), 1);
    drop(site.server);
    let kek = Arc::new(Kek::load(&site.config.keys.kek).unwrap());
    let _restarted = start(&site.config, Arc::default(), kek).unwrap();
    assert_eq!(download(), 1);
}

#[test]
fn a_taken_port_is_named_and_a_stopped_server_frees_it() {
    let site = site();
    let mut config = site.config.clone();
    config.admin.listen = site.server.plain_address();
    config.admin.tls_listen = None;
    let kek = Arc::new(Kek::load(&site.config.keys.kek).unwrap());
    let start = |config| start(config, Arc::default(), Arc::clone(&kek));
    let error = start(&config).err().unwrap().to_string();
    assert!(error.contains("admin.listen") && error.contains("127.0.0.1"), "{error}");
    drop(site.server);
    assert!(start(&config).is_ok());
}
