"""Look up what is deployed, and load its programs."""

import re
from functools import lru_cache
from typing import Annotated, Literal, TypeAlias

from msgspec import Meta

from p2pledger.contracts.checker import check
from p2pledger.contracts.limits import ARGUMENTS_BYTES_MAX
from p2pledger.contracts.program import Program
from p2pledger.health.deployed import keys
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode_cached
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import U64, Bytes32
from p2pledger.state.view import Values

POLICIES_MAX = 8
"""The most consortium-wide policies in force. Each of them runs on every access."""
POLICY_STEPS_MAX = 3_000
"""The most steps of the hooks of all those policies together. `policies.steps` counts them for a block."""
LIVE_MAX = 128
"""The most deployments that are not retired. All of them fit in the cache, so callers cannot force repeated checks."""
NAMES_MAX = 1_024
"""The most deployments, including retired ones. Their names must fit in one state value."""

NAME_PATTERN = r"\A[a-z][a-z0-9-]{0,31}\Z"
Name: TypeAlias = Annotated[str, Meta(pattern=NAME_PATTERN)]
Identifier: TypeAlias = Annotated[str, Meta(pattern=r"\A[A-Za-z][A-Za-z0-9_]{0,31}\Z")]
"""A name that a program defines."""
Arguments: TypeAlias = Annotated[bytes, Meta(max_length=ARGUMENTS_BYTES_MAX)]
Use = Literal["contract", "policy", "template"]
"""A contract only has actions. A policy judges accesses everywhere, and a template where a patient has chosen it."""
Outage = Literal["deny", "journal"]
"""Whether a gateway without a quorum denies an access, or journals it if the policy agrees by a node's last state."""
Status = Literal["active", "closed", "retired"]
"""A closed template still applies to the consents that have it, but new consents cannot choose it."""
Sentences: TypeAlias = tuple[tuple[str, str], ...]
"""What a template means to a patient, as (language, text), sorted by language. The text has a `{name}` per setting."""


class Deployment(Record, frozen=True):
    """The current version of a contract, policy or template."""

    use: Use
    version: U64
    program: Bytes32
    bytes_max: U64
    """The quota for its rows."""
    outage: Outage = "deny"
    sentences: Sentences = ()
    settings: tuple[Identifier, ...] = ()
    """The names of a template's settings, for clients that cannot read programs."""
    status: Status = "active"


_NAMES: Shape[tuple[str, ...]] = Shape(tuple[Name, ...])


def check_name(name: str) -> None:
    """Raise InvalidInput unless a deployment can have this name."""
    if not re.match(NAME_PATTERN, name):
        raise InvalidInput(f"{name!r} is not a name: use up to 32 of a-z, 0-9 and -, starting with a letter")


def program_hash(data: bytes) -> Bytes32:
    """Return the hash that identifies an encoded program."""
    return tagged_hash(Domain.PROGRAM, data)


def decode_deployment(data: bytes) -> Deployment:
    """Decode a state value at `keys.deployment`."""
    deployment: Deployment = decode_cached(Deployment, data, limits.STATE_VALUE_BYTES_MAX)
    return deployment


def decode_names(data: bytes | None) -> tuple[str, ...]:
    """Decode the state value at `keys.NAMES`, `keys.TEMPLATES` or `keys.POLICIES`."""
    return () if data is None else decode_cached(_NAMES, data, limits.STATE_VALUE_BYTES_MAX)


def deployment_of(name: str, state: Values) -> Deployment | None:
    """Return what is deployed under a name, or None."""
    data = state.get(keys.deployment(name))
    return None if data is None else decode_deployment(data)


def names(state: Values) -> tuple[str, ...]:
    """Return the sorted names of all deployments, including retired ones."""
    return decode_names(state.get(keys.NAMES))


def policies(state: Values) -> tuple[str, ...]:
    """Return the sorted names of the consortium-wide policies in force."""
    return decode_names(state.get(keys.POLICIES))


def program_of(digest: bytes, state: Values) -> Program:
    """Return a deployed program by its hash.

    The hash must come from the state and never from a sender, or the result would depend on what the cache holds.
    """
    entry = _cache_entry(digest)
    if not entry:
        data = state.get(keys.program(digest))
        assert data is not None, "a deployed program is never deleted"
        entry.append(check(data))
    return entry[0]


@lru_cache(2 * LIVE_MAX)
def _cache_entry(digest: bytes) -> list[Program]:
    """Return the list that holds a checked program. Caching by hash saves reading the program for every call."""
    return []
