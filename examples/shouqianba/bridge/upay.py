"""One call of Shouqianba's Upay Web API v2: its signature, transport and response."""

import hashlib
import json
import math
import re
import ssl
import time
from base64 import b64encode
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import SplitResult

Json = dict[str, Any]
CONNECT_TIMEOUT_S = 3
# Much longer than payswitch waits, because a late response still resolves a doubt.
RESPONSE_TIMEOUT_S = 60
RESPONSE_MAX = 65_536
TLS = ssl.create_default_context()


@dataclass(frozen=True, repr=False)
class Proxy:
    host: str
    port: int
    credentials: str


class Unknown(Exception):
    """There is no usable result. The call may have executed, or may execute later."""


class Throttled(Unknown):
    """HTTP status 429, which a proxy may have sent."""


class ServerError(Unknown):
    """Shouqianba's own outer code 500."""

    def __init__(self, error: str) -> None:
        super().__init__(f"Shouqianba failed: {error}")
        self.code = error


class NotSent(Unknown):
    """The call did not execute, and never will."""


class Response:
    """The three levels of a response. Absent values are empty strings."""

    def __init__(self, body: Any) -> None:
        outer = mapping(body)
        business = mapping(outer.get("biz_response"))
        self.data = business | mapping(business.get("data"))
        self.error = code(business.get("error_code") or outer.get("error_code"))
        match code(outer.get("result_code")):
            case "200":
                self.result = code(business.get("result_code"))
            case "400":
                self.result = "FAIL"
            case "500":
                raise ServerError(self.error or "UNKNOWN_SYSTEM_ERROR")
            case _:
                raise Unknown(f"Shouqianba failed: {self.error or 'unreadable response'}")

    def __getitem__(self, name: str) -> str:
        value = self.data.get(name)
        return str(value) if isinstance(value, str | int) else ""

    def amount(self, name: str) -> int:
        if not re.fullmatch("[0-9]{1,10}", self[name]):
            raise Unknown(f"the response has no valid {name}")
        return int(self[name])


def post(
    url: SplitResult,
    path: str,
    signer: str,
    key: str,
    fields: Json,
    deadline: float = math.inf,
    proxy: Proxy | None = None,
) -> Response:
    body = json.dumps(fields, ensure_ascii=False, separators=(",", ":")).encode()
    # Never log this header: with its body, a query's is also a valid cancellation.
    headers = {"Authorization": f"{signer} {sign(body, key)}", "Content-Type": "application/json"}
    with closing(connect(url, proxy)) as connection:
        if time.time() >= deadline:
            raise NotSent("the request has expired")
        try:
            connection.request("POST", path, body, headers)
            with connection.getresponse() as response:
                if response.status == 429:
                    raise Throttled(f"{path}: HTTP status 429")
                if response.status != 200:
                    raise Unknown(f"{path}: HTTP status {response.status}")
                return Response(json.loads(response.read(RESPONSE_MAX)))
        except (OSError, HTTPException, ValueError, RecursionError) as error:
            raise Unknown(f"{path}: {type(error).__name__}") from None


def sign(body: bytes, key: str) -> str:
    return hashlib.md5(body + key.encode()).hexdigest()


def connect(url: SplitResult, proxy: Proxy | None) -> HTTPConnection:
    """Connections are not reused: a write to a stale one would leave its payment in doubt."""
    host, port = (proxy.host, proxy.port) if proxy else (url.netloc, None)
    connection = (
        HTTPSConnection(host, port, timeout=CONNECT_TIMEOUT_S, context=TLS)
        if url.scheme == "https"
        else HTTPConnection(host, port, timeout=CONNECT_TIMEOUT_S)
    )
    if proxy:
        headers = {"Host": f"{url.hostname}:{url.port or connection.default_port}"}
        if token := b64encode(proxy.credentials.encode()).decode():
            headers["Proxy-Authorization"] = f"Basic {token}"
        connection.set_tunnel(url.netloc, headers=headers)
    try:
        connection.connect()
    except (OSError, HTTPException) as error:
        connection.close()
        route = f"{url.netloc} through the proxy {host}" if proxy else host
        raise NotSent(f"cannot connect to {route}: {error!s:.200}") from None
    connection.sock.settimeout(RESPONSE_TIMEOUT_S)
    return connection


def mapping(value: Any) -> Json:
    return value if isinstance(value, dict) else {}


def code(value: Any) -> str:
    """Only codes are logged and passed on. Other text could quote a barcode."""
    return str(value) if re.fullmatch("[A-Z_]{0,64}[0-9]{0,4}", str(value)) else ""
