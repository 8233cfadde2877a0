"""Find names and roles for readers. The chain has only ids and roles; names come from the patient's consents."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, get_args

import trio

from p2pledger.client.requests import FAULTS
from p2pledger.health import state_keys
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.contracts import ConsentGrant, actor_commit
from p2pledger.health.fhir.pcf import PcfConsent, read_consent
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.wallet.consents import ConsentCard

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient

_AT_ONCE = 16
"""How many requests are sent to the nodes concurrently."""


def readers_in(cards: Iterable[ConsentCard]) -> Mapping[bytes, str]:
    """Return readers' names by id, from consent cards that have been checked against the chain.

    A card is for one reader. If its document names several people, the reader's name cannot be determined.
    """
    found = {}
    for card in cards:
        if card.document is not None and card.actor is not None and card.actor.kind == "person":
            names = _people(card.document)
            if len(names) == 1:
                found[card.actor.handle] = names.pop()
    return found


def card_of(terms: ConsentGrant, cards: Sequence[ConsentCard]) -> ConsentCard | None:
    """Return the last card that says whom a consent is for. The card of a reader whom it excludes does not."""
    own = (one for one in reversed(cards) if one.consent_id == terms.consent_id)
    excluded = {commit for one in terms.exceptions for commit in one.actor_commits}.difference(terms.actor_commits)
    return next(
        (one for one in own if not (terms.actor_commits and one.actor and actor_commit(one.actor) in excluded)), None
    )


async def roles_of(ledger: "LedgerClient", lines: Iterable[LogLine]) -> Mapping[bytes, str]:
    """Return the roles, such as `physician`, of the readers in these access log entries, by reader id.

    Failed lookups are skipped.
    """
    found: dict[bytes, list[str]] = {}
    at_once = trio.CapacityLimiter(_AT_ONCE)

    async def look(person: bytes, role: Role) -> None:
        with suppress(Rejected, *FAULTS):  # a proxy who is also a patient cannot be looked up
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
    except InvalidInput:  # granted by an earlier release, which accepted more documents
        return set()
    shown = dict(_displays(json.loads(document)))
    return {shown.get(reference, reference) for reference in _references(consent)}


def _references(consent: PcfConsent) -> Iterator[str]:
    for actors in (consent.whole.actors, consent.btg_actors, *(one.actors for one in consent.exceptions)):
        yield from (one.reference for one in actors if one.kind == "person")


def _displays(value: Any) -> Iterator[tuple[str, str]]:
    """Yield (reference, display name) for every reference in a resource that has both."""
    if isinstance(value, dict):
        if isinstance(value.get("reference"), str) and isinstance(value.get("display"), str):
            yield value["reference"], value["display"]
        for member in value.values():
            yield from _displays(member)
    elif isinstance(value, list):
        for item in value:
            yield from _displays(item)
