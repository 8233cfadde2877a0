"""A merge message joins no two people who certainly differ, and the desk hears of one that may."""

from types import SimpleNamespace

import pytest

from p2pledger.custodian.patients.merge_doubts import TABLE
from p2pledger.custodian.patients.review_desk import ReviewDesk
from tests.support.custodian.adt_feed import Feed, message, mrg, pid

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
