"""What each driver is asked to do."""

import asyncio
import json
import random
from collections.abc import Awaitable, Callable
from contextlib import closing, suppress

from audit import movements_of, read_ledgers
from cluster import CHECKOUT, LOAD, Cluster
from common import (
    HOST,
    Failure,
    Json,
    body_of,
    expect,
    headers_of,
    json_of,
    now_ms,
    read_message,
    request,
    until,
)
from driver import Driver, Order
from network import LOSSES

OUTSIDE_ALLOWLIST = "127.0.0.2"
# The first takes the plain form on the wire, and the second the long form.
SHORT_TEXT, LONG_TEXT = "九折 10% a=b", "商品质量问题，退款 100% & 运费"


class NotCharged(Failure):
    """A busy machine can make a site give up a charge. The audit still checks that reply."""


async def repeat(case: Callable[..., Awaitable[None]], *arguments: object) -> None:
    for _ in range(2):
        with suppress(NotCharged):
            return await case(*arguments)
    await case(*arguments)


async def accepted(order: Order, op: str = "pay", state: str = "PAID") -> None:
    expect(await order.call(op), result="ok")
    reply = await order.call("wait")
    if reply.get("state") == "FAILED":
        raise NotCharged(f"expected {state}, got {reply}")
    expect(reply, state=state, amount=order.terms["amount"])


async def payment_and_refund(driver: Driver, role: str) -> None:
    tags = {"store": SHORT_TEXT, "门店": LONG_TEXT * 2, "empty": ""}
    order = Order(
        driver, role, subject=SHORT_TEXT, tags=tags, client_ip="10.1.2.3", device_id="t 3"
    )
    expect(await order.call("query"), result="rejected", code="ORDER_NOT_FOUND")
    await accepted(order)
    expect(await order.call("pay"), state="PAID", replayed=True)
    expect(await order.call("pay", resumed=True), state="PAID", replayed=True)
    expect(await order.call("pay", resumed=True, amount=1), result="unknown", existing="PAID")
    expect(await order.insist("pay", amount=1), code="IDEMPOTENCY_CONFLICT", existing="PAID")
    expect(await order.insist("close"), code="ORDER_PAID")
    expect(
        await order.call("refund", out_refund_no="r|1", amount=250, reason=LONG_TEXT), amount=250
    )
    expect(await order.call("wait_refund", out_refund_no="r|1"), state="SUCCESS")
    expect(await order.call("query_refund", out_refund_no="r|1"), state="SUCCESS", refunded=250)
    expect(
        await order.insist("refund", out_refund_no="r2", amount=9999), code="REFUND_EXCEEDS_PAID"
    )
    if driver.transport == "http":
        await lists(order)


async def lists(order: Order) -> None:
    lines: list[Json] = []

    async def is_booked() -> bool:
        lines.clear()
        filters = {"out_trade_no": order.id, "tag.门店": LONG_TEXT * 2, "limit": "1"}
        while filters.get("after") != "":
            expect(page := await order.call("list", filters=filters), result="ok")
            lines.extend(page["lines"])
            filters["after"] = page["next"]
        return len(lines) == 2

    await until("the payment and its refund are listed", is_booked)
    tags = order.terms["tags"] | {"subject": SHORT_TEXT}
    expect(lines[0], kind="refund", state="SUCCESS", amount=250, net=-250)
    expect(lines[1], kind="payment", state="PAID", net=order.terms["amount"], tags=tags)
    [refund] = (await order.call("list_refunds"))["lines"]
    expect(refund, kind="refund", amount=250)
    expect(await order.call("list", filters={"colour": "red"}), code="INVALID_FIELD")


async def retry_with_another_expiry(driver: Driver) -> None:
    order = Order(driver, LOAD[1], time_expire=None)
    await accepted(order)
    expect(await order.call("pay", resumed=True), state="PAID", replayed=True)
    expect(await order.call("pay", time_expire=now_ms() + 60_000), state="PAID", replayed=True)


async def payment_after_cancellation(driver: Driver, op: str) -> None:
    order = Order(driver, "hmac")
    expect(await order.call(op), state="CLOSED")
    await asyncio.sleep(0.002)  # for a later timestamp
    expect(await order.call("pay", resumed=True), state="CLOSED")


async def unpaid(driver: Driver) -> None:
    expect(await Order(driver, "hmac", amount=0).call("pay"), code="INVALID_AMOUNT")
    expect(await Order(driver, "hmac", time_expire=1).insist("pay"), result="rejected")
    expect(unrouted := await Order(driver, "hmac", method="BANK").insist("pay"), code="NO_ROUTE")
    if "no routing rule matches" not in unrouted["detail"]:
        raise Failure(f"no cause in {unrouted}")
    declined = Order(driver, "hmac", payer_token="poor")
    expect(await declined.call("pay"), result="ok")
    expect(await declined.call("wait"), state="FAILED")
    order = Order(driver, "hmac")
    await accepted(order, "authorise", "AUTHORISED")
    expect(await order.call("close"), result="ok")
    expect(await order.call("wait"), state="CLOSED")


async def capture(driver: Driver) -> None:
    order = Order(driver, "hmac")
    await accepted(order, "authorise", "AUTHORISED")
    expect(await order.call("capture", amount=700), result="ok")
    expect(await order.call("wait"), state="PAID", amount=700)
    expect(await order.insist("capture", amount=600), code="IDEMPOTENCY_CONFLICT")


async def reversal(driver: Driver) -> None:
    await accepted(order := Order(driver, "hmac"))
    await reverse(order)


async def reverse(order: Order) -> None:
    async def is_final() -> bool:
        expect(reply := await order.call("reverse"), state="PAID")
        expect(reply, final=reply["refunded"] == reply["amount"])
        return bool(reply["final"])

    await until(f"{order.merchant} {order.id} is reversed", is_final)


async def offer_and_shares(driver: Driver) -> None:
    order = Order(
        driver, "hmac", method="QR_CODE", payer_token=None, tags={"profit_sharing": "true"}
    )
    await accepted(order)
    first = order.replies[0]
    if first["state"] == "WAIT_PAYER" and not str(first.get("offer")).startswith("weixin://"):
        raise Failure(f"no offer in {first}")
    share = {"amount": 200, "receiver": "MERCHANT_ID:1900000110", "description": SHORT_TEXT}
    expect(await order.call("share", out_share_no="s", **share), result="ok")
    expect(await order.call("wait_share", out_share_no="s"), state="SUCCESS")
    expect(await order.call("query_share", out_share_no="s"), state="SUCCESS", amount=200)
    expect(await order.call("share", out_share_no="rest", finish=True), result="ok")


def recurring(driver: Driver, number: str, wallet: str) -> Order:
    terms = {"method": "WALLET", "scene": "RECURRING", "tags": {"wallets": wallet}}
    return Order(driver, "member", payer_token=number, **terms)


async def agreement(driver: Driver) -> None:
    plan, found = "1001", Json()
    tags = {"to.wechatpay.sign_plan": plan, "to.wechatpay.sign_account": SHORT_TEXT}
    openid = f"oPayer{random.getrandbits(48)}"
    order = Order(driver, "member", method="WALLET", payer_token=openid, tags=tags)

    async def is_in_force() -> bool:
        found.update(await order.call("query_agreement", sign_scene=plan))
        expect(found, result="ok")
        return bool(found["state"] == "ACTIVE")

    await accepted(order)
    await until("the agreement is in force", is_in_force)
    await accepted(recurring(driver, found["agreement_no"], found["wallet"]))
    for _ in range(2):
        expect(await order.call("cancel_agreement", sign_scene=plan), state="ENDED")


async def signing(driver: Driver, cluster: Cluster) -> None:
    payer, plan, found = f"member|{random.getrandbits(48)}", "1003", Json()
    names: Json = {"mch_id": f"{driver.name}-member", "signing_id": payer}
    tags = {"to.wechatpay.sign_plan": plan, "to.wechatpay.sign_account": "安娜 100%"}
    offered = await driver.call("offer_signing", tags=tags, **names)
    expect(offered, result="ok", state="ABSENT")
    await cluster.sign_offer(offered["offer"], payer)
    names |= {"sign_scene": plan, "account": offered["account"]}

    async def is_in_force() -> bool:
        found.update(await driver.call("query_signing", **names))
        expect(found, result="ok")
        return bool(found["state"] == "ACTIVE" and found["agreement_no"])

    await until("the agreement is in force", is_in_force)
    for op, state in [("signing_notice", "ACTIVE"), ("cancel_signing", "ENDED")]:
        for _ in range(2):
            expect(await driver.call(op, amount=1500, **names), state=state)


async def renewal(driver: Driver) -> None:
    order = recurring(driver, f"400012{random.getrandbits(48)}", "wechatpay")
    expect(await order.call("pay"), result="ok")
    reply = await order.call("query")
    # On a busy machine, the simulator's short day may be over.
    if reply.get("state") == "PROCESSING" and reply["executes_by"] < now_ms() + 35 * 3_600_000:
        raise Failure(f"no deadline in {reply}")
    await accepted(order)


async def link(driver: Driver) -> None:
    order = Order(driver, "hmac")
    terms = {"amount": 1250, "subject": SHORT_TEXT, "time_expire": order.terms["time_expire"]}
    created = await order.call("create_link", **terms)
    if not str(created.get("url")).startswith("http://"):
        raise Failure(f"no URL in {created}")
    expect(await order.call("query_link"), state="OPEN", amount=1250)
    expect(await order.call("close"), result="unknown")  # the link may be paid
    expect(await order.call("close_link"), state="CANCELLED")


async def portal_ticket(driver: Driver, terms: Json) -> str:
    """The body with which the portal's page would exchange a new ticket."""
    issued = await driver.call("portal_session", mch_id=f"{driver.name}-hmac", portal=terms)
    expect(issued, result="ok")
    return json.dumps({"ticket": issued["url"].partition("/m/#")[2]})


async def portal(driver: Driver, cluster: Cluster) -> None:
    owner = {"user": "li.na", "codes": True, "return_url": "https://shop.example/?a=1&b"}
    clerk = {"user": "wang", "store": "望京店", "refund_limits": {"CNY": 500}}
    for terms in owner, clerk:
        ticket = await portal_ticket(driver, terms)
        session = await request(cluster.port(CHECKOUT), "POST /m/api/session", body=ticket)
        expect(json_of(session), **{"codes": False, "refund_limits": {}, "store": None, **terms})


async def webhook(driver: Driver, cluster: Cluster) -> None:
    received: list[bytes] = []

    async def receive(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, EOFError):
            if b"payment.paid" in (message := await read_message(reader)):
                received.append(message)
            writer.write(b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n")

    order = Order(driver, "webhook", tags={"store": SHORT_TEXT})
    with closing(await asyncio.start_server(receive, HOST, 0)) as server:
        url = f"http://{HOST}:{server.sockets[0].getsockname()[1]}/"
        secret = await cluster.add_webhook(order.merchant, url)
        await accepted(order)
        await until("a webhook arrives", lambda: received)
    signed, body = {"secret": secret, "headers": headers_of(received[0])}, body_of(received[0])
    event = await driver.call("verify_webhook", body=body.decode(), **signed)
    expect(event, out_trade_no=order.id, state="PAID", amount=order.terms["amount"])
    altered = body.decode().replace('"amount":', '"amount":1')
    expect(await driver.call("verify_webhook", body=altered, **signed), result="rejected")


async def every_operation(driver: Driver, cluster: Cluster) -> None:
    await cluster.assign_wechat_account(f"{driver.name}-member")
    cases = [repeat(payment_and_refund, driver, role) for role in ("hmac", "ed25519", LOAD[1])]
    cases += [repeat(case, driver) for case in (unpaid, capture, reversal, offer_and_shares)]
    cases += [payment_after_cancellation(driver, op) for op in ("close", "reverse")]
    cases += [repeat(case, driver) for case in (renewal, retry_with_another_expiry)]
    if driver.transport == "http":
        cases += [link(driver), portal(driver, cluster), repeat(webhook, driver, cluster)]
        cases += [repeat(agreement, driver), repeat(signing, driver, cluster)]
    else:
        expect(await driver.call("subscribe"), result="ok")
    await asyncio.gather(*cases)


async def rejection_after_lost_response(driver: Driver, cluster: Cluster) -> None:
    """The payer is charged unseen, and the site then rejects the retry. The audit judges."""
    needed = len(LOSSES) if driver.transport == "http" else 1
    for _ in range(needed + 5):
        order = Order(driver, "allowlist")
        expect(await order.call("query"), code="ORDER_NOT_FOUND")
        driver.network.lose_response(then_from=OUTSIDE_ALLOWLIST)
        reply = await order.call("pay")
        driver.network.source = HOST
        # On a busy machine, the first attempt may not get through.
        if reply["result"] != "ok" and movements_of(order, read_ledgers(cluster.folder)):
            needed -= 1
        if not needed:
            return
        driver.network.cut()
    raise Failure(f"{driver.name}: no response to a charge was lost")


async def close_overtakes_payment(driver: Driver, cluster: Cluster) -> None:
    """A retry that arrives after the close must not charge the payer."""
    order = Order(driver, "hmac")
    driver.network.down = True
    driver.network.cut()
    paying = asyncio.create_task(order.call("pay"))
    for _ in range(3):  # by the end of these, the payment has been signed
        expect(await order.call("query", timeout_ms=400), result="unknown")
    expect(await cluster.close_payment(order.merchant, order.id), state="CLOSED")
    driver.network.down = False
    expect(await paying, state="CLOSED")


async def prepared_faults(driver: Driver, cluster: Cluster) -> None:
    await rejection_after_lost_response(driver, cluster)
    await close_overtakes_payment(driver, cluster)


async def hasty(order: Order, op: str, **fields: object) -> bool:
    """Whether the operation is accepted. A short deadline may end the first call at any point."""
    if random.random() < 0.4:
        first = await order.call(op, timeout_ms=random.choice([2, 10, 50, 300]), **fields)
        if first["result"] != "unknown":
            return bool(first["result"] == "ok")
        if op == "pay" and random.random() < 0.3:
            await order.insist("close")
            return True
    expect(await order.call(op, **fields), result="ok")
    return True


async def purchase(driver: Driver) -> None:
    token = random.choice(["poor", *["tok_1"] * 7])
    order = Order(driver, random.choice(LOAD), payer_token=token, notify=driver.transport == "quic")
    if not await hasty(order, random.choice(["pay", "pay", "authorise"])):
        return
    expect(reply := await order.call("wait"), result="ok")
    if reply["state"] == "AUTHORISED":
        if not await hasty(order, "capture", amount=600):
            expect(await order.call("close"), result="ok")
        expect(reply := await order.call("wait"), result="ok")
    if reply["state"] != "PAID":
        return
    if random.random() < 0.2:
        await reverse(order)
    elif await hasty(order, "refund", out_refund_no="r", amount=random.randint(1, 600)):
        expect(await order.call("wait_refund", out_refund_no="r"), result="ok")


async def shop(driver: Driver, closed: asyncio.Event) -> None:
    while not closed.is_set():
        await purchase(driver)
        driver.completed += 1
        await asyncio.sleep(random.uniform(0, 0.3))
