"""Find the rules that must each have a mutant. A mutant names its rules in the line `# rules:` of its patch."""

import re
import tomllib
from collections.abc import Iterator

from p2pledger.execution.contract import Application, Contracts
from p2pledger.health.protocol_versions import _CONTRACTS, KNOWN
from tests.defects.planted.mutant import FOLDER, ROOT

FIRST_VERSION = 4
"""From this protocol version on, each change needs a mutant."""
_TABLE = tomllib.loads((FOLDER / "rules.toml").read_text())


def numbered() -> set[str]:
    """Return the numbers of the protocol's rules and of the invariants of key shares."""
    text = (ROOT / "docs/protocol.md").read_text() + (ROOT / "docs/reference/versions.md").read_text()
    documented = re.findall(r"^- \*\*([A-Z]\d+[a-z]?)\b", text, re.MULTILINE)
    return {*documented, *_TABLE["key_shares"]} - set(_TABLE["exempt"])


def required() -> set[str]:
    """Return the names of all rules that must have a mutant."""
    found = numbered() | set(_TABLE["mechanisms"])
    for version in range(FIRST_VERSION, max(KNOWN) + 1):
        found.update(changed_operations(_CONTRACTS[version - 1], _CONTRACTS[version]), own_hooks(KNOWN[version]))
    return found


def allowed() -> set[str]:
    """Return the names that a mutant may give, apart from the promises."""
    return required() | set(_TABLE["exempt"])


def changed_operations(before: Contracts, after: Contracts) -> Iterator[str]:
    """Yield the names of the operations whose contracts a protocol version adds, replaces or removes."""
    for operation in {*before, *after}:
        if _identity(before.get(operation)) != _identity(after.get(operation)):
            yield operation.__name__


def _identity(contract: object) -> object:
    """Identify a contract. Each version binds the methods of governance to objects of its own."""
    return getattr(contract, "__func__", contract), type(getattr(contract, "__self__", None))


def own_hooks(application: Application) -> Iterator[str]:
    """Yield the names of the methods that a protocol version overrides, except those that only return a constant."""
    for name, method in vars(type(application)).items():
        if not name.startswith("_") and hasattr(method, "__code__") and method.__code__.co_names:
            yield name
