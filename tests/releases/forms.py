"""Describe the encoded form of everything that a client may have to decode: replies, events and state values.

`forms.txt` is what this script printed for the last release. Run it with that release's source on the path:

    PYTHONPATH=RELEASE python -P tests/releases/forms.py > tests/releases/forms.txt
"""

import hashlib
import pkgutil
from importlib import import_module
from typing import Any, get_args

from msgspec import inspect
from msgspec.structs import asdict

from p2pledger.health.wire.api import Reply
from p2pledger.primitives.codec import Record

_PACKAGES = ("p2pledger.chain", "p2pledger.execution", "p2pledger.health")
_LEFT_OUT = ("p2pledger.health.fhir.", "p2pledger.health.threshold.", "p2pledger.health.wire.")
"""Their records count only as replies, or as parts of other records."""


def forms() -> set[str]:
    """Return a line for each record, with its name and a hash of its form. The name does not count for the hash."""
    return {f"{_digest(_form(inspect.type_info(kind)))} {kind.__name__}" for kind in (*get_args(Reply), *_records())}


def _records() -> list[type[Record]]:
    names = [one.name for name in _PACKAGES for one in pkgutil.walk_packages(import_module(name).__path__, f"{name}.")]
    defined = [
        (name, value)
        for name in names
        if not name.startswith(_LEFT_OUT)
        for value in vars(import_module(name)).values()
    ]
    return [
        value
        for module, value in defined
        if isinstance(value, type(Record)) and issubclass(value, Record) and value.__module__ == module
        if not value.__name__.startswith("_")
    ]


def _form(kind: Any) -> object:
    """Return all that decides which bytes a type accepts."""
    match kind:
        case inspect.StructType():
            return kind.tag, [(field.name, _form(field.type)) for field in kind.fields]
        case inspect.UnionType():
            return sorted(str(_form(one)) for one in kind.types)
        case inspect.EnumType():
            return sorted(one.value for one in kind.cls)
        case inspect.CustomType():  # `codec.by_length`
            return [_form(inspect.type_info(one)) for one in kind.cls.kinds]
        case inspect.Type():
            return type(kind).__name__, [
                (name, _form(value)) for name, value in asdict(kind).items() if value is not None
            ]
        case tuple():
            return [_form(one) for one in kind]
    return kind


def _digest(form: object) -> str:
    return hashlib.sha256(repr(form).encode()).hexdigest()[:12]


if __name__ == "__main__":
    print("\n".join(sorted(forms(), key=lambda line: line.split()[::-1])))
