"""Usage, in tests/python: python -m manual PROGRAMS_DIR PORT_BASE PAY_EXAMPLE"""

import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path
from unittest import TestCase

from . import ready, values
from .examples import Examples
from .pages import PAGES, Block, blocks
from .sandbox import Sandbox

# Later pages continue the examples of these.
FIRST = [PAGES / f"{name}.md" for name in ("testing", "payments")]
# This page starts a site of its own, on the sandbox's ports.
LAST = PAGES / "gateway.md"


@contextmanager
def checking(what: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        error.add_note(f"while checking {what}")
        raise


def run_blocks(examples: Examples, todo: list[Block]) -> None:
    for block in todo:
        with checking(f"{block.page.name}:{block.line}"):
            examples.run(block)


def reject_wrong_examples(examples: Examples) -> None:
    """Tests this test."""
    for language, text in [
        ("", "payswitch admin status"),
        ("python", "print(1)"),
        ("json", '{"state":"FAILED", ...}'),
        ("json", '{"state":"PAID"}'),
        ("console", "$ echo one\ntwo"),
    ]:
        examples.output = '{"state":"PAID","amount":1}'
        with TestCase().assertRaises(AssertionError, msg=text):
            examples.run(Block(PAGES, 0, language, text))


def run_all(sandbox: Sandbox, pay_example: str) -> None:
    examples = Examples(sandbox)
    reject_wrong_examples(examples)
    start, *todo, stop = blocks(FIRST[0])
    for page in FIRST[1:] + sorted(set(PAGES.rglob("*.md")) - {*FIRST, LAST}):
        todo += blocks(page)
    examples.run(start)
    cases = sorted(values.cases(), key=lambda case: case.expected != ["FAILED"])  # The slowest go first.
    # The examples run meanwhile, so a test value that disturbs other payments fails them.
    with ThreadPoolExecutor(len(cases)) as pool:
        payments = [pool.submit(values.pay, sandbox, case) for case in cases]
        run_blocks(examples, todo)
        ready.pay_over_quic(sandbox)
        ready.open_an_alipay_order(sandbox)
        ready.sign_at_wechat_pay(sandbox)
        ready.sign_two_members_on_the_phone(sandbox)
    for case, payment in zip(cases, payments, strict=True):
        with checking(f"{case.name}: {case.body}"):
            payment.result()
            values.check(sandbox, case)
    run_blocks(examples, [stop])
    assert not (sandbox.folder / "sandbox.json").exists(), "the ready file outlives the sandbox"
    examples.use_own_site(pay_example)
    run_blocks(examples, blocks(LAST))


def main() -> None:
    programs, port_base = Path(sys.argv[1]).resolve(), int(sys.argv[2])
    with tempfile.TemporaryDirectory() as folder, closing(Sandbox(Path(folder), programs, port_base)) as sandbox:
        try:
            run_all(sandbox, sys.argv[3])
        finally:
            print(*(log.read_text() for log in [*Path(folder).glob("*.log"), *Path(folder).glob("ps/*.log")]))


main()
