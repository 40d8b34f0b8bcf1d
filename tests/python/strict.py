"""Loads an OpenAPI file for validating our own responses.

The files let clients accept fields and values that later releases add. This release may send only
those that they name.
"""

import json
from pathlib import Path
from typing import Any

Json = dict[str, Any]


def tighten(schema: Json) -> Json:
    if "properties" in schema:
        schema["additionalProperties"] = False
    for extension, keyword in (("x-extensible-enum", "enum"), ("x-one-of", "oneOf")):
        if extension in schema:
            schema[keyword] = schema.pop(extension)
    if schema.get("format") == "int64":
        schema.setdefault("maximum", 2**63 - 1)
    return schema


def load(name: str) -> Json:
    document: Json = json.loads((Path(__file__).parents[2] / "docs" / name).read_bytes(), object_hook=tighten)
    # Only the fields that log records have in common are described.
    document["components"]["schemas"].get("ChangeRecord", {}).pop("additionalProperties", None)
    return document
