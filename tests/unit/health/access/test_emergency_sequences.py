"""F-17: the emergency openings of one machine reach the chain in their order, each once, beside all other sequences."""

from p2pledger.health import protocol_versions as rules
from p2pledger.health.access.emergency import sign_opening
from p2pledger.health.access.emergency_sequences import EmergencySequenceAnchor, sequence_start
from p2pledger.primitives.errors import Code
from tests.support.health.world import BERG, DOCTOR, TAL, World
from tests.support.ledger.ledger import id16
from tests.unit.health.access.test_emergency import anchor, opening

NORTH, SOUTH = id16("north"), id16("south")


def in_sequence(world, sequence, before=None, reader=DOCTOR):
    number, previous = (1, sequence_start(sequence)) if before is None else (before.number + 1, before.hash)
    one = opening(world, number, previous=previous, access_id=id16(f"{sequence.hex()} {number}"))
    return EmergencySequenceAnchor(sequence, one, sign_opening(reader, world.chain, one))


def test_each_sequence_keeps_its_own_order():
    world = World(rules=4)
    first = in_sequence(world, NORTH)
    second = in_sequence(world, NORTH, first.opening)
    assert world.submit(TAL, second) == Code.E_STATE
    operations = [first, anchor(world, opening(world)), in_sequence(world, SOUTH), second]
    assert [world.submit(TAL, one) for one in operations] == [Code.OK] * 4
    assert world.submit(TAL, first) == Code.E_DUP
    assert [(line.access_id, line.purpose) for line in world.log()] == [
        (one.opening.access_id, "BTG") for one in operations
    ]


def test_an_entry_cannot_be_moved_to_another_sequence_to_hide_the_ones_before_it():
    world = World(rules=4)
    first, own = in_sequence(world, NORTH), anchor(world, opening(world))
    for signed in (first, in_sequence(world, NORTH, first.opening), own):
        assert world.submit(TAL, EmergencySequenceAnchor(SOUTH, signed.opening, signed.signature)) == Code.E_STATE
    assert world.submit(TAL, anchor(world, first.opening)) == Code.E_STATE


def test_only_the_organisation_sends_what_its_reader_has_signed():
    world = World(rules=4)
    assert world.submit(BERG, in_sequence(world, NORTH)) == Code.E_ROLE
    assert world.submit(TAL, in_sequence(world, NORTH, reader=TAL)) == Code.E_POP


def test_earlier_versions_do_not_have_the_operation():
    assert [rules.have(version, EmergencySequenceAnchor) for version in (1, 2, 3, 4)] == [False, False, False, True]
