"""The configuration file, which is accepted or rejected as a whole."""

import re
import ssl
import tomllib
from codecs import BOM_UTF8
from dataclasses import dataclass, field
from ipaddress import ip_address
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import SplitResult, urlsplit

from .upay import Proxy

T = TypeVar("T")
# A charge does not name its channel's wallet, so each has a listener. A barcode names its own.
PAYWAYS = {"barcode": "", "alipay": "1", "wechatpay": "3", "unionpay": "17"}


@dataclass(frozen=True, repr=False)
class Account:
    id: str
    token: str
    activation_code: str
    generation: int
    recovered_key: str
    intact_generation: int

    @property
    def is_intact(self) -> bool:
        """Whether the operator has confirmed that the database has all earlier charges."""
        return self.intact_generation == self.generation


@dataclass(frozen=True)
class Config:
    url: SplitResult
    proxy: Proxy | None
    database: Path
    app_id: str
    vendor_sn: str
    vendor_key: str = field(repr=False)
    transit_s: int
    tls: ssl.SSLContext | None
    listen: dict[str, tuple[str, int]]
    accounts: list[Account]


class Table:
    """A TOML table whose keys are taken one by one, so that unknown ones remain."""

    def __init__(self, values: Any, folder: Path) -> None:
        require(isinstance(values, dict), "accounts: expected tables")
        self.values: dict[str, Any] = values
        self.folder = folder

    def take(self, key: str, kind: type[T], default: T | None = None) -> T:
        value: T = self.values.pop(key, default)
        require(value is not None, f"{key} is missing")
        require(type(value) is kind, f"{key}: expected a value of type {kind.__name__}")
        return value

    def path(self, key: str) -> Path:
        return self.folder / self.take(key, str)

    def secret(self, key: str) -> str:
        path = self.path(key)
        require(not path.stat().st_mode & 0o007, f"{path} is open to all users; run chmod o= on it")
        text = path.read_bytes().removeprefix(BOM_UTF8).strip()
        require(re.fullmatch(rb"[!-~]{16,512}", text), f"{path}: expected 16 to 512 ASCII bytes")
        return text.decode()

    def finish(self) -> None:
        require(not self.values, f"unknown keys: {', '.join(self.values)}")


def load(path: Path) -> Config:
    """Raises ValueError or OSError."""
    top = Table(tomllib.loads(path.read_text("utf-8-sig")), path.parent)
    tls = None
    if "cert" in top.values:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(top.path("cert"), top.path("key"))
    config = Config(
        url=provider_url(top.take("url", str)),
        proxy=proxy(top.take("proxy", str)) if "proxy" in top.values else None,
        database=top.path("database"),
        app_id=top.take("app_id", str),
        vendor_sn=top.take("vendor_sn", str),
        vendor_key=top.secret("vendor_key"),
        transit_s=top.take("transit_s", int, 120),
        tls=tls,
        listen={
            name: address(name, it, bool(tls)) for name, it in top.take("listen", dict).items()
        },
        accounts=[account(Table(it, path.parent)) for it in top.take("accounts", list)],
    )
    top.finish()
    is_remote = config.proxy and config.proxy.host != "127.0.0.1"
    require(config.url.scheme == "https" or not is_remote, "a remote proxy needs an https url")
    require(re.fullmatch("[!-~]+", config.vendor_sn), "vendor_sn: expected ASCII without spaces")
    require(1 <= config.transit_s <= 3600, "transit_s: expected 1 to 3600")
    require(config.listen and config.accounts, "listen and accounts must not be empty")
    for key in ("id", "token"):
        values = {getattr(it, key) for it in config.accounts}
        require(len(values) == len(config.accounts), f"two accounts have the same {key}")
    return config


def account(table: Table) -> Account:
    found = Account(
        id=table.take("id", str),
        token=table.secret("token"),
        activation_code=table.take("activation_code", str),
        generation=table.take("generation", int, 1),
        recovered_key=table.secret("recovered_key") if "recovered_key" in table.values else "",
        intact_generation=table.take("intact_generation", int, 0),
    )
    table.finish()
    require(re.fullmatch(r"(?a)[\w.-]{1,32}", found.id), "id: expected 1 to 32 of A-Za-z0-9._-")
    require(found.generation >= 1, "generation: expected 1 or more")
    return found


def provider_url(text: str) -> SplitResult:
    url = urlsplit(text)
    # Responses are not signed, so only TLS shows that Shouqianba sent them.
    is_safe = url.scheme == "https" or url.scheme == "http" and url.hostname == "127.0.0.1"
    is_bare = re.fullmatch(r"(?a)\w+://[\w.:-]+/?", text) and url.hostname and url.port != 0
    require(is_safe and is_bare, "url: expected https://HOST[:PORT] or http://127.0.0.1:PORT")
    return url


def proxy(text: str) -> Proxy:
    """As in a channel, the password is not percent-decoded."""
    host = r"(?:[\w-]{1,63}\.)*[\w-]{1,63}\.?|\[[0-9A-Fa-f:.]+\]"
    parts = re.fullmatch(rf"(?a)http://(?:(.*)@)?({host}):(\d{{1,5}})/?", text)
    if not parts or not 0 < int(parts[3]) < 65536:
        raise ValueError("proxy: expected http://[USER:PASSWORD@]HOST:PORT")
    return Proxy(parts[2].strip("[]"), int(parts[3]), parts[1] or "")


def address(name: str, text: object, has_tls: bool) -> tuple[str, int]:
    require(name in PAYWAYS, f"listen.{name}: expected one of {', '.join(PAYWAYS)}")
    host, _, port = str(text).rpartition(":")
    require(host and port.isdecimal() and 0 < int(port) < 65536, f"listen.{name}: expected IP:PORT")
    ip = ip_address(host.strip("[]"))
    require(has_tls or ip.is_loopback, f"listen.{name}: only loopback works without cert and key")
    return str(ip), int(port)


def require(condition: object, message: str) -> None:
    if not condition:
        raise ValueError(message)
