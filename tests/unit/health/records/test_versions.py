"""F-28: a new version takes a record's place; consents, exclusions and erasures are about the record."""

from collections.abc import Sequence
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.key_release import policy
from p2pledger.health.records import versions
from p2pledger.health.records.batches import BatchRecorded
from p2pledger.health.records.commitments import RecordRef, record_handle, scope_commit
from p2pledger.health.records.erasure import EraseDecision, ErasedPart, EraseRequest
from p2pledger.health.records.versions import RecordsSuperseded, RecordSupersede, Revision, Version, version_of
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from tests.support.attack import Check, Without
from tests.support.health.charts import Chart
from tests.support.health.world import BERG, NOTES, PATIENT, PID, SEE, TAL, World, batch
from tests.support.ledger.ledger import hash32, id16

OLD, NEW = id16("batch"), id16("new")


def ref(batch_id: bytes, index: int = 0) -> RecordRef:
    return RecordRef(batch_id, index)


def handle(batch_id: bytes, index: int = 0) -> bytes:
    return record_handle(batch_id, index)


def revised(*pairs: tuple[int, int], **changes: Any) -> RecordSupersede:
    """Of the old batch's records, which of the new batch's takes whose place."""
    made = RecordSupersede(NEW, "revised", tuple(Revision(OLD, old, new) for old, new in pairs), ())
    return replace(made, **changes)


@pytest.fixture
def world() -> World:
    return with_records()


def with_records() -> World:
    """The patient's seven allergies, on a chain of rules 2."""
    made = World(rules=2)
    assert made.submit(BERG, batch()) == Code.OK
    return made


def take_in(world: World, operation: RecordSupersede, sender: SigningKey = BERG, **changes: Any) -> Code:
    """In one transaction with its batch."""
    return world.submit(sender, batch(batch_id=operation.batch_id, **changes), operation)


def test_a_new_version_names_the_one_before(world: World) -> None:
    """Provenance in both directions, and back to the first."""
    told = world.events(BERG, batch(batch_id=NEW), revised((2, 0), (5, 3), lost=(id16("PSY"),)))
    assert told[0] == BatchRecorded(NEW, PID, id16("Berg"), 7)
    assert told[2] == RecordsSuperseded(NEW, PID, id16("Berg"), "revised", 2, (id16("PSY"),))
    assert take_in(world, revised(batch_id=id16("third"), revisions=(Revision(NEW, 0, 6),))) == Code.OK
    third = ref(id16("third"), 6)
    assert version_of(ref(OLD, 2), world.state) == Version(ref(OLD, 2), 1, None, ref(NEW))
    assert version_of(ref(NEW), world.state) == Version(ref(OLD, 2), 2, ref(OLD, 2), third)
    assert version_of(third, world.state) == Version(ref(OLD, 2), 3, ref(NEW))
    assert version_of(ref(OLD, 1), world.state) is None


def test_the_patients_log_has_a_line_with_the_labels_that_were_lost(world: World) -> None:
    """No protection is taken away without a trace, and a feed's lines have no gap."""
    events = world.events(BERG, batch(batch_id=NEW), revised((2, 0), lost=(id16("PSY"),), change="relabelled"))
    (line,) = world.log()
    assert (line.organisation, line.purpose, line.basis) == (id16("Berg"), "RECORDMGT", "none")
    assert (line.n_records, line.labels) == (1, (id16("PSY"),))
    decided = events[1]
    assert isinstance(decided, AccessDecided) and decided.sequence == line.sequence


def of_another_house(world: World) -> Code:
    return take_in(world, revised((0, 0)), TAL, custodian=id16("Berg"))


def by_a_stranger_to_the_batch(world: World) -> Code:
    """Two houses in one block: the batch is Berg's."""
    effects = world.run(world.signed(BERG, batch(batch_id=NEW)), world.signed(SEE, revised((0, 0))))
    return Code(effects.receipts[1].receipt.code)


def of_no_batch(world: World) -> Code:
    return world.submit(BERG, revised((0, 0)))


def of_an_earlier_block(world: World) -> Code:
    """Somebody may have named its records since, and would mean something else from now on."""
    assert world.submit(BERG, batch(batch_id=NEW)) == Code.OK
    return world.submit(BERG, revised((0, 0)))


def out_of_order(world: World) -> Code:
    return take_in(world, revised((1, 3), (0, 2)))


def one_for_two(world: World) -> Code:
    return take_in(world, revised((1, 3), (0, 3)))


def of_an_unknown_batch(world: World) -> Code:
    return take_in(world, revised(revisions=(Revision(id16("unknown"), 0, 0),)))


def beyond_the_old_batch(world: World) -> Code:
    return take_in(world, revised((7, 0)))


def beyond_the_new_batch(world: World) -> Code:
    return take_in(world, revised((0, 7)))


def of_another_patient(world: World) -> Code:
    world.register("other", "patient", BERG, "Berg")
    return take_in(world, revised((0, 0)), pid=id16("other"))


def twice(world: World) -> Code:
    """Of two writers who have seen the same version, one is told."""
    assert take_in(world, revised((0, 0))) == Code.OK
    return take_in(world, revised((0, 0), batch_id=id16("third")))


def twice_at_once(world: World) -> Code:
    return take_in(world, revised((0, 0), (0, 1)))


def by_itself(world: World) -> Code:
    return take_in(world, revised(revisions=(Revision(NEW, 0, 0),)))


def with_two_before_it(world: World) -> Code:
    return world.submit(BERG, batch(batch_id=NEW), revised((0, 0)), revised((1, 0)))


def of_an_erased_record(world: World) -> Code:
    erase(world, (OLD, 0))
    return take_in(world, revised((0, 0)))


REFUSALS = [
    (of_another_house, Code.E_ROLE),
    (by_a_stranger_to_the_batch, Code.E_ROLE),
    (of_no_batch, Code.E_NOT_FOUND),
    (of_an_earlier_block, Code.E_STATE),
    (out_of_order, Code.E_FORMAT),
    (one_for_two, Code.E_FORMAT),
    (of_an_unknown_batch, Code.E_NOT_FOUND),
    (beyond_the_old_batch, Code.E_NOT_FOUND),
    (beyond_the_new_batch, Code.E_NOT_FOUND),
    (of_another_patient, Code.E_SCOPE),
    (twice, Code.E_STATE),
    (twice_at_once, Code.E_STATE),
    (by_itself, Code.E_STATE),
    (with_two_before_it, Code.E_STATE),
    (of_an_erased_record, Code.E_ERASED),
]


@pytest.mark.parametrize(("attempt", "code"), REFUSALS, ids=lambda case: getattr(case, "__name__", ""))
def test_a_wrong_succession_is_refused(world: World, attempt: Any, code: Code) -> None:
    assert attempt(world) == code


@pytest.mark.attack("T94")
@pytest.mark.parametrize(
    ("attempt", "check", "code"),
    [
        (by_a_stranger_to_the_batch, Check(versions.supersede, "if batch.terms.custodian"), Code.E_ROLE),
        (of_an_earlier_block, Check(versions.supersede, "if batch.height"), Code.E_STATE),
        (of_an_erased_record, Check(versions._Succession.add, "if is_erased("), Code.E_ERASED),
        (of_another_patient, Check(versions._Succession._require_record, "raise Refused(Code.E_SCOPE)"), Code.E_SCOPE),
    ],
    ids=lambda case: getattr(case, "__name__", ""),
)
def test_without_its_check_a_wrong_succession_stands(without: Without, attempt: Any, check: Check, code: Code) -> None:
    """Each is refused for that reason alone."""
    with without(*check):
        assert attempt(with_records()) == Code.OK
    assert attempt(with_records()) == code


def test_rules_1_do_not_know_new_versions() -> None:
    """A node of release 0.1.0 would come to another result."""
    assert World().submit(BERG, revised((0, 0))) == Code.E_UNKNOWN_KIND


# What is read


@pytest.fixture
def chart() -> Chart:
    """The doctor may read everything; allergy 0 has a second version in the batch `new`."""
    made = Chart(World(rules=2))
    assert made.world.grant(compartments=None, purposes=("TREAT", "RECORDMGT", "HLEGAL")) == Code.OK
    revise(made, (OLD, 0))
    return made


def revise(chart: Chart, *places: tuple[bytes, int], batch_id: bytes = NEW) -> None:
    """A new batch, whose first records take the place of these."""
    revisions = tuple(Revision(old, index, new) for new, (old, index) in enumerate(places))
    chart.batch_id = batch_id
    chart.commit(RecordSupersede(batch_id, "revised", revisions, ()))


def opens(chart: Chart, batch_id: bytes, index: int = 0, name: str = "access", **changes: Any) -> Code:
    """Whether shares of a record are released, from the request on."""
    chart.batch_id = batch_id
    decided = chart.world.decided(chart.asked(index, name=name, **changes))
    return Code(decided.decision) if not decided.is_allowed else chart.code(chart.request(index, name=name))


def test_an_earlier_version_opens_only_for_records_management_and_courts(chart: Chart) -> None:
    """F-28."""
    assert opens(chart, NEW) == Code.OK
    assert opens(chart, OLD, name="old") == Code.E_SUPERSEDED
    assert opens(chart, OLD, name="management", purpose="RECORDMGT") == Code.OK
    assert opens(chart, OLD, name="court", purpose="HLEGAL") == Code.OK
    assert opens(chart, OLD, 1, "other") == Code.OK, "it has one version"


@pytest.mark.attack("T94")
def test_without_the_check_an_earlier_version_is_read_for_treatment(chart: Chart, without: Without) -> None:
    with without(policy._entry, "if versions.is_outdated("):
        assert opens(chart, OLD) == Code.OK
    assert opens(chart, OLD, name="again") == Code.E_SUPERSEDED


def test_an_access_ends_where_its_record_gets_a_new_version(chart: Chart) -> None:
    chart.batch_id = OLD
    request = chart.allow(1)
    assert chart.code(request) == Code.OK
    revise(chart, (OLD, 1), batch_id=id16("third"))
    assert chart.code(request) == Code.E_SUPERSEDED


def test_a_permission_for_a_record_reaches_every_version(chart: Chart) -> None:
    """Whichever it names, and whichever the request names."""
    for number, named in enumerate((OLD, NEW)):
        single = {"consent_id": id16(f"single {number}"), "compartments": None, "records": (handle(named),)}
        assert chart.world.grant(**single) == Code.OK
        asked = {"basis": id16(f"single {number}"), "records": (handle(NEW),)}
        assert opens(chart, NEW, name=f"new {number}", **asked) == Code.OK
        assert opens(chart, NEW, name=f"old {number}", **asked | {"records": (handle(OLD),)}) == Code.OK
        assert opens(chart, NEW, name=f"both {number}", **asked | {"records": (handle(OLD), handle(NEW))}) == Code.OK
        other = asked | {"records": (handle(NEW, 1),)}
        assert opens(chart, NEW, 1, f"other {number}", **other) == Code.E_SCOPE


versions_made = st.lists(st.sampled_from([0, 1, 2]), min_size=1, max_size=5)


def history(chart: Chart, changed: Sequence[int]) -> dict[int, list[tuple[bytes, int]]]:
    """The places of all versions of allergies 0 to 2, after each of these was revised in turn."""
    places = {index: [(id16("batch"), index)] for index in range(3)}
    for number, record in enumerate(changed):
        name = id16(f"version {number}")
        revise(chart, places[record][-1], batch_id=name)
        places[record].append((name, 0))
    return places


@pytest.mark.slow
@settings(max_examples=10, deadline=None)
@given(versions_made, st.integers(0, 2), st.integers(0, 5))
def test_an_exclusion_before_a_new_version_holds_after_it(changed: list[int], record: int, later: int) -> None:
    """Of whichever version the patient has named; and an earlier version never opens for treatment."""
    chart = Chart(World(rules=2))
    before, after = changed[:later], changed[later:]
    places = history(chart, before)
    excluded = places[record][-1]
    exception = PolicyException(records=(handle(*excluded),))
    assert chart.world.grant(compartments=None, exceptions=(exception,)) == Code.OK
    for number, one_of_three in enumerate(after, start=later):
        revise(chart, places[one_of_three][-1], batch_id=id16(f"version {number}"))
        places[one_of_three].append((id16(f"version {number}"), 0))
    for index, found in places.items():
        for place in found:
            code = opens(chart, *place, name=str(place), records=(handle(*place),))
            assert code == (Code.E_SCOPE if index == record else Code.OK if place == found[-1] else Code.E_SUPERSEDED)


@pytest.mark.slow
@settings(max_examples=10, deadline=None)
@given(versions_made, st.integers(0, 2), st.integers(0, 5), st.booleans())
def test_an_erasure_erases_every_version(changed: list[int], record: int, named: int, is_whole: bool) -> None:
    """Whichever it names, alone or with its batch, and for courts as well."""
    chart = Chart(World(rules=2))
    assert chart.world.grant(compartments=None, purposes=("HLEGAL",)) == Code.OK
    places = history(chart, changed)
    place = places[record][min(named, len(places[record]) - 1)]
    erase(chart.world, place, n=chart.n if is_whole else 1)
    named_too = {place, *((place[0], index) for index in range(chart.n) if is_whole)}
    gone = [found for found in places.values() if not named_too.isdisjoint(found)]
    for found in places.values():
        for one_version in found:
            code = opens(chart, *one_version, name=str(one_version), purpose="HLEGAL")
            assert code == (Code.E_ERASED if found in gone else Code.OK)


def erase(world: World, place: tuple[bytes, int], n: int = 1) -> None:
    """That record, or its whole batch of `n`."""
    batch_id, index = place
    refs = [ref(batch_id, one_of_them) for one_of_them in (range(n) if n > 1 else [index])]
    asked = EraseRequest(id16("erasure"), PID, "patient", scope_commit(hash32("letter"), refs), len(refs))
    assert world.submit(PATIENT, asked) == Code.OK
    part = ErasedPart(batch_id, () if n > 1 else (index,))
    assert world.submit(BERG, EraseDecision(id16("erasure"), "accept", None, (part,), hash32("letter"))) == Code.OK


def test_an_erasure_of_too_many_versions_is_refused(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is asked for in parts."""
    assert take_in(world, revised((0, 0), (1, 1))) == Code.OK
    monkeypatch.setattr(limits, "VERSIONS_ERASED_MAX", 1)
    refs = [ref(OLD, 0), ref(OLD, 1)]
    asked = EraseRequest(id16("erasure"), PID, "patient", scope_commit(hash32("letter"), refs), 2)
    assert world.submit(PATIENT, asked) == Code.OK
    decided = EraseDecision(id16("erasure"), "accept", None, (ErasedPart(OLD, (0, 1)),), hash32("letter"))
    assert world.submit(BERG, decided) == Code.E_TOO_LARGE


def test_a_record_is_asked_for_by_its_own_compartment_still(chart: Chart) -> None:
    """A new version is judged by what its own leaf says."""
    assert opens(chart, NEW, 7, "note") == Code.E_SCOPE
    assert opens(chart, NEW, 7, "notes", compartments=(NOTES,)) == Code.OK
    assert opens(chart, NEW, 0, "allergy", compartments=(NOTES,)) == Code.E_SCOPE


def test_every_version_is_known_by_the_first(world: World) -> None:
    assert take_in(world, revised((2, 0))) == Code.OK
    places = [(NEW, 0), (OLD, 2), (NEW, 1)]
    assert [versions.first_of(ref(*one), world.state) for one in places] == [ref(OLD, 2), ref(OLD, 2), ref(NEW, 1)]
    assert versions.by_first([handle(*one) for one in places], world.state) == (handle(OLD, 2), handle(NEW, 1))


@pytest.mark.parametrize("rules", [2, 3, 4])
def test_a_request_for_a_later_version_is_decided_as_one_for_the_first(rules: int) -> None:
    world = World(rules=rules)
    assert world.submit(BERG, batch()) == take_in(world, revised((2, 0))) == Code.OK
    assert world.grant(compartments=None, records=(handle(OLD, 2),)) == Code.OK
    assert world.ask(records=(handle(NEW),)) == Code.OK


def test_a_change_is_logged_as_allowed_under_the_handle_of_its_first_new_record(world: World) -> None:
    decided = world.events(BERG, batch(batch_id=NEW), revised((2, 1), (5, 3)))[1]
    (line,) = world.log()
    assert (line.access_id, line.decision) == (decided.access_id, decided.decision) == (handle(NEW, 1), Code.OK)


@pytest.mark.parametrize(("n", "named", "expected"), [(1, 1, [0]), (7, 2, [0, 1])], ids=["one record", "a batch"])
def test_an_erasure_reaches_the_later_versions_of_just_its_records(
    world: World, monkeypatch: pytest.MonkeyPatch, n: int, named: int, expected: list[int]
) -> None:
    """It may name as many versions as the limit."""
    assert take_in(world, revised((0, 0), (1, 1))) == Code.OK
    monkeypatch.setattr(limits, "VERSIONS_ERASED_MAX", named)
    erase(world, (OLD, 0), n)
    assert [index for index in range(7) if versions.is_erased(ref(NEW, index), world.state)] == expected
