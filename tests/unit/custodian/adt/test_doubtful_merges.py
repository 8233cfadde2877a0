"""A merge message joins no two people who certainly differ, and the desk hears of one that may."""

from types import SimpleNamespace

import pytest

from p2pledger.custodian.adt.refusals import refused_messages
from p2pledger.custodian.patients.merge_doubts import TABLE
from p2pledger.custodian.patients.review_desk import ReviewDesk
from p2pledger.records.wire.enrolment_wire import DetailedEntry
from tests.support.custodian.adt_feed import MRN, NATIONAL, Feed, message, mrg, pid

SMITH, JONES = ("Smith^Jane", "19500202", "N1"), ("Jones^Ada", "20010909", "N2")


def segment(number, name, born, national):
    return pid(f"{number}^^^CITY^MR" + f"~{national}^^^&2.999.1&ISO^NI" * bool(national), name=name, born=born)


async def admitted(folder, *people):
    feed = Feed(folder)
    for number, person in enumerate(people, 1):
        assert await feed.code(message("A01", segment(number, *person))) == "AA"
    return feed


async def reasons(feed):
    reviews = ReviewDesk(SimpleNamespace(tables=feed.tables, registry=feed.patients))
    return [one.reason for one in await reviews.open_reviews()]


@pytest.mark.parametrize(
    "text",
    [
        message("A40", segment(1, *SMITH), mrg("2")),
        message("A40", segment(2, *SMITH), mrg("1")),
        message("A47", segment(3, *SMITH), mrg("2")),
        message("A24", segment(1, *SMITH), segment(2, *JONES)),
    ],
    ids=["mistyped duplicate", "mistyped survivor", "new number", "link"],
)
async def test_two_people_are_not_merged_and_nothing_changes(tmp_path, text):
    feed = await admitted(tmp_path, SMITH, JONES)
    assert await feed.code(text) == "AE205"
    jones = await feed.pid("2")
    assert (await feed.patients.group(jones), feed.count()) == ([], 2)
    assert await feed.patients.read(lambda patients: patients.details.of(jones).name) == "Jones, Ada"


async def test_the_desk_can_still_merge_them_and_the_message_is_then_accepted(tmp_path):
    feed, merge = await admitted(tmp_path, SMITH, JONES), message("A40", segment(1, *SMITH), mrg("2"))
    assert "patient merge" in "|".join((await feed.send(merge))[2])
    await feed.patients.decide(await feed.pid("1"), await feed.pid("2"), is_merged=True)
    assert await feed.code(merge) == "AA" and await reasons(feed) == []


@pytest.mark.parametrize(
    ("duplicate", "is_listed"),
    [
        (("Unknown^Female", "19700615", ""), False),
        (("Doe^Jane", "19700615", "999999999"), False),
        (("Miller^Jane", "19500202", ""), False),
        (("Smith^Jane", "19500202", "N9"), False),
        (("Unknown^Female", "19700615", "TEMP1"), True),
        (("Alpha^Whiskey", "19700615", ""), True),
        (("Smith^Joan", "19500202", "N9"), True),
    ],
)
@pytest.mark.parametrize("survivor", [1, 2])
async def test_other_merges_are_carried_out_and_listed_if_two_details_differ(tmp_path, duplicate, is_listed, survivor):
    feed = await admitted(tmp_path, SMITH, duplicate)
    merge = segment(survivor, *SMITH), mrg(str(3 - survivor))
    _, answer = await feed.send(message("A40", *merge))
    assert (answer[1], len(answer) > 3) == ("AA", is_listed) and await feed.are_merged("1", "2")
    assert await feed.code(message("A40", *merge, msh10="78")) == "AA"
    assert await reasons(feed) == ["doubtful merge"] * is_listed
    assert await feed.code(message("A37", pid("1", name=""), pid("2", name=""))) == "AA"
    assert feed.tables.count(TABLE) == 0


async def test_an_unidentified_arrival_does_not_join_two_people(tmp_path):
    feed = await admitted(tmp_path, SMITH, JONES, ("Unknown", "", ""))
    assert await feed.code(message("A40", segment(2, *JONES), mrg("3"))) == "AA"
    assert await feed.code(message("A40", segment(1, *SMITH), mrg("3"))) == "AE205"


# A number that is merged away, and later describes somebody else


async def store_patient(feed, number, name, born, _national):
    """Do what a gateway does when it reads the Patient with this record number."""
    day = f"{born[:4]}-{born[4:6]}-{born[6:]}"
    entry = DetailedEntry(f"p{number}", ((MRN, str(number)),), (), (), (), (), name.replace("^", ", "), day)
    await feed.patients.change(lambda patients: patients.enrol("https://city.example/fhir/Patient", [entry]))


async def describe(feed, way, number, person):
    """Give a record these details, and return whether the sender gets a remark."""
    if way == "Patient":
        await store_patient(feed, number, *person)
        return False
    _, answer = await feed.send(message(way, segment(number, *person), msh10=f"{way}-{number}"))
    assert answer[1] == "AA"
    return len(answer) > 3


async def undecided(feed):
    """Return the count for which `doctor` fails."""
    return await feed.patients.read(lambda patients: patients.merge_doubts.count_undecided())


async def name_of(feed, number):
    known = await feed.pid(number)
    return await feed.patients.read(lambda patients: patients.details.of(known).name)


async def with_unused_number(folder):
    feed = await admitted(folder, SMITH)
    assert await feed.code(message("A40", segment(1, *SMITH), mrg("2"))) == "AA"
    return feed, await feed.pid("1"), await feed.pid("2")


@pytest.mark.parametrize("way", ["A01", "A08", "Patient"])
@pytest.mark.parametrize("national", ["N2", ""])
async def test_an_unused_number_leaves_its_merge_when_somebody_else_gets_it(tmp_path, way, national):
    feed, smith, jones = await with_unused_number(tmp_path)
    assert await describe(feed, way, 2, (*JONES[:2], national)) == (way != "Patient")
    assert await undecided(feed) == 1
    assert not await feed.are_merged("1", "2") and await reasons(feed) == ["linked"]
    assert [await feed.patients.unconfirmed_group(one) for one in (smith, jones)] == [[jones], [smith]]
    assert await feed.code(message("A37", pid("1", name=""), pid("2", name=""))) == "AA"
    assert (await reasons(feed), await feed.patients.unconfirmed_group(jones), await undecided(feed)) == ([], [], 0)


async def test_the_merge_is_in_doubt_if_the_chain_refuses_to_release_the_number(tmp_path):
    feed, smith, _ = await with_unused_number(tmp_path)
    await describe(feed, "A01", 2, JONES)
    await feed.patients.change(lambda patients: patients.undo_refused(*patients.merges.unsent(smith)))
    assert await feed.are_merged("1", "2") and await reasons(feed) == ["doubtful merge"]


@pytest.mark.parametrize("way", ["A01", "Patient"])
@pytest.mark.parametrize("person", [SMITH, ("Miller^Jane", "19500202", ""), ("Unknown^Female", "19700615", "")])
async def test_a_duplicate_that_is_described_only_after_its_merge_stays_merged(tmp_path, way, person):
    feed, _, _ = await with_unused_number(tmp_path)
    assert not await describe(feed, way, 2, person)
    assert await feed.are_merged("1", "2") and await reasons(feed) == []


@pytest.mark.parametrize(("way", "number"), [("A08", 2), ("Patient", 1), ("Patient", 2)])
async def test_a_merge_is_listed_when_one_of_its_records_becomes_somebody_else(tmp_path, way, number):
    feed = await admitted(tmp_path, SMITH)
    assert await feed.code(message("A47", segment(2, *SMITH), mrg("1"))) == "AA"
    await store_patient(feed, number, *SMITH)
    assert await describe(feed, way, number, (*JONES[:2], "")) == (way == "A08")
    assert await feed.are_merged("1", "2") and await reasons(feed) == ["doubtful merge"]
    await feed.patients.decide(await feed.pid("1"), await feed.pid("2"), is_merged=True)
    assert not await describe(feed, "A31", number, ("Jones^Adah", JONES[1], "")) and await reasons(feed) == []
    assert await describe(feed, "A13", 2, ("Roth^Bert", "19660606", ""))


@pytest.mark.parametrize("first", [("Smyth^Jane", "19500202", "N1"), ("Unknown^Female", "19700615", "")])
async def test_a_corrected_name_or_an_identified_arrival_raises_no_doubt(tmp_path, first):
    feed = await admitted(tmp_path, first)
    assert await feed.code(message("A47", segment(2, *first), mrg("1"))) == "AA"
    assert not await describe(feed, "A08", 2, SMITH)
    assert await feed.are_merged("1", "2") and await reasons(feed) == []


async def renumbered(folder, first=SMITH):
    feed = await admitted(folder, first)
    assert await feed.code(message("A47", segment(2, *SMITH), mrg("1"))) == "AA"
    return feed


@pytest.mark.parametrize("first", [SMITH, ("Unknown^Female", "19700615", "")])
@pytest.mark.parametrize("event", ["A01", "A08", "A40"])
@pytest.mark.parametrize("national", ["N2", ""])
async def test_a_retired_number_is_refused_to_somebody_else_who_can_be_moved_off_it(tmp_path, first, event, national):
    feed, jones = await renumbered(tmp_path, first), (*JONES[:2], national)
    name = await name_of(feed, "1")
    _, answer, error = await feed.send(message(event, segment(1, *jones), mrg("9")))
    assert answer[1] == "AE" and "number of his own" in error[-1]
    assert (await name_of(feed, "1"), await reasons(feed), await undecided(feed)) == (name, ["number used again"], 1)
    _, answer = await feed.send(message("A47", segment(3, *jones), mrg("1")))
    assert answer[1] == "AA" and "not merged" in answer[3]
    assert await feed.are_merged("1", "2") and await feed.patients.group(await feed.pid("3")) == []
    await feed.patients.decide(await feed.pid("1"), await feed.pid("2"), is_merged=True)
    assert (await reasons(feed), await undecided(feed)) == ([], 0)


async def test_a_retired_number_is_free_after_a_separation(tmp_path):
    feed = await renumbered(tmp_path)
    assert await feed.code(message("A08", segment(1, *JONES))) == "AE205"
    await feed.patients.decide(await feed.pid("1"), await feed.pid("2"), is_merged=False)
    assert await describe(feed, "A08", 1, (*JONES[:2], "")) and not await describe(feed, "A08", 1, JONES)
    assert (await name_of(feed, "1"), await undecided(feed)) == ("Jones, Ada", 0)


async def test_she_can_still_use_her_retired_number_and_get_it_back(tmp_path):
    feed = await renumbered(tmp_path)
    assert not await describe(feed, "A03", 1, SMITH)
    assert await feed.code(message("A47", segment(1, *SMITH), mrg("2"))) == "AA"
    assert await feed.code(message("A08", segment(2, *JONES[:2], ""))) == "AE205"
    assert await describe(feed, "A08", 1, (*JONES[:2], ""))


# Corrections


@pytest.mark.parametrize(
    ("first", "has_remark"),
    [
        (("Unknown^Female", "19700615", "TEMP1"), False),
        (("Miller^Jane", "19500202", "N1"), False),
        (("Smith^Jane", "19500220", "N1"), False),
        (("Smith^Jane", "19500202", "N9"), False),
        (("Alpha^Whiskey", "19700615", ""), True),
        (("Smith^Joan", "19500202", "N9"), True),
    ],
)
async def test_a_correction_is_applied_with_a_remark_if_two_details_change(tmp_path, first, has_remark):
    feed = await admitted(tmp_path, first)
    assert await describe(feed, "A08", 1, SMITH) == has_remark
    assert (await name_of(feed, "1"), len(refused_messages(feed.tables))) == ("Smith, Jane", has_remark)


@pytest.mark.parametrize("event", ["A01", "A03", "A04"])
@pytest.mark.parametrize("other", [("Smith^Joan", "19500202", "N9"), ("Smith^Jane", "19800303", "N9")])
async def test_a_twin_or_a_namesake_under_her_number_gets_a_remark_in_any_event(tmp_path, event, other):
    feed = await admitted(tmp_path, SMITH)
    assert not await describe(feed, event, 1, SMITH)
    assert await describe(feed, event, 1, other) and len(refused_messages(feed.tables)) == 1


async def test_an_unidentified_arrival_does_not_overwrite_a_patient_without_a_remark(tmp_path):
    assert await describe(await admitted(tmp_path, SMITH), "A08", 1, ("Unknown^Male", "19700615", ""))


@pytest.mark.parametrize("event", ["A08", "A31", "A40"])
@pytest.mark.parametrize("number", [1, 2], ids=["one record", "national number on the retired record"])
async def test_a_correction_of_all_three_details_takes_two_messages(tmp_path, event, number):
    feed = await (admitted(tmp_path, SMITH) if number == 1 else renumbered(tmp_path))
    assert await feed.code(message(event, segment(number, *JONES), mrg("9"))) == "AE205"
    assert await name_of(feed, str(number)) == "Smith, Jane"
    assert await feed.pid("N1", NATIONAL) == await feed.pid("1")
    assert await describe(feed, "A08", number, (*JONES[:2], "")) and not await describe(feed, "A08", number, JONES)
    assert await feed.pid("N2", NATIONAL) == await feed.pid(str(number))
