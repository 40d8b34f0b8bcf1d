"""Finds the mutants of a Rust file, and writes a version of it that contains them all."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import tree_sitter_rust
from tree_sitter import Language, Node, Parser

OPERATORS = {
    "==": "!=", "!=": "==", "<": "== > <=", ">": "== < >=", "<=": ">", ">=": "<",
    "&&": "||", "||": "&&", "+": "- *", "-": "+ /", "*": "+ /", "/": "% *", "%": "/ +",
    "&": "| ^", "|": "& ^", "^": "| &", "<<": ">>", ">>": "<<",
    "+=": "-= *=", "-=": "+= /=", "*=": "+= /=", "|=": "&= ^=", "&=": "|= ^=",
}  # fmt: skip
# What a function returns instead of running, by its return type.
RESULTS = {
    r"": ["()"],
    r"bool": ["true", "false"],
    r"[ui](\d+|size)": ["0", "1"],
    r"f\d+": ["0.0", "1.0"],
    r"Option<.*": ["None"],
    r"Result<\(\),.*": ["Ok(())"],
}
SWITCH = (Path(__file__).parent / "switch.rs").read_bytes()


@dataclass(frozen=True)
class Mutant:
    file: str
    line: int
    function: str
    change: str
    # The bytes of the original expression, and what replaces it.
    span: tuple[int, int]
    code: bytes

    def __str__(self) -> str:
        return f"{self.file}:{self.line} {self.function}: {self.change}"


def text(node: Node | None) -> str:
    return node.text.decode() if node and node.text else ""


def changes(node: Node) -> Iterator[tuple[Node, str, str]]:
    """Each expression to replace, a description, and its replacement."""
    field = node.child_by_field_name
    if node.type in ("binary_expression", "compound_assignment_expr"):
        for operator in OPERATORS.get(text(field("operator")), "").split():
            left, right = text(field("left")), text(field("right"))
            yield (
                node,
                f"{text(field('operator'))} becomes {operator}",
                f"({left}) {operator} ({right})",
            )
    elif node.type == "unary_expression" and text(node).startswith("!"):
        yield node, "without !", text(node)[1:]
    elif (
        node.type == "match_pattern" and (guard := field("condition")) and "let_" not in guard.type
    ):
        yield from ((guard, f"guard is {value}", value) for value in ("true", "false"))
    elif node.type == "function_item" and (body := field("body")):
        for pattern, values in RESULTS.items():
            if re.fullmatch(pattern, text(field("return_type")), re.DOTALL):
                yield from ((body, f"returns {value}", f"return {value}") for value in values)


def runs_in_production(node: Node) -> bool:
    """Excludes tests, and constants, which cannot change at run time."""
    if node.type in ("const_item", "static_item", "mod_item"):
        return False
    if any(it.type == "function_modifiers" and "const" in text(it) for it in node.children):
        return False
    before = node.prev_named_sibling
    return not (before and before.type == "attribute_item" and "cfg(test)" in text(before))


def find(file: str) -> Iterator[Mutant]:
    def visit(node: Node, function: str) -> Iterator[Mutant]:
        if node.type == "function_item":
            function = text(node.child_by_field_name("name"))
        for old, change, code in changes(node) if function else ():
            span = (old.start_byte, old.end_byte)
            yield Mutant(file, old.start_point.row + 1, function, change, span, code.encode())
        for child in filter(runs_in_production, node.named_children):
            yield from visit(child, function)

    parser = Parser(Language(tree_sitter_rust.language()))
    return visit(parser.parse(Path(file).read_bytes()).root_node, "")


def combine(source: bytes, mutants: dict[int, Mutant]) -> tuple[bytes, dict[int, range]]:
    """Turns each expression into `if mutant(N) { replacement } else { original }`.

    Also returns where each replacement is, to tell which one a compiler error is about.
    """
    # Inner expressions end first and begin last.
    ordered = sorted(mutants.items(), key=lambda it: (it[1].span[0], -it[1].span[1]))
    result, places, copied = bytearray(), {}, 0
    ends: list[tuple[int, bytes]] = []

    def copy_until(position: int) -> None:
        nonlocal copied
        while ends and ends[-1][0] <= position:
            end, closing = ends.pop()
            result.extend(source[copied:end] + closing)
            copied = end
        result.extend(source[copied:position])
        copied = position

    for number, mutant in ordered:
        copy_until(mutant.span[0])
        opening, closing = (b"{", b"}}") if mutant.code.startswith(b"return") else (b"(", b"})")
        begin = len(result)
        result.extend(b"%sif mutant(%d) { %s } else {" % (opening, number, mutant.code))
        places[number] = range(begin, len(result))
        ends.append((mutant.span[1], closing))
    copy_until(len(source))
    return bytes(result) + SWITCH, places
