"""Holds answers of the HTTP front against docs/openapi.json.

As a program it reads one answer a line, the arguments of `Document.answer` as a JSON list, and
prints a line for each: what does not fit, or nothing.
"""

import json
import re
import sys

import strict
from jsonschema import Draft202012Validator


class Document:
    """The published document, made strict: an answer has no field that it does not name."""

    def __init__(self):
        self.document = strict.load("openapi.json")

    def fits(self, value, *names):
        """The value fits exactly one of the schemas."""
        schemas = [{"$ref": f"#/components/schemas/{name}"} for name in names]
        root = schemas[0] if len(schemas) == 1 else {"oneOf": schemas}
        Draft202012Validator(root | {"components": self.document["components"]}).validate(value)

    def operation(self, method, path):
        path = path.split("?")[0].rstrip("/")
        for template, operations in self.document["paths"].items():
            if re.fullmatch(re.sub(r"\{\w+\}", "[^/]+", template), path):
                return operations.get(method.lower())
        return None

    def answer(self, body, method=None, path=None, status=None, content_type=None):
        """Raises unless the document promises this answer. Of `curl` only the body is known."""
        if method is None:
            return self.fits(json.loads(body), "Payment", "Refund", "Problem", "Lines", "Totals")
        operation = self.operation(method, path)
        refusal = {"$ref": f"#/components/responses/Problem{status}"}
        promised = operation["responses"][str(status)] if operation else refusal
        if "$ref" in promised:
            promised = self.document["components"]["responses"][promised["$ref"].split("/")[-1]]
        kind = content_type.split(";")[0]
        reference = promised["content"][kind].get("schema", {}).get("$ref")
        value = json.loads(body) if kind.endswith(("/json", "+json")) else body
        return reference and self.fits(value, reference.split("/")[-1])


def main():
    document = Document()
    for line in sys.stdin:
        try:
            document.answer(*json.loads(line))
        except Exception as error:  # noqa: BLE001 - whatever it is, the test that asked shows it
            print(repr(error), flush=True)
        else:
            print(flush=True)


if __name__ == "__main__":
    main()
