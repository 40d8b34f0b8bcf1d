"""An account's terminal at Shouqianba: its activation, its daily key, and calls signed with it."""

import logging
import math
import threading
import time
from dataclasses import dataclass

from .config import Account, Config
from .store import Store
from .upay import Json, NotSent, Response, Unknown, post

log = logging.getLogger(__name__)
NO_ORDER = {"UPAY_ORDER_NOT_EXISTS", "UPAY_ORDER_NOT_EXIST"}
NO_ACCESS = {
    "ILLEGAL_SIGN",
    "INVALID_TERMINAL",
    "UPAY_TERMINAL_NOT_EXISTS",
    "UPAY_TERMINAL_STATUS_ABNORMAL",
}
# payswitch queries each open charge at least hourly, so a day shows all that a database has lost.
REPLACEMENT_S = 86_400


class NoKey(NotSent):
    """This account cannot make calls now."""


class NotAtWallet(Unknown):
    """The wallet does not know the order yet. It can still be paid."""


@dataclass(repr=False)
class Credentials:
    generation: int = 0
    sn: str = ""
    key: str = ""
    activated_at: float = 0
    requested_at: float = 0
    # Which of its generation's device IDs the terminal has.
    device: int = 0
    # How many device IDs may be used up by activations that got no response.
    lost_devices: int = 0


class Terminal:
    def __init__(self, config: Config, account: Account, store: Store) -> None:
        self.config, self.account, self.store = config, account, store
        self.lock = threading.Lock()
        self.credentials = store.load(Credentials, account.id) or Credentials()
        if account.generation < self.credentials.generation:
            raise ValueError(f"{account.id}: generation is already {self.credentials.generation}")
        # Until then, a charge may be in transit that a restored database does not contain.
        self.quiet_at = time.time() + config.transit_s if self.credentials.sn else 0

    @property
    def is_first(self) -> bool:
        """A later terminal's statements about an order that it cannot find prove nothing."""
        # An activation's lost response may have been the rejection that reveals a lost database.
        return self.account.generation == 1 and not self.credentials.device

    def device_id(self, device: int) -> str:
        """Shouqianba rejects a used one, so a lost database cannot pass for a new account."""
        suffix = f"r{device}" if device else ""
        return f"payswitch-{self.account.id}-{self.account.generation}{suffix}"

    def call(self, name: str, fields: Json, deadline: float = math.inf) -> Response:
        key, config = "", self.config
        for _ in range(2):
            sn, key = self.signer(rejected=key)
            body = {"terminal_sn": sn} | fields
            response = post(config.url, f"/upay/v2/{name}", sn, key, body, deadline, config.proxy)
            if (response.result, response.error) != ("FAIL", "ILLEGAL_SIGN"):
                break
        if response.result == "FAIL" and response.error in NO_ACCESS:
            raise NoKey(f"Shouqianba rejects terminal {sn}: {response.error}")
        if response["client_sn"] not in ("", fields["client_sn"]):
            raise Unknown(f"{name}: the response is about another order")
        return response

    def query(self, charge_no: str) -> Response | None:
        """The order, or None if this terminal finds none."""
        response = self.call("query", {"client_sn": charge_no})
        if response.result == "FAIL" and response.error in NO_ORDER:
            return None
        if response.result != "SUCCESS" or not response["order_status"]:
            kind = NotAtWallet if response.error == "TRADE_NOT_EXIST" else Unknown
            raise kind(f"query: {response.result} {response.error}")
        return response

    def is_recent_replacement(self) -> bool:
        """Whether an unknown charge may be an earlier terminal's, and hidden from this one."""
        age_s = time.time() - self.credentials.activated_at
        return not self.is_first and age_s < REPLACEMENT_S

    def signer(self, rejected: str = "") -> tuple[str, str]:
        """The terminal's ID and key. Each check-in risks the key, so only a rejection causes one."""
        with self.lock:
            if self.credentials.generation != self.account.generation:
                self.activate()
            elif self.credentials.key == rejected:
                self.check_in()
            # If the disk is full, the key stays in memory, and the next call saves it.
            self.store.save(self.account.id, self.credentials)
            return self.credentials.sn, self.credentials.key

    def activate(self) -> None:
        """No call returns a lost key, so its terminal is abandoned for the next device ID."""
        config, account, lost = self.config, self.account, self.credentials.lost_devices
        fields = {"app_id": config.app_id, "code": account.activation_code}
        self.pace("activate")
        for device in range(lost + 1):
            fields["device_id"] = self.device_id(device)
            self.set_lost_devices(max(lost, device + 1))
            try:
                response = self.request_key("activate", config.vendor_sn, config.vendor_key, fields)
            except NotSent as error:
                if not isinstance(error, NoKey):
                    self.set_lost_devices(lost)
                raise
            if (sn := response["terminal_sn"]) and (key := response["terminal_key"]):
                self.credentials = Credentials(account.generation, sn, key, time.time(), 0, device)
                log.info("%s: activated terminal %s as %s", account.id, sn, fields["device_id"])
                return
        self.set_lost_devices(lost)
        raise rejection("activate", response)

    def set_lost_devices(self, count: int) -> None:
        self.credentials.lost_devices = count
        self.store.save(self.account.id, self.credentials)

    def check_in(self) -> None:
        own = self.credentials
        fields = {"terminal_sn": own.sn, "device_id": self.device_id(own.device)}
        self.pace("checkin")
        for key in filter(None, [own.key, self.account.recovered_key]):
            response = self.request_key("checkin", own.sn, key, fields)
            if response["terminal_sn"] and response["terminal_key"]:
                own.sn, own.key = response["terminal_sn"], response["terminal_key"]
                log.info("%s: checked in", self.account.id)
                return
            if response.error != "ILLEGAL_SIGN":
                break
        raise rejection("checkin", response)

    def pace(self, name: str) -> None:
        """Two lost responses in a row lose the terminal, so a retry waits for the fault to pass."""
        if abs(time.time() - self.credentials.requested_at) < self.config.transit_s:
            raise NoKey(f"waiting up to {self.config.transit_s} s to retry {name}")
        self.credentials.requested_at = time.time()
        self.store.save(self.account.id, self.credentials)

    def request_key(self, name: str, signer: str, key: str, fields: Json) -> Response:
        config = self.config
        try:
            return post(config.url, f"/terminal/{name}", signer, key, fields, proxy=config.proxy)
        except NotSent:
            self.credentials.requested_at = 0
            raise
        except Unknown as error:
            raise NoKey(str(error)) from None


def rejection(name: str, response: Response) -> NoKey:
    return NoKey(f"{name} was rejected: {response.error}; see docs/providers/shouqianba.md#keys")
