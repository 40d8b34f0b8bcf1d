"""Generates clients from both OpenAPI files, and calls a site with those in Go and Java.

Each program of tests/generated runs twice: against the site, and through a proxy that adds a field
to every object and replaces every enumerated value, as a later release might.

Usage: generated_clients.py FOLDER_OF_PAYSWITCH_AND_LOADGEN
"""

import http.client
import http.server
import importlib.resources
import json
import os
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import strict
from strict import Json

ROOT = Path(__file__).parents[2]
FILES = {"payments": "openapi.json", "admin": "admin-openapi.json"}
DOCUMENTS = {api: strict.load(name) for api, name in FILES.items()}
JVM = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
LATER = "ADDED_LATER"
# These need a session, or another role's certificate.
NOT_FOR_OPERATORS = {"/v1/session", "/v1/backup/positions"}
# What both programs print. Enumerated values are in angle brackets.
EXPECTED = """\
pay <PAID> 1250 true request-1
conflict 409 <IDEMPOTENCY_CONFLICT> <PAID>
close <ORDER_PAID>
refund <SUCCESS> 250
list <payment> 1250
export true
receipt 3 Ed25519
merchant <active>
error 404 not_found
"""


def run(*command: str | Path, cwd: Path, **env: str) -> str:
    done = subprocess.run(
        command, cwd=cwd, env=os.environ | env, capture_output=True, text=True, timeout=600, check=False
    )
    if done.returncode:
        sys.exit(f"{command[0]} failed:\n{done.stdout[-4000:]}{done.stderr[-4000:]}")
    return done.stdout


def operations(api: str) -> Iterator[tuple[str, str, Json]]:
    for path, item in DOCUMENTS[api]["paths"].items():
        yield from ((method, path, it) for method, it in item.items() if method != "parameters")


def generate(work: Path) -> None:
    """Sets no option that affects a client's behaviour. For PHP it generates only the operations."""
    skipped = dict.fromkeys(("apiDocs", "apiTests", "modelDocs", "modelTests"), "false")
    for api, name in FILES.items():
        packages: dict[str, Json] = {
            "go": {"packageName": api},
            "java": {"invokerPackage": api, "apiPackage": f"{api}.api", "modelPackage": f"{api}.model"},
            "php": {},
        }
        for language, names in packages.items():
            config = {
                "generatorName": language,
                "inputSpec": str(ROOT / "docs" / name),
                "outputDir": str(work / language / api),
                "additionalProperties": names,
                "globalProperties": skipped | ({"apis": ""} if language == "php" else {}),
            }
            (work / f"{language}-{api}.json").write_text(json.dumps(config))
    jar = importlib.resources.files("openapi_generator_cli") / "openapi-generator.jar"
    run("java", *JVM, "-jar", str(jar), "batch", "--fail-fast", *work.glob("*.json"), cwd=work)


def check_operations(work: Path) -> None:
    # A reserved word such as `list` gets the prefix `call`.
    method = re.compile(r" (?:call)?(\w+)(?:WithHttpInfo|Execute)\(")
    for language, pattern in (("go", "api_*.go"), ("java", "*Api.java"), ("php", "*Api.php")):
        for api, source in FILES.items():
            files = (work / language / api).rglob(pattern)
            found = {name.lower() for file in files for name in method.findall(file.read_text())}
            if missing := {method_name(it) for _, _, it in operations(api)} - found:
                sys.exit(f"the {language} client of {source} lacks {sorted(missing)}")


def method_name(operation: Json) -> str:
    return str(operation["operationId"]).replace("_", "").lower()


def build_go(folder: Path) -> list[str]:
    """Joins both clients and the program in one module."""
    (folder / "admin/go.mod").unlink()
    (folder / "payments/go.mod").rename(folder / "go.mod")
    shutil.copy(ROOT / "tests/generated/main.go", folder)
    run("go", "mod", "edit", "-module", "generated", cwd=folder)
    run("go", "build", "-mod=mod", "-gcflags=./...=-N -l -dwarf=false", "-ldflags=-s", "-o", "main", cwd=folder)
    return [str(folder / "main")]


def build_java(folder: Path) -> list[str]:
    goal = ["dependency:build-classpath", "-DincludeScope=compile", "-Dmdep.outputFile=classpath"]
    options = " ".join([os.environ.get("MAVEN_OPTS", ""), *JVM])
    run("mvn", "-B", "-q", *goal, cwd=folder / "admin", MAVEN_OPTS=options)
    path = f"{folder / 'classes'}:{(folder / 'admin/classpath').read_text()}"
    sources = [ROOT / "tests/generated/Main.java", *folder.glob("*/src/main/**/*.java")]
    flags = [*(f"-J{it}" for it in JVM), "-encoding", "UTF-8", "-parameters", "-proc:none"]
    run("javac", *flags, "-cp", path, "-d", "classes", *sources, cwd=folder)
    return ["java", *JVM, "-cp", path, "Main"]


class Site:
    def __init__(self, programs: Path, folder: Path) -> None:
        self.programs, self.folder = programs, folder
        options = ["--merchants", "1", "--port-base", os.environ.get("PAYSWITCH_TEST_PORTS", "17400")]
        run(programs / "payswitch", "init", "--dir", folder, *options, cwd=folder.parent)
        config = tomllib.loads((folder / "site-1.toml").read_text())
        self.addresses = {"payments": config["http"]["listen"], "admin": config["admin"]["tls_listen"]}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_verify_locations(folder / "certs/ca.pem")
        self.tls.load_cert_chain(folder / "certs/admin.pem", folder / "certs/admin.key")
        export = "pkcs12 -export -in admin.pem -inkey admin.key -out admin.p12 -passout pass:test"
        run("openssl", *export.split(), cwd=folder / "certs")

    def start(self, stack: ExitStack) -> None:
        for program, verb, config in (("loadgen", "channel", "channel.toml"), ("payswitch", "serve", "site-1.toml")):
            command = [str(self.programs / program), verb, "--config", config]
            stack.callback(stack.enter_context(subprocess.Popen(command, cwd=self.folder)).kill)
        for _ in range(600):
            with suppress(ConnectionError):
                if all(self.send(api, "GET", "/ready", b"", {}).status == 200 for api in ("admin", "payments")):
                    return
            time.sleep(0.1)
        sys.exit("the site did not become ready")

    def send(self, api: str, method: str, target: str, body: bytes, headers: Json) -> http.client.HTTPResponse:
        connection = http.client.HTTPConnection(self.addresses[api], timeout=60)
        if api == "admin":
            connection = http.client.HTTPSConnection(self.addresses[api], timeout=60, context=self.tls)
        connection.request(method, target, body, headers)
        return connection.getresponse()


def resolve(api: str, value: Json) -> Json:
    if "$ref" in value:
        kind, name = value["$ref"].split("/")[-2:]
        value = DOCUMENTS[api]["components"][kind][name]
    return value


def extend(api: str, schema: Json, value: Any) -> Any:
    """The value as a later release might send it."""
    schema = resolve(api, schema.get("anyOf", [schema])[0])
    if isinstance(value, list):
        return [extend(api, schema["items"], it) for it in value]
    if isinstance(value, dict) and "properties" in schema:
        known = {name: extend(api, it, value[name]) for name, it in schema["properties"].items() if name in value}
        return value | known | {"added_later": {"list": [1, None]}}
    return LATER if "enum" in schema else value


def response_content(api: str, method: str, target: str, status: int) -> Any:
    for known, path, operation in operations(api):
        if known == method.lower() and re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", path), target.split("?")[0]):
            responses = operation["responses"]
            return resolve(api, responses.get(str(status)) or responses["default"])["content"]
    raise LookupError(target)


@contextmanager
def later_release(site: Site, api: str) -> Iterator[str]:
    """Yields the proxy's URL."""

    class Proxy(http.server.BaseHTTPRequestHandler):
        def forward(self) -> None:
            request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            response = site.send(api, self.command, self.path, request, dict(self.headers))
            kind, body = response.headers.get_content_type(), response.read()
            if kind.endswith("json"):
                schema = response_content(api, self.command, self.path, response.status)[kind]["schema"]
                body = json.dumps(extend(api, schema, json.loads(body))).encode()
            self.send_response_only(response.status)
            for name in ("Content-Type", "X-Request-Id"):
                self.send_header(name, response.getheader(name, ""))
            self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)

        do_GET = do_POST = do_PUT = forward

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def plain_queries() -> list[str]:
    """The admin API's queries that need no parameter, as `Tag.method`."""
    return [
        f"{it['tags'][0]}.{method_name(it)}"
        for method, path, it in operations("admin")
        if method == "get" and path not in NOT_FOR_OPERATORS and not any(p.get("required") for p in it["parameters"])
    ]


def call(site: Site, programs: dict[str, list[str]]) -> None:
    with ExitStack() as stack:
        site.start(stack)
        direct = [f"http://{site.addresses['payments']}", f"https://{site.addresses['admin']}"]
        proxied = [stack.enter_context(later_release(site, api)) for api in FILES]
        for release, urls, value in (("current", direct, r"\1"), ("later", proxied, LATER)):
            expected = re.sub(r"<(\w+)>", value, EXPECTED)
            for language, command in programs.items():
                name = f"{language}-{release}"
                printed = run(*command, *urls, name, *plain_queries(), cwd=site.folder, TMPDIR=str(site.folder))
                if printed != expected:
                    sys.exit(f"{name} printed:\n{printed}expected:\n{expected}")
                print(f"{language} client, {release} release: ok")


def main() -> None:
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        generate(work)
        check_operations(work)
        programs = {"go": build_go(work / "go"), "java": build_java(work / "java")}
        call(Site(Path(sys.argv[1]).resolve(), work / "site"), programs)


if __name__ == "__main__":
    main()
