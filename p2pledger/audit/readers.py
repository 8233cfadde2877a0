"""Who readers are. Of people the chain knows ids and roles; a patient's consent documents have their names."""

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any, get_args

import trio

from p2pledger.client.requests import FAULTS
from p2pledger.fhir.pcf import PcfConsent, read_consent
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogLine
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.wallet.consents import ConsentCard

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

_AT_ONCE = 16
"""Questions to the nodes."""


def readers_in(cards: Iterable[ConsentCard]) -> Mapping[bytes, str]:
    """Names by id, from cards that were checked against the chain.

    A card is for one reader. Where its document names several people, it does not say which of them that is.
    """
    found = {}
    for card in cards:
        if card.document is not None and card.actor is not None and card.actor.kind == "person":
            names = _people(card.document)
            if len(names) == 1:
                found[card.actor.handle] = names.pop()
    return found


async def roles_of(ledger: "LedgerClient", lines: Iterable[LogLine]) -> Mapping[bytes, str]:
    """What those who asked are by their credentials, like `physician`, by id; nothing is missing without it."""
    found: dict[bytes, list[str]] = {}
    at_once = trio.CapacityLimiter(_AT_ONCE)

    async def look(person: bytes, role: Role) -> None:
        with suppress(Rejected, *FAULTS):  # nobody is told what another patient is, who may act for this one
            async with at_once:
                _, credential = await ledger.state(state_keys.credential(person, role))
            if credential is not None:
                found.setdefault(person, []).append(role)

    async with trio.open_nursery() as nursery:
        for person in {line.actor for line in lines if line.actor is not None and line.basis not in ("owner", "proxy")}:
            for role in get_args(Role):
                nursery.start_soon(look, person, role)
    return {person: ", ".join(sorted(roles)) for person, roles in found.items()}


def _people(document: str) -> set[str]:
    try:
        consent = read_consent(document.encode())
    except InvalidInput:  # granted by an earlier version, which read more
        return set()
    shown = dict(_displays(json.loads(document)))
    return {shown.get(reference, reference) for reference in _references(consent)}


def _references(consent: PcfConsent) -> Iterator[str]:
    for actors in (consent.whole.actors, consent.btg_actors, *(one.actors for one in consent.exceptions)):
        yield from (one.reference for one in actors if one.kind == "person")


def _displays(value: Any) -> Iterator[tuple[str, str]]:
    """(reference, name) wherever a resource says both."""
    if isinstance(value, dict):
        if isinstance(value.get("reference"), str) and isinstance(value.get("display"), str):
            yield value["reference"], value["display"]
        for member in value.values():
            yield from _displays(member)
    elif isinstance(value, list):
        for item in value:
            yield from _displays(item)
