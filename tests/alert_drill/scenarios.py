"""What causes each alert.

Up to its `yield` a scenario makes a sound deployment, and behind it the trouble.
"""

import base64
import errno
import os
import secrets
import shutil
import tomllib
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection

from deployment import ADMIN, GATEWAY, HTTP, MERCHANT, PAYMENT, RELAY, UNUSED, WECHAT, Deployment
from processes import PATIENCE_S, address, pause, request, wait_until

Steps = Iterator[None]
Scenario = Callable[[Deployment], Steps]
SCENARIOS: dict[Scenario, list[str]] = {}
SOON_MANUAL = "reverse_after_ms = 0\nin_doubt_alarm_ms = 200\nmanual_after_ms = 400"
ORDER_CHANNEL = """[[channels]]
number = 3
name = "wechat-order"
kind = "wechatpay"
product = "order"
keys = "channels/wechat.toml"
access = ["https://{address}"]
ca = "channels/wechat-ca.pem"
payer_plan_ms = [1000]

[[routes]]
methods = ["QR_CODE"]
channels = [3]
"""
CARD_CHANNEL = """[[channels]]
number = 2
name = "cards"
kind = "iso8583"
product = "purchase"
keys = "channels/acquirer-ascii.toml"
access = ["tcp://{host}"]
vault.access = "http://{host}"
terminals = ["SHOP/T1"]
currencies.EUR = 978
refunds = "advice"
"""


def causes(*alerts: str) -> Callable[[Scenario], Scenario]:
    def register(scenario: Scenario) -> Scenario:
        SCENARIOS[scenario] = [f"Payswitch{alert}" for alert in alerts]
        return scenario

    return register


def resume(it: Deployment, site: int = 1) -> None:
    """Ends the hold after a recovery."""
    wait_until("queries work", lambda: bool(request(it.port(ADMIN, site), "/ready?for=queries")))
    it.run(it.payswitch, "admin", f"--config=site-{site}.toml", "restore", "resume")


@causes("ShardWithoutLeader")
def two_sites_die(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.kill("site-2", "site-3")


@causes("SiteAway", "SiteSilent")
def one_site_dies(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.kill("site-3")


@causes("SiteAway")
def one_site_dies_beside_a_spare(it: Deployment) -> Steps:
    it.init(sites=4)
    it.sites = range(1, 4)
    for site in it.sites:
        it.edit(f"site-{site}.toml", "^id = 4", "id = 4\nvoter = false")
    it.start_all()
    yield
    it.kill("site-3")


@causes("ServerErrors")
def http_payments_find_no_provider(it: Deployment) -> Steps:
    it.up()
    options = [f"--http={address(it.port(HTTP))}", "--rate=50", "--duration=180"]
    it.start("load", it.loadgen, "run", "--config=gateway.toml", *options)
    yield
    it.kill("channel")


@causes("ServerSilent")
def standalone_server_dies(it: Deployment) -> Steps:
    it.up(sites=3)
    it.start("http", it.payswitch, "http", "--config=http.toml")
    yield
    it.kill("http")


@causes("SiteFlapping")
def site_keeps_crashing(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    for _ in range(3):
        it.kill("site-3")
        pause(1)
        it.serve(3)
        wait_until("site 3 is ready", lambda: it.is_ready(3))
        pause(1)


@causes("RedundancyReduced")
def votes_move_to_one_city(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.admin("switch", "to", "3", "--single-voter")


@causes("SecondCluster")
def quorum_is_forced_in_both_cities(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.kill("site-1", "site-2", "site-3")
    cluster = tomllib.loads((it.folder / "site-1.toml").read_text())["cluster"]
    for site in (1, 3):
        recover = f"'{it.payswitch}' recover --force-quorum --hold --config=site-{site}.toml"
        it.run("sh", "-c", f"echo lose acknowledged payments of {cluster} | {recover}")
        it.serve(site)
        resume(it, site)


@causes("PeerTooFar")
def link_slows_down(it: Deployment) -> Steps:
    it.init(sites=3)
    it.start_relay()
    it.start_all()
    yield
    it.relay_faults("set 1>2 delay=250ms")


@causes("LinkDown")
def link_is_cut(it: Deployment) -> Steps:
    it.init(sites=3)
    it.start_relay()
    it.start_all()
    yield
    it.relay_faults("cut 1-2")


@causes("LinkDegraded")
def link_loses_packets(it: Deployment) -> Steps:
    it.init(sites=3)
    it.start_relay()
    it.start_all()
    yield
    it.relay_faults("set 1>2 loss=10%")


@causes("NoGateways")
def gateway_misses_a_site(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.edit("gateway.toml", address(it.port(GATEWAY, 3)), address(it.port(UNUSED)))
    it.load(10)


@causes("DiskFull")
def disk_fills(it: Deployment) -> Steps:
    it.preload_faults()
    it.up()
    it.load(100)
    yield
    it.machine_faults(capacity=1)


@causes("DiskSlow")
def disk_slows_down(it: Deployment) -> Steps:
    it.preload_faults()
    it.up(log='backend = "blocking"')
    it.load(20)
    yield
    it.delay_writes(800)


@causes("DiskHung", "SiteLagging")
def disk_hangs(it: Deployment) -> Steps:
    it.preload_faults()
    it.up(sites=3, log='backend = "blocking"')
    it.load(20)
    yield
    it.delay_writes(3_600_000)


@causes("CheckpointFails")
def history_cannot_be_written(it: Deployment) -> Steps:
    it.preload_faults("history")
    it.up(log="checkpoint_mib = 1")
    yield
    it.machine_faults(errno=errno.EIO)
    it.load(1000)


@causes("ClockOff")
def clock_jumps(it: Deployment) -> Steps:
    it.preload_faults()
    it.up()
    yield
    it.machine_faults(ahead_s=60)


@causes("ClockOff")
def site_starts_with_a_wrong_clock(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.preload_faults()
    it.machine_faults(ahead_s=60)
    it.restart()


@causes("RestoreUnfinished")
def restore_is_not_finished(it: Deployment) -> Steps:
    it.up()
    yield
    it.stop("site-1")
    it.run(it.payswitch, "recover", "--restored", "--hold", "--config=site-1.toml")
    it.preload_faults()
    it.machine_faults(ahead_s=3 * 86_400)
    it.serve()


@causes("ChannelBlocking")
def unfinished_channel_dies(it: Deployment) -> Steps:
    it.up()
    it.stop("site-1")
    it.run(it.payswitch, "recover", "--restored", "--hold", "--config=site-1.toml")
    it.serve()
    resume(it)
    wait_until("payments work", lambda: bool(request(it.port(ADMIN), "/ready")))
    yield
    it.kill("channel")


@causes("FormerAccountFails")
def sub_merchant_is_mistyped_after_a_restore(it: Deployment) -> Steps:
    it.up_with_wechat()
    it.stop("site-1")
    it.run(it.payswitch, "recover", "--restored", "--hold", "--config=site-1.toml")
    it.serve()
    resume(it)
    it.pay()
    yield
    accounts = tomllib.loads((it.folder / "channels/wechat.toml").read_text())["accounts"]
    for account in (f"{accounts[-1]['mchid']}/1999999999", accounts[0]["mchid"]):
        it.admin("account", MERCHANT, "wechatpay", account)
    token = (it.folder / "http.token").read_text().strip()
    request(it.port(HTTP), f"/v1/payments/{MERCHANT}/unknown", token=token)


@causes("UnclaimedCharges")
def lost_charge_has_no_order(it: Deployment) -> Steps:
    it.up()
    yield
    it.stop("site-1")
    it.run(it.payswitch, "recover", "--restored", "--hold", "--config=site-1.toml")
    it.serve()
    wait_until("queries work", lambda: bool(request(it.port(ADMIN), "/ready?for=queries")))
    (it.folder / "lost.csv").write_text(f"kind,id,amount,currency\ncharge,{'0' * 26}P01,100,CNY\n")
    it.admin("restore", "import", "1", "lost.csv")


@causes("MerchantsLockedOut")
def key_is_replaced(it: Deployment) -> Steps:
    it.up()
    yield
    (it.folder / "kek.key").write_text(secrets.token_hex(32))
    it.restart()


@causes("CertificateEnds")
def certificate_has_13_days(it: Deployment) -> Steps:
    it.up()
    yield
    own, x509 = "certs/site-1", "openssl x509 -copy_extensions copy"
    authority = "-CA certs/ca.pem -CAkey certs/ca.key"
    it.run(*f"{x509} -x509toreq -in {own}.pem -key {own}.key -out request".split())
    it.run(*f"{x509} -req -in request {authority} -days 13 -out {own}.pem".split())
    it.reload("site-1")


@causes("SettingsDiffer")
def one_site_gets_a_route(it: Deployment) -> Steps:
    it.up(sites=3)
    yield
    it.edit("site-1.toml", r"^\[keys\]", "[[routes]]\namount_min = 5\nchannels = [1]\n[keys]")
    it.reload("site-1")


@causes("ReloadRefused")
def certificate_is_of_another_key(it: Deployment) -> Steps:
    it.up()
    yield
    shutil.copy(it.folder / "certs/gw-1.pem", it.folder / "certs/site-1.pem")
    it.reload("site-1")


@causes("ChannelMisfit")
def channel_number_is_reused(it: Deployment) -> Steps:
    it.up()
    it.pay()
    yield
    it.edit("site-1.toml", '^name = "native-1"', 'name = "another"')
    it.restart()


@causes("ChannelDown", "NotReady")
def channel_dies(it: Deployment) -> Steps:
    it.up()
    yield
    it.kill("channel")


@causes("NotSent")
def wechat_throttles_every_charge(it: Deployment) -> Steps:
    # Waiting for the retries of each charge would slow the payments down.
    it.up_with_wechat("--quota=charges:0", engine="sync_wait_ms = 10")
    partner = tomllib.loads((it.folder / "channels/wechat.toml").read_text())["accounts"][1]
    yield
    # One account soon gets too few charges for rules that run in fast motion.
    for number in range(60):
        it.admin("account", MERCHANT, "wechatpay", f"{partner['mchid']}/{1900000000 + number}")
        for attempt in range(3):
            it.pay(f"lost-{number}-{attempt}")
        pause(0.1)


@causes("AccountMissing")
def account_loses_its_keys(it: Deployment) -> Steps:
    it.up_with_wechat()
    it.pay()
    yield
    it.edit("channels/wechat.toml", r"(?s)^\[\[accounts\]\].*?(?=^\[\[accounts)", "")
    it.reload("site-1")


@causes("AccountOut")
def certificate_of_an_account_is_damaged(it: Deployment) -> Steps:
    it.up_with_wechat()
    yield
    keys = tomllib.loads((it.folder / "channels/wechat.toml").read_text())
    (it.folder / "channels" / keys["accounts"][-1]["certificate"]).write_text("damaged")
    it.restart()


@causes("TraceOverlap")
def a_cell_has_no_trace_range(it: Deployment) -> Steps:
    it.cell = 1
    it.up()
    yield
    host = address(it.port(UNUSED))
    it.run(str(it.loadgen), "channel", "--config=cards.toml", "--init=iso8583", f"--listen={host}")
    it.edit("site-1.toml", r"^\[keys\]", CARD_CHANNEL.format(host=host) + "[keys]")
    it.restart()


@causes("CheckoutSecretRejected")
def secret_of_the_checkout_is_wrong(it: Deployment) -> Steps:
    code = it.up_with_checkout()
    yield
    it.sign_in(code)


@causes("AppSecretRejected")
def secret_of_an_account_is_wrong(it: Deployment) -> Steps:
    code = it.up_with_checkout('app_secret = "reset.secret"')
    yield
    it.sign_in(code)


@causes("OnStandby")
def first_address_is_dead(it: Deployment) -> Steps:
    it.up_with_wechat()
    yield
    dead = f'access = ["https://{address(it.port(UNUSED))}", '
    it.edit("site-1.toml", r"^access = \[", dead)
    it.restart()
    it.wait_for("channel_up", 2)
    for number in range(10):
        it.pay(f"second-{number}")


@causes("NoticesRefused")
def proxy_drops_the_signatures_of_notices(it: Deployment) -> Steps:
    it.up_with_wechat()
    notices = address(it.port(UNUSED))
    section = f'[notices]\nlisten = "{notices}"\npublic = "http://{notices}"\n\n[keys]'
    it.edit("site-1.toml", r"^\[keys\]", section)
    it.restart()
    it.wait_for("channel_up", 2)
    yield
    for _ in range(25):
        with closing(HTTPConnection(notices, timeout=10)) as connection:
            # The first charge of shard 0.
            connection.request("POST", "/wechat/AAABAAAAAAAAA", "{}")
            connection.getresponse()
        pause(1)


@causes("CallbacksMissing")
def firewall_swallows_callbacks(it: Deployment) -> Steps:
    it.up_with_wechat("--payer-after=100ms")
    listen, nowhere = address(it.port(UNUSED)), address(it.port(RELAY))
    section = f'[notices]\nlisten = "{listen}"\npublic = "http://{nowhere}"\n\n[keys]'
    channel = ORDER_CHANNEL.format(address=address(it.port(WECHAT)))
    it.edit("site-1.toml", r"^\[keys\]", channel + section)
    it.restart()
    it.wait_for("channel_up", 3)
    yield
    for number in range(12):
        it.pay(f"qr-{number}", method="QR_CODE")


@causes("ApprovalsFell")
def channel_declines_most(it: Deployment) -> Steps:
    it.up()
    it.load(50)
    yield
    it.channel_faults("--decline=80%")


@causes("NoPayments")
def gateways_fall_silent(it: Deployment) -> Steps:
    it.up()
    it.load(300)
    yield
    it.stop("load")


@causes("Integrity")
def channel_names_another_amount(it: Deployment) -> Steps:
    it.up()
    yield
    it.channel_faults("--wrong-amount=100%")
    it.pay()


@causes("InDoubtTooLong", "Manual")
def channel_does_not_answer(it: Deployment) -> Steps:
    it.up(channels=SOON_MANUAL)
    yield
    it.channel_faults("--drop-reply=100%")
    it.pay()


@causes("RefundStuck")
def merchant_cannot_pay_a_refund(it: Deployment) -> Steps:
    it.up_with_wechat("--refund-unfunded=3600s")
    it.pay()
    yield
    it.refund()


@causes("BacklogOld")
def refunds_queue_at_a_slow_channel(it: Deployment) -> Steps:
    it.init(channels="in_doubt_alarm_ms = 200\nin_flight_max = 4")
    it.edit("site-1.toml", "^reply_timeout_ms = .*", "reply_timeout_ms = 30000")
    it.start_all()
    it.pay()
    yield
    it.channel_faults("--drop-reply=100%")
    for number in range(5):
        it.put(f"{PAYMENT}/refunds/{number}", '{"amount": 1, "currency": "CNY"}')


@causes("OrphanSuccess")
def charge_appears_after_the_decision(it: Deployment) -> Steps:
    it.up(channels=SOON_MANUAL)
    yield
    it.channel_faults("--late=100%:8000")
    it.pay()
    it.wait_for("orders_manual", 1)
    pause(2)  # A decision must wait for the charge's timeout.
    for name in ("admin", "admin-2"):
        operator = [f"--cert=certs/{name}.pem", f"--key=certs/{name}.key"]
        it.admin(*operator, "decide", MERCHANT, PAYMENT, "--not-moved", "--note=drill")


@causes("Conflict")
def late_answer_contradicts_a_query(it: Deployment) -> Steps:
    it.up()
    yield
    it.channel_faults("--late=100%:8000", "--wrong-amount=100%")
    it.pay()
    it.channel_faults()


@causes("Unverified")
def late_success_is_never_verified(it: Deployment) -> Steps:
    it.init(channels="reverse_after_ms = 100")
    it.edit("site-1.toml", r"^query_plan_ms = .*$", "query_plan_ms = [200]")
    it.start_all()
    yield
    it.channel_faults("--late=100%:15000")
    it.pay()
    # The charge, the query and the first reversal.
    it.wait_for("channel_timeouts_total", 3)
    it.channel_faults()
    it.wait_for("channel_outcomes_total", 1)
    it.channel_faults("--drop-reply=100%")


@causes("LimitReached")
def channel_has_too_many_requests(it: Deployment) -> Steps:
    it.up(channels="in_flight_max = 4")
    yield
    it.channel_faults("--latency=800ms")
    it.load(100)


@causes("ChannelFull")
def channel_exceeds_its_rate(it: Deployment) -> Steps:
    it.up(channels="charges_per_second = 10")
    yield
    it.load(100)


@causes("Overloaded")
def too_many_payments_wait(it: Deployment) -> Steps:
    it.up(worker="outstanding_max = 16")
    yield
    it.channel_faults("--latency=500ms")
    it.load(100)


def up_with_dead_webhook(it: Deployment, merchant: str = "*", **settings: str) -> None:
    it.init(sites=1, **settings)
    webhook = f"""[[webhooks]]
        name = "shop"
        url = "http://{address(it.port(UNUSED))}/"
        secret = "whsec_{base64.b64encode(secrets.token_bytes(32)).decode()}"
        merchants = ["{merchant}"]"""
    it.edit("site-1.toml", r"\Z", webhook)
    (it.folder / "site-1.toml").chmod(0o600)
    it.start_all()


@causes("WebhookStalled")
def webhook_takes_nothing(it: Deployment) -> Steps:
    up_with_dead_webhook(it)
    yield
    it.pay(notify="yes")


@causes("EventsUnsubscribed")
def nobody_subscribes(it: Deployment) -> Steps:
    it.up()
    yield
    it.pay(notify="yes")


@causes("EventsUnsubscribed")
def merchant_has_no_webhook(it: Deployment) -> Steps:
    up_with_dead_webhook(it, merchant="another", engine="event_retry_ms = 1000")
    yield
    it.pay(notify="yes")


@causes("EventsGivenUp")
def webhook_is_away(it: Deployment) -> Steps:
    up_with_dead_webhook(it, engine="event_retry_ms = 100\nevent_tries_max = 2")
    yield
    it.pay(notify="yes")


@causes("RiskFound", "MerchantFrozen")
def payers_come_from_afar(it: Deployment) -> Steps:
    it.init()
    rule = '[risk.addresses]\nmode = "freeze"\nnetworks = 2\n\n[books]'
    it.edit("site-1.toml", r"^\[books\]", rule)
    it.start_all()
    yield
    # Both must fall into one window of ten minutes.
    wait_until("a window has time left", lambda: datetime.now(UTC).timestamp() % 600 < 590)
    it.pay("near", client_ip="192.0.2.1")
    it.pay("far", client_ip="203.0.113.1")


def reconcile(it: Deployment, *options: str) -> None:
    """Whatever its exit code: the site raises the alarms."""
    it.start("reconcile", it.payswitch, "reconcile", "--config=site-1.toml", *options)
    it.running["reconcile"].wait(PATIENCE_S)


def reconcile_bill_with(it: Deployment, number: str) -> None:
    """UnionPay's bill of three days ago, with one payment of this number."""
    day = datetime.now(UTC) - timedelta(days=3)
    fields = {35: f"{day:%m%d}120000", 66: f"{100:012}", 112: number, 215: "01", 293: f"{777:<15}"}
    line = ""
    for offset, text in fields.items():
        line = line.ljust(offset) + text
    (it.folder / "bill").write_text(line)
    reconcile(it, "--service=unionpay", "--account=777", f"--day={day:%F}", "--bill=bill")


@causes("BillDiffers")
def bill_has_an_unknown_charge(it: Deployment) -> Steps:
    it.up()
    reconcile_bill_with(it, "not-of-the-switch")
    yield
    reconcile_bill_with(it, "217P2QPTH4BPNA96135QS2T78NP01")


@causes("BillOverdue")
def timer_stops_for_two_days(it: Deployment) -> Steps:
    it.up()
    reconcile_bill_with(it, "not-of-the-switch")
    reconcile(it)
    yield
    it.preload_faults()
    # UnionPay's day starts at 23:00, so its first bill can be that of the next calendar day.
    it.machine_faults(ahead_s=2 * 86_400 + 3_600)
    it.restart()


def up_with_history(it: Deployment, sites: int) -> None:
    it.up(sites, log="checkpoint_mib = 1")
    it.load(1000)
    it.wait_for("checkpoints_total", 24, site=sites)
    it.stop("load")


@causes("CheckpointDamaged")
def checkpoint_is_truncated(it: Deployment) -> Steps:
    up_with_history(it, sites=1)
    yield
    it.stop("site-1")
    max((it.folder / "data/site-1/worker-0").glob("*.checkpoint")).write_bytes(b"")
    it.serve()


@causes("BackupOld", "BackupLost")
def backups_stop(it: Deployment) -> Steps:
    it.up()
    it.run(it.payswitch, "backup", "backups", "--config=site-1.toml")
    yield
    long_ago = (datetime.now(UTC) - timedelta(hours=2)).timestamp()
    os.utime(it.folder / "data/site-1/last-backup", (long_ago, long_ago))
    (it.folder / "data/site-1/backup-lost").touch()


@causes("BackupLagging", "BackupStalled")
def continuous_backup_stops(it: Deployment) -> Steps:
    it.up()
    backup = ("backup", "backups", "--config=site-1.toml")
    it.run(it.payswitch, *backup)
    it.start("follower", it.payswitch, *backup, "--follow")
    wait_until("the backup follows", lambda: "following" in it.output("follower"))
    yield
    it.kill("follower")
    long_ago = (datetime.now(UTC) - timedelta(minutes=6)).timestamp()
    os.utime(it.folder / "data/site-1/last-tail", (long_ago, long_ago))


@causes("HistoryIncomplete")
def history_is_deleted(it: Deployment) -> Steps:
    up_with_history(it, sites=3)
    yield
    for site in it.sites:
        it.stop(f"site-{site}")
    shutil.rmtree(it.folder / "data/site-3/history")
    it.serve(3)


@causes("HistoryDamaged")
def history_rots(it: Deployment) -> Steps:
    up_with_history(it, sites=1)
    yield
    it.stop("site-1")
    tables = it.folder / "data/site-1/history/store/keyspaces/1/tables"
    table = max(tables.iterdir(), key=lambda path: path.stat().st_size)
    content = bytearray(table.read_bytes())
    content[60:68] = (byte ^ 0xFF for byte in content[60:68])
    table.write_bytes(content)
    it.serve()


@causes("BooksStopped")
def books_cannot_be_written(it: Deployment) -> Steps:
    it.up()
    yield
    it.stop("site-1")
    shutil.rmtree(it.folder / "data/site-1/books/lines")
    (it.folder / "data/site-1/books/lines").touch()
    it.serve()


@causes("BooksShortOfDisk")
def disk_of_the_books_fills(it: Deployment) -> Steps:
    it.preload_faults("books")
    it.up()
    yield
    it.machine_faults(capacity=1)


@causes("BooksBehind")
def disk_of_the_books_hangs(it: Deployment) -> Steps:
    it.up()
    yield
    it.stop("site-1")
    state = it.folder / "data/site-1/books/state/s000"
    state.unlink(missing_ok=True)
    # Nobody writes into the pipe, so reading it never ends.
    os.mkfifo(state)
    it.serve()


@causes("BooksLost")
def log_is_restored(it: Deployment) -> Steps:
    it.up(books='dir = "books"')
    data, backup = it.folder / "data/site-1", it.folder / "backup"
    it.stop("site-1")
    shutil.copytree(data, backup)
    it.serve()
    it.pay()
    it.wait_for("books_lines_total", 1)
    yield
    it.stop("site-1")
    shutil.rmtree(data)
    backup.rename(data)
    it.run(it.payswitch, "recover", "--restored", "--hold", "--config=site-1.toml")
    it.serve()
    resume(it)
