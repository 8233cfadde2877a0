"""Readers have the names that the patient's consent documents give them."""

import json
from dataclasses import replace

import pytest
from msgspec.structs import replace as replace_reply

from p2pledger.health.wire.api import GetState, Reply, Request
from p2pledger.records.audit.readers import readers_in, roles_of
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, MisbehavingNode, client_of
from tests.support.client.papers import card, line
from tests.support.consents import actors, consent, permit
from tests.support.health.world import BERG

DOCTOR, NURSE = "Practitioner/d1", "Practitioner/n1"


@pytest.mark.parametrize(("named", "expected"), [([DOCTOR], "Dr. Ada Berg"), ([NURSE], NURSE), ([DOCTOR, NURSE], None)])
def test_a_card_names_its_reader(named: list[str], expected: str | None) -> None:
    """Of two people in a document nobody knows which one the card is for."""
    document = json.dumps(consent(permit(**actors(*named))))
    shown = document.replace(f'"{DOCTOR}"', f'"{DOCTOR}", "display": "Dr. Ada Berg"')
    plain = card()
    assert plain.actor is not None
    assert readers_in([plain]) == {}
    assert readers_in([replace(plain, document=shown)]).get(plain.actor.handle) == expected


async def test_a_log_does_without_roles_that_nobody_proves() -> None:
    """They are a help for people; the log is proven without them."""
    chain = Chain()
    chain.tick()

    async def lie(node: HonestNode, request: Request) -> Reply | None:
        if not isinstance(request, GetState):
            return None
        return replace_reply(chain.state_reply(request.key), id=request.id, value=b"made up")

    async with client_of(chain, [MisbehavingNode(chain, lie)], BERG) as ledger:
        assert await roles_of(ledger, [line()]) == {}
