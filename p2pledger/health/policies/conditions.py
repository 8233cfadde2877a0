"""The conditions of consents as data: which template a patient has chosen, and with which settings."""

from collections.abc import Collection, Iterable
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import Consent, ConsentGrant
from p2pledger.health.deployed.catalogue import Name
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Shape, decode_cached
from p2pledger.primitives.ids import Bytes16
from p2pledger.state.view import Values

SETTING_MAX = 2**31 - 1


class Condition(Record, frozen=True):
    """A template with a patient's settings. Templates are never upgraded, so the name fixes the program."""

    template: Name
    settings: Annotated[tuple[Annotated[int, Meta(ge=0, le=SETTING_MAX)], ...], Meta(max_length=4)] = ()
    """The values, in the order of the template's parameters."""


class ConsentGrantIf(Record, frozen=True, tag=118):
    """Grant a consent that permits an access only if a template agrees.

    This is one operation, so that the consent never exists without its condition. Refused like `ConsentGrant`, or with
    E_NOT_FOUND (no such template), E_STATE (it is closed or retired) or E_FORMAT (wrong number of settings).
    """

    terms: ConsentGrant
    condition: Condition


_CONDITIONS: Shape[tuple[tuple[bytes, Condition], ...]] = Shape(tuple[tuple[Bytes16, Condition], ...])


def decode_conditions(data: bytes | None) -> dict[bytes, Condition]:
    """Decode the state value under `state_keys.conditions`."""
    return {} if data is None else dict(decode_cached(_CONDITIONS, data, limits.STATE_VALUE_BYTES_MAX))


def conditions_of(pid: bytes, state: Values) -> dict[bytes, Condition]:
    """Return the conditions of a patient's consents, including ended ones, by consent id."""
    data = state.get(state_keys.conditions(pid))
    return {} if data is None else decode_conditions(data)


def used_up(consents: Iterable[Consent], ids: Collection[bytes]) -> list[Consent]:
    """Return the consents with some of them used up, which is what a failed condition makes of a consent.

    Such a consent permits nothing, and whatever it denies it still denies. A restriction then denies outright.
    """
    return [
        replace(one, terms=replace(one.terms, max_uses=1), uses=1) if one.terms.consent_id in ids else one
        for one in consents
    ]
