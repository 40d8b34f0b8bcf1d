"""Tests examples/biller/biller.py against a fake payswitch that checks every new attempt.

Around each request, the biller may crash, or pause while a second copy runs for days. A request may
be lost, arrive late or lose its response. Each seed is one such history.
"""

import io
import random
import re
import sys
import unittest
from collections import Counter
from collections.abc import Callable
from contextlib import closing, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field, replace
from datetime import date, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any, override
from unittest.mock import patch

sys.path.insert(0, str(Path(__file__).parents[2] / "examples/biller"))

from biller import BEIJING, Api, Biller, JoinError, Member, Members

SEEDS = 150
DUE = {"202701": date(2027, 1, 31), "202702": date(2027, 2, 28), "202703": date(2027, 3, 31)}
LAST_DAY = date(2027, 4, 27)
UNPAID = ("FAILED", "CLOSED", "CANCELLED")
ERRORS = [
    ("RATE_LIMITED", "same"),
    ("CHANNEL_UNAVAILABLE", "same"),
    ("OUTCOME_UNKNOWN", "same"),
    ("INTERNAL", "ask first"),
    ("MERCHANT_NOT_ACTIVE", "never"),
]


class Crash(BaseException):
    pass


@dataclass
class Attempt:
    """A renewal or a link. `future` has the states and reasons that it will go through."""

    kind: str
    body: Any
    state: str
    future: list[tuple[str, str]]
    reason: str = "NONE"


@dataclass
class World:
    """payswitch, the wallet and the payers, without faults."""

    outcomes: Callable[[str], list[tuple[str, str]]]
    now: datetime = datetime(2027, 1, 25, 10, tzinfo=BEIJING)
    account: str = "1/2"
    agreements: dict[str, str] = field(default_factory=dict)
    attempts: dict[str, Attempt] = field(default_factory=dict)
    queries: Counter[str] = field(default_factory=Counter)
    log: list[str] = field(default_factory=list)

    def advance(self, hours: int) -> None:
        self.now += timedelta(hours=hours)
        for attempt in self.attempts.values():
            if attempt.future:
                attempt.state, attempt.reason = attempt.future.pop(0)

    def respond(self, method: str, path: str, body: Any) -> Any:
        kind, _, name, *action = path.partition("?")[0].split("/")
        if kind == "agreements":
            assert method == "PUT" or path.endswith("?sign_scene=1002&account=1%2F2"), path
            assert method != "PUT" or body.get("outerid") == "M1", body
            return self.agreement(method, name, action)
        terms = {key: value for key, value in (body or {}).items() if key != "time_expire"}
        if method == "PUT" and name not in self.attempts:
            self.start(kind, name, terms)
        if not (attempt := self.attempts.get(name)):
            return {"code": "ORDER_NOT_FOUND", "again": "never"}
        assert attempt.kind == kind and terms in ({}, attempt.body), f"{name} has changed"
        if (method, kind) == ("PUT", "links"):
            return {"url": f"http://127.0.0.1/{name}"}
        return {"state": attempt.state, "reason": attempt.reason}

    def agreement(self, method: str, name: str, action: list[str]) -> Any:
        state = self.agreements.setdefault(name, "ACTIVE")
        self.queries[name] += method == "GET"
        if action == ["notice"]:
            if state != "ACTIVE":
                return {"code": "NOT_POSSIBLE", "again": "never"}
            self.log.append(f"{self.now:%m-%d} notice")
        return {"state": state, "account": self.account, "agreement_no": f"secret-{name}"}

    def start(self, kind: str, name: str, body: Any) -> None:
        member, month, _ = name.split("-")
        assert re.fullmatch(r"[\w-]{1,30}", name) and self.now.date() >= DUE[month], name
        assert self.states(f"{member}-{month}-") <= set(UNPAID), f"{name} is not alone"
        if kind == "payments":
            assert self.queries.pop(member, 0), f"{name} follows no query"
            assert body["payer_token"] == f"secret-{member}"
        state = "PROCESSING" if kind == "payments" else "OPEN"
        self.attempts[name] = Attempt(kind, body, state, self.outcomes(kind))
        self.log.append(f"{self.now:%m-%d} {kind} {name}")

    def states(self, prefix: str) -> set[str]:
        return {it.state for name, it in self.attempts.items() if name.startswith(prefix)}


@dataclass(frozen=True)
class FakeApi(Api):
    deliver: Callable[[str, str, object], Any]

    @override
    def send(self, method: str, path: str, body: object) -> tuple[int, Any]:
        return 1, self.deliver(method, path, body)


class Chaos:
    """Runs billers over a faulty network."""

    def __init__(self, seed: int, members: Members) -> None:
        self.random, self.members = random.Random(seed), members
        self.world = World(self.outcomes)
        self.in_transit: list[Callable[[], Any]] = []
        self.copies, self.is_faulty = 0, True

    def outcomes(self, kind: str) -> list[tuple[str, str]]:
        if not self.is_faulty:
            return [("PAID", "NONE")]
        if kind == "links":
            ends = [("CANCELLED", it) for it in ("EXHAUSTED", "RESTORED", "EXPIRED")]
            waits = [("OPEN", "NONE")]
        else:
            ends = [("FAILED", "INSUFFICIENT_FUNDS")] * 3 + [("CLOSED", "EXPIRED")]
            waits = [("PROCESSING", "NONE"), ("MANUAL", "NONE")]
        end = self.random.choice(ends + [("PAID", "NONE")] * 3)
        return [*self.random.choices(waits, k=self.random.randrange(4)), end]

    def run(self) -> None:
        self.copies += 1
        with suppress(Crash):
            Biller(FakeApi("", "", self.deliver), self.members, lambda: self.world.now).bill("M1")
        self.copies -= 1

    def happens(self, share: float) -> bool:
        return self.is_faulty and self.random.random() < share

    def interrupt(self) -> None:
        if self.copies == 1 and self.happens(0.1):
            for _ in range(self.random.randint(1, 4)):
                self.run()
                self.world.advance(self.random.choice([0, 0, 24]))
        if self.in_transit and self.happens(0.1):
            self.in_transit.pop(self.random.randrange(len(self.in_transit)))()
        if self.happens(0.1):
            raise Crash

    def deliver(self, method: str, path: str, body: object) -> Any:
        request = partial(self.world.respond, method, path, body)
        self.interrupt()
        if self.happens(0.15):
            self.in_transit.append(request)
            return self.fail()
        response = request()
        self.interrupt()
        return self.fail() if self.happens(0.15) else response

    def fail(self) -> Any:
        if self.happens(0.3):
            raise ConnectionResetError
        return dict(zip(("code", "again"), self.random.choice(ERRORS), strict=True))


class BillerTest(unittest.TestCase):
    @override
    def setUp(self) -> None:
        self.enterContext(patch("time.sleep"))
        self.output = self.enterContext(redirect_stdout(io.StringIO()))
        self.enterContext(redirect_stderr(self.output))

    def join(self, world: World, members: Members, name: str, needs_notice: bool) -> Biller:
        biller = Biller(FakeApi("", "", world.respond), members, lambda: world.now)
        biller.join(Member("M1", name, 1500, "1002", needs_notice, "2027-01-31"))
        return biller

    def bill(self, world: World, until: str, needs_notice: bool = False) -> Member:
        """Bills one member every six hours."""
        with closing(Members(":memory:")) as members:
            biller = self.join(world, members, "li", needs_notice)
            while str(world.now.date()) < until:
                self.assertTrue(biller.bill("M1"))
                world.advance(6)
            self.assertNotIn("secret", self.output.getvalue())
            return members.select()[0]

    def test_a_notice_precedes_each_due_date_and_a_short_month_moves_no_other(self) -> None:
        world = World(lambda _: [("PAID", "NONE")])
        self.assertEqual(self.bill(world, "2027-04-02", needs_notice=True).due, date(2027, 4, 30))
        expected = [
            *("01-29 notice", "01-31 payments li-202701-1"),
            *("02-26 notice", "02-28 payments li-202702-1"),
            *("03-29 notice", "03-31 payments li-202703-1"),
        ]
        self.assertEqual(world.log, expected)

    def test_a_notice_that_is_too_old_for_a_retry_is_sent_again(self) -> None:
        world = World(lambda _: [("MANUAL", "NONE")] * 28 + [("FAILED", "OPERATOR")])
        self.bill(world, "2027-02-11", needs_notice=True)
        self.assertEqual(world.log[2:], ["02-08 notice", "02-10 payments li-202701-2"])

    def test_three_renewals_without_funds_lead_to_a_link_and_then_to_a_lapse(self) -> None:
        ends = {"payments": ("FAILED", "INSUFFICIENT_FUNDS"), "links": ("CANCELLED", "EXPIRED")}
        world = World(lambda kind: [ends[kind]])
        self.assertEqual(self.bill(world, "2027-04-01").state, "LAPSED")
        renewals = [f"{day} payments li-202701-{n}" for n, day in enumerate(["01-31", "02-01", "02-02"], 1)]
        self.assertEqual(world.log, [*renewals, "02-03 links li-202701-4"])

    def test_only_an_active_agreement_is_charged(self) -> None:
        link = ["01-31 links li-202701-1"]
        for state, log in [("ENDED", []), ("ABSENT", link), ("INACTIVE", link)]:
            world = World(lambda _: [], agreements={"li": state})
            self.bill(world, "2027-03-01", needs_notice=True)
            self.assertEqual(world.log, log)

    def test_nobody_is_offered_an_agreement_that_would_not_be_billed(self) -> None:
        for change in ({"plan": "1001"}, {"account": "1/3"}, {"state": "LAPSED"}):
            with self.subTest(change), closing(Members(":memory:")) as members:
                world = World(lambda _: [], agreements={"li": "ABSENT"})
                self.join(world, members, "li", False)
                self.join(world, members, "li", False)
                stored = members.update(members.select()[0], **change)
                with self.assertRaisesRegex(JoinError, "new ID"):
                    self.join(world, members, "li", False)
                self.assertEqual(members.select(), [stored])

    def lose_link(self) -> tuple[World, Biller, Attempt]:
        now = datetime(2027, 1, 31, 10, tzinfo=BEIJING)
        world = World(lambda _: [("PAID", "NONE")], now, agreements={"li": "ABSENT"})
        biller = self.join(world, self.enterContext(closing(Members(":memory:"))), "li", False)
        self.assertTrue(biller.bill("M1"))
        return world, biller, world.attempts.pop("li-202701-1")

    def links_after(self, world: World, biller: Biller, minutes: int) -> list[str]:
        world.now += timedelta(minutes=minutes)
        self.assertTrue(biller.bill("M1"))
        return list(world.attempts)

    def test_a_lost_link_is_replaced_under_a_new_id_after_ten_minutes(self) -> None:
        world, biller, _ = self.lose_link()
        for number in (2, 3):
            links = [self.links_after(world, biller, minutes) for minutes in (60, 9, 1)]
            self.assertEqual(links, [[], [], [f"li-202701-{number}"]])
            world.attempts.clear()

    def test_a_lost_link_that_is_paid_after_its_first_404_pays_the_period(self) -> None:
        world, biller, lost = self.lose_link()
        self.assertEqual(self.links_after(world, biller, 0), [])
        world.attempts["li-202701-1"] = replace(lost, state="PAID")
        self.assertEqual(self.links_after(world, biller, 10), ["li-202701-1"])
        self.assertEqual(biller.members.select()[0].period, 1)

    def test_a_link_that_is_found_and_lost_again_gets_another_ten_minutes(self) -> None:
        world, biller, lost = self.lose_link()
        self.links_after(world, biller, 0)
        world.attempts["li-202701-1"] = lost
        self.links_after(world, biller, 10)
        world.attempts.clear()
        self.assertEqual(self.links_after(world, biller, 10), [])

    def test_the_ten_minutes_run_from_the_first_response_to_the_last_request(self) -> None:
        world, biller, _ = self.lose_link()

        def deliver(method: str, path: str, body: object) -> Any:
            world.now += timedelta(minutes=10)
            return world.respond(method, path, body)

        slow = replace(biller, api=FakeApi("", "", deliver))
        self.assertEqual([self.links_after(world, slow, 0) for _ in range(2)], [[], []])
        self.assertEqual(self.links_after(world, biller, 0), ["li-202701-2"])

    def test_nothing_is_sent_at_night(self) -> None:
        world = World(lambda _: [], now=datetime(2027, 1, 31, 22, tzinfo=BEIJING))
        self.bill(world, "2027-02-02")
        self.assertEqual(world.log, ["02-01 payments li-202701-1"])

    def test_each_period_is_paid_once_whatever_fails(self) -> None:
        seen: set[tuple[str, str]] = set()
        for seed in range(SEEDS):
            with self.subTest(seed=seed), closing(Members(":memory:")) as members:
                chaos = Chaos(seed, members)
                with redirect_stdout(io.StringIO()) as events:
                    self.live(chaos)
                paid = [it for it in events.getvalue().splitlines() if it.endswith(" paid")]
                self.assertEqual(len(paid), len(set(paid)), "a stale copy has reported a payment")
                for member in members.select():
                    self.assert_agrees(chaos.world, member)
                seen |= {(it.kind, it.state) for it in chaos.world.attempts.values()}
        self.assertEqual(len(seen), 5, "every kind of attempt has reached each of its ends")

    def live(self, chaos: Chaos) -> None:
        world = chaos.world
        for name in ("li", "wang", "zhao"):
            self.join(world, chaos.members, name, needs_notice=name == "wang")
        while world.now.date() < LAST_DAY:
            chaos.is_faulty = world.now.date() < date(2027, 4, 3)
            if chaos.happens(0.02):
                world.agreements["zhao"] = chaos.random.choice(["ACTIVE", "INACTIVE", "ENDED"])
            chaos.run()
            world.advance(12)

    def assert_agrees(self, world: World, member: Member) -> None:
        paid = [name for name, it in world.attempts.items() if it.state == "PAID"]
        months = [name.split("-")[1] for name in paid if name.startswith(member.id)]
        self.assertEqual(months, list(DUE)[: member.period])
        self.assertLessEqual(world.states(member.id), {"PAID", *UNPAID})
        self.assertTrue(member.period == len(DUE) or member.state in ("ENDED", "LAPSED"), member)


if __name__ == "__main__":
    unittest.main()
