"""The scenario that released programs are tested against uses everything that the newest protocol version has."""

from typing import get_args

import pytest

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.health import protocol_versions as rules
from p2pledger.health.event_versions import EVENT_TAGS, events_for
from p2pledger.health.registry import AnyEvent, AnyOperation
from tests.releases import scenario
from tests.releases.chain import Chain, Done

pytestmark = pytest.mark.slow
_ADVICE = "add a step that uses them to tests/releases/steps/, as tests/releases/scenario.py describes"


@pytest.fixture(scope="module")
def done(tmp_path_factory: pytest.TempPathFactory) -> list[Done]:
    """The scenario's transactions under the newest protocol version."""
    chain = Chain(scenario.create_members(tmp_path_factory.mktemp("homes")))
    scenario.play(chain)
    scenario.lock_out_second_release(chain)
    return [one for one in chain.done if one.version == PROTOCOL_VERSION]


def test_every_operation_is_used(done: list[Done]) -> None:
    wanted = {kind for kind in get_args(AnyOperation) if rules.have(PROTOCOL_VERSION, kind)} | {ValidatorEvidence}
    missing = wanted - {type(operation) for one in done for operation in one.operations}
    assert not missing, f"operations {sorted(kind.__name__ for kind in missing)}: {_ADVICE}"


def test_every_event_occurs(done: list[Done]) -> None:
    missing = set(get_args(AnyEvent)) - {type(event) for one in done for event in one.events}
    assert not missing, f"events {sorted(kind.__name__ for kind in missing)}: {_ADVICE}"


def test_released_operations_have_only_released_events(done: list[Done]) -> None:
    """Their senders decode the whole receipt, from which a node can leave nothing out."""
    version = max(EVENT_TAGS)
    released = [one for one in done if all(rules.have(version, type(operation)) for operation in one.operations)]
    changed = [one for one in released if events_for(version, one.executed.known) != one.executed.known]
    assert not [(type(one.operations[0]).__name__, [type(event).__name__ for event in one.events]) for one in changed]
