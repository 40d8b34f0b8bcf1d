"""Bills monthly memberships at WeChat Pay. docs/integrate/memberships.md explains it.

Three rules keep a period from being paid twice, even after a crash or beside a second copy:

1. An attempt's order ID follows from the member, the period and the attempt's number.
2. Its request is stored before it is sent, and is only ever repeated unchanged.
3. The next attempt starts only when payswitch has shown that this one can no longer be paid.
"""

import argparse
import calendar
import json
import os
import re
import sqlite3
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import astuple, dataclass, fields, replace
from datetime import date, datetime, timedelta, timezone
from enum import StrEnum
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlencode, urlsplit

BEIJING = timezone(timedelta(hours=8))
HOURS = range(7, 21)  # WeChat Pay may reject renewals and notices from 22:00 to 07:00.
RENEWALS_MAX = 3  # A period's later attempts are payment links.
RETRY_AFTER = timedelta(days=1)
# A notice on day 1 allows a charge on days 3 to 9.
NOTICE_LEAD, NOTICE_LIFE = timedelta(days=2), timedelta(days=8)
LINK_LIFE = timedelta(days=30)
# After a restore, a lost link's QR code can still be paid for up to eight minutes.
LOST_AFTER = timedelta(minutes=10)
SENDS_MAX, PAUSE_MAX_S = 5, 5  # A request that needs more waits for the next run.
MERCHANTS_AT_ONCE = 6  # A server runs eight queries of agreements at once, for all its callers.


class ApiError(Exception):
    """A request has no result. It may still have taken effect."""

    def __init__(self, code: str, detail: str) -> None:
        super().__init__(f"{code} {detail}")
        self.code = code


class JoinError(Exception):
    """A member's ID cannot sign on these terms."""


@dataclass(frozen=True)
class Api:
    url: str
    token: str

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Returns the response. Repeats the request unchanged while payswitch allows that."""
        for _ in range(SENDS_MAX):
            try:
                pause_s, response = self.send(method, path, body)
            except (OSError, HTTPException, ValueError) as error:
                pause_s, response = 1, {"code": repr(error), "again": "same"}
            if "again" not in response:
                return response
            if response["again"] != "same" or pause_s > PAUSE_MAX_S:
                break
            time.sleep(pause_s)
        raise ApiError(response["code"], response.get("detail", ""))

    def send(self, method: str, path: str, body: object) -> tuple[int, Any]:
        """Returns `Retry-After` and the body, or raises if payswitch did not write them."""
        url = urlsplit(self.url)
        connect = HTTPSConnection if url.scheme == "https" else HTTPConnection
        headers = {"Authorization": f"Bearer {self.token}", "Prefer": "wait=0"}
        with closing(connect(url.netloc, timeout=60)) as http:
            http.request(method, f"/v1/{path}", json.dumps(body) if body else None, headers)
            response = http.getresponse()
            content = json.load(response)
        if response.status >= 300 and "again" not in content:
            raise HTTPException(f"status {response.status}")
        return int(response.getheader("Retry-After", "1")), content


class State(StrEnum):
    IDLE = "IDLE"  # Nothing is open, and nothing happens before `next_day`.
    RENEWAL = "RENEWAL"  # `request` may have been sent.
    LINK = "LINK"  # Likewise. `url` is set once the link exists.
    ENDED = "ENDED"  # The agreement was cancelled.
    LAPSED = "LAPSED"  # The link expired, or somebody closed it.


@dataclass(frozen=True)
class Member:
    """A row of the database. Days are ISO dates in Beijing."""

    mch: str
    id: str
    amount: int
    plan: str
    needs_notice: bool
    first_due: str
    account: str = ""
    period: int = 0  # How many periods are paid.
    attempt: int = 1
    state: str = State.IDLE
    next_day: str = ""
    notice_day: str = ""
    request: str = ""
    url: str = ""
    missing_since: str = ""  # When a query of the link first got 404.
    version: int = 0

    @property
    def due(self) -> date:
        """The first unpaid period's start. A short month does not move the later ones."""
        first = date.fromisoformat(self.first_due)
        year, month = divmod(first.year * 12 + first.month - 1 + self.period, 12)
        return date(year, month + 1, min(first.day, calendar.monthrange(year, month + 1)[1]))

    @property
    def order_id(self) -> str:
        """Also a link's ID, so that payswitch itself rejects an attempt that tries to be both."""
        return f"{self.id}-{self.due:%Y%m}-{self.attempt}"

    def agreement_path(self, action: str = "") -> str:
        query = urlencode({"sign_scene": self.plan, "account": self.account})
        return f"agreements/{self.mch}/{self.id}{action}?{query}"


COLUMNS = ", ".join(field.name for field in fields(Member))
MARKS = ", ".join("?" for _ in fields(Member))


class Members:
    def __init__(self, path: str) -> None:
        self.db = sqlite3.connect(path, timeout=60, autocommit=True)
        self.db.execute("PRAGMA journal_mode = WAL")
        self.db.execute(f"CREATE TABLE IF NOT EXISTS members ({COLUMNS}, PRIMARY KEY (mch, id))")

    def close(self) -> None:
        self.db.close()

    def add(self, member: Member) -> None:
        self.db.execute(f"INSERT OR IGNORE INTO members VALUES ({MARKS})", astuple(member))

    def select(self, where: str = "true", *values: str) -> list[Member]:
        rows = self.db.execute(f"SELECT * FROM members WHERE {where} ORDER BY mch, id", values)
        return [Member(*row) for row in rows]

    def update(self, old: Member, **changes: Any) -> Member | None:
        """Returns the changed member, or None if another copy has changed it since it was read."""
        new = replace(old, version=old.version + 1, **changes)
        sql = f"UPDATE members SET ({COLUMNS}) = ({MARKS}) WHERE (mch, id, version) = (?, ?, ?)"
        updated = self.db.execute(sql, (*astuple(new), old.mch, old.id, old.version))
        return new if updated.rowcount else None


def report(member: Member, event: str) -> None:
    """Your product would message the member here. A crash can skip this, but not the row."""
    sys.stdout.write(f"{member.mch} {member.order_id} {event}\n")


@dataclass(frozen=True)
class Biller:
    api: Api
    members: Members
    clock: Callable[[], datetime]

    def join(self, member: Member) -> str:
        """Returns the page on which the member signs, or else the agreement's state."""
        tags = {"to.wechatpay.sign_plan": member.plan, "to.wechatpay.sign_account": member.id}
        path = f"agreements/{member.mch}/{member.id}"
        # Without `outerid`, a payer could sign a partner's plan at only one of its sub-merchants.
        signing = self.api.call("PUT", path, {"offer": "page", "tags": tags, "outerid": member.mch})
        # The member is stored before anybody sees the offer, so no agreement goes unbilled.
        self.members.add(replace(member, account=signing["account"]))
        (stored,) = self.members.select("mch = ? AND id = ?", member.mch, member.id)
        if (stored.plan, stored.account) != (member.plan, signing["account"]):
            raise JoinError(f"{member.id} has another plan or account; join with a new ID")
        if stored.state in (State.ENDED, State.LAPSED):
            raise JoinError(f"{member.id} is no longer billed; join with a new ID")
        return str(signing["offer"]["data"] if "offer" in signing else signing["state"])

    def bill(self, mch: str) -> bool:
        """Does what is due for a merchant's members. Returns whether every request succeeded."""
        succeeded = True
        for member in self.members.select("mch = ?", mch):
            try:
                current: Member | None = member
                while current and self.clock().hour in HOURS:
                    current = self.step(current)
            except ApiError as error:
                # No error ends an attempt, because an earlier copy of its request may succeed.
                sys.stderr.write(f"{mch} {member.id}: {error}\n")
                succeeded = False
        return succeeded

    def step(self, member: Member) -> Member | None:
        """Returns the changed member, or None if there is nothing to do now."""
        today = self.clock().date()
        start = member.due - NOTICE_LEAD if member.needs_notice else member.due
        match member.state:
            case State.IDLE if today >= start and str(today) >= member.next_day:
                return self.prepare(member, today)
            case State.RENEWAL:
                return self.follow_renewal(member, today)
            case State.LINK:
                return self.follow_link(member)
        return None

    def prepare(self, member: Member, today: date) -> Member | None:
        """Chooses the next attempt's request, and stores it."""
        agreement = self.api.call("GET", member.agreement_path())
        if agreement["state"] == "ENDED":
            return self.save(member, "agreement ended", state=State.ENDED)
        number = agreement.get("agreement_no") if agreement["state"] == "ACTIVE" else None
        renews = number and member.attempt <= RENEWALS_MAX
        if renews and member.needs_notice and member.notice_day < str(today - NOTICE_LIFE):
            return self.send_notice(member, today)
        if today < member.due:
            return self.members.update(member, next_day=str(member.due))
        request: dict[str, object] = {"amount": member.amount, "currency": "CNY"}
        if renews:
            request |= {"method": "WALLET", "scene": "RECURRING", "payer_token": number}
            request |= {"tags": {"wallets": "wechatpay"}}
        else:
            request |= {"subject": f"Membership from {member.due}"}
        state = State.RENEWAL if renews else State.LINK
        return self.members.update(member, state=state, request=json.dumps(request))

    def send_notice(self, member: Member, today: date) -> Member | None:
        self.api.call("POST", member.agreement_path("/notice"), {"amount": member.amount})
        next_day = str(today + NOTICE_LEAD)
        return self.save(member, "notice sent", notice_day=str(today), next_day=next_day)

    def follow_renewal(self, member: Member, today: date) -> Member | None:
        """Sends the renewal. payswitch responds to a repeat with the payment's current state."""
        path = f"payments/{member.mch}/{member.order_id}"
        payment = self.api.call("PUT", path, json.loads(member.request))
        match payment["state"]:
            case "PAID":
                return self.next_period(member)
            case "FAILED" | "CLOSED":
                return self.next_attempt(member, payment["reason"], str(today + RETRY_AFTER))
        return None  # PROCESSING and MANUAL can still become PAID.

    def follow_link(self, member: Member) -> Member | None:
        path = f"links/{member.mch}/{member.order_id}"
        if not member.url:
            return self.create_link(member, path)
        sent_at = self.clock()
        try:
            link = self.api.call("GET", path)
        except ApiError as error:
            if error.code != "ORDER_NOT_FOUND":
                raise
            return self.follow_missing_link(member, sent_at)
        if member.missing_since:
            return self.members.update(member, missing_since="")
        match link["state"], link.get("reason"):
            case "PAID", _:
                return self.next_period(member)
            case "CANCELLED", "EXHAUSTED" | "RESTORED" as reason:
                return self.next_attempt(member, reason, "")
            case "CANCELLED", _:
                return self.save(member, "lapsed", state=State.LAPSED, request="", url="")
        return None

    def follow_missing_link(self, member: Member, sent_at: datetime) -> Member | None:
        """A restore has lost the link. Only a query sent `LOST_AFTER` later proves it unpaid."""
        if not member.missing_since:
            self.members.update(member, missing_since=self.clock().isoformat())
        elif sent_at >= datetime.fromisoformat(member.missing_since) + LOST_AFTER:
            return self.next_attempt(member, "LOST", "")
        return None

    def create_link(self, member: Member, path: str) -> Member | None:
        # This is real time, which payswitch checks. A repeat keeps the link's first expiry.
        expiry = {"time_expire": int(time.time() + LINK_LIFE.total_seconds()) * 1000}
        url = self.api.call("PUT", path, json.loads(member.request) | expiry)["url"]
        return self.save(member, f"link {url}", url=url)

    def next_period(self, member: Member) -> Member | None:
        start = {"period": member.period + 1, "attempt": 1, "notice_day": "", "next_day": ""}
        return self.save(member, "paid", state=State.IDLE, request="", url="", **start)

    def next_attempt(self, member: Member, reason: str, day: str) -> Member | None:
        retry = {"attempt": member.attempt + 1, "next_day": day, "missing_since": ""}
        return self.save(member, f"unpaid {reason}", state=State.IDLE, request="", url="", **retry)

    def save(self, member: Member, event: str, **changes: Any) -> Member | None:
        if changed := self.members.update(member, **changes):
            report(member, event)
        return changed


def parse_id(text: str) -> str:
    """A link's ID has at most 30 characters, of which the period and the attempt take ten."""
    if not re.fullmatch(r"\w{1,20}", text, re.ASCII):
        raise argparse.ArgumentTypeError("expected 1 to 20 letters, digits or underscores")
    return text


def parse_time(text: str) -> datetime:
    parsed = datetime.fromisoformat(text)
    return parsed.astimezone(BEIJING) if parsed.tzinfo else parsed.replace(tzinfo=BEIJING)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description="Bills monthly memberships at WeChat Pay.")
    parser.add_argument("--database", default="biller.db")
    commands = parser.add_subparsers(dest="command", required=True)
    join = commands.add_parser("join", help="add members, and print the pages on which they sign")
    join.add_argument("mch")
    join.add_argument("ids", nargs="+", type=parse_id)
    join.add_argument("--amount", required=True, type=int, help="a month's price in fen")
    join.add_argument("--plan", required=True)
    join.add_argument("--notice", action="store_true", help="the plan needs an advance notice")
    join.add_argument("--first-due", required=True, type=date.fromisoformat)
    leave = commands.add_parser("leave", help="cancel a member's agreement")
    leave.add_argument("mch")
    leave.add_argument("id")
    run = commands.add_parser("run", help="send what is due, and follow what is open")
    run.add_argument("--now", type=parse_time, help="for tests: the time, by default in Beijing")
    commands.add_parser("list", help="print each member's state and first unpaid day")
    return parser.parse_args()


def run(api: Api, database: str, merchants: set[str], now: datetime | None) -> bool:
    """Each merchant has its own rate limits, and so its own thread."""

    def bill(mch: str) -> bool:
        with closing(Members(database)) as members:
            return Biller(api, members, lambda: now or datetime.now(BEIJING)).bill(mch)

    with ThreadPoolExecutor(MERCHANTS_AT_ONCE) as pool:
        return False not in set(pool.map(bill, merchants))


def execute(args: argparse.Namespace, api: Api, members: Members) -> None:
    match args.command:
        case "join":
            biller = Biller(api, members, lambda: datetime.now(BEIJING))
            terms = args.amount, args.plan, args.notice, str(args.first_due)
            for name in args.ids:
                print(args.mch, name, biller.join(Member(args.mch, name, *terms)))
        case "leave":
            found = members.select("mch = ? AND id = ?", args.mch, args.id)
            member = found[0] if found else sys.exit("no such member")
            print(
                member.mch, member.id, api.call("POST", member.agreement_path("/cancel"))["state"]
            )
        case "run":
            if not run(api, args.database, {it.mch for it in members.select()}, args.now):
                sys.exit("some requests failed; the next run repeats them")
        case "list":
            for member in members.select():
                print(member.mch, member.id, member.state, member.due, *member.url.split())


def main() -> None:
    args = parse_arguments()
    os.umask(0o077)  # A stored request has the agreement's secret number.
    url, token = os.environ.get("PAYSWITCH_URL"), os.environ.get("PAYSWITCH_TOKEN")
    if not url or not token:
        sys.exit("set PAYSWITCH_URL and PAYSWITCH_TOKEN")
    try:
        with closing(Members(args.database)) as members:
            execute(args, Api(url, token), members)
    except (ApiError, JoinError) as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
