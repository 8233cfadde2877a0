"""A patient finds a member of staff by name, and her block holds although he has never asked or signed in."""

from pathlib import Path

import pytest

from p2pledger.custodian.access_log.explanations import line_at
from p2pledger.custodian.staff import finder as staff_finder
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.primitives.errors import Code
from p2pledger.records.wire.portal_wire import SearchStaff
from p2pledger.records.wire.privacy_wire import LineRef
from tests.unit.portal.test_officers import hospital_in

STAFF = "subject,role,until,display name\ndr-weber,physician,,Dr Jonas Weber\naudit,auditor,,\nclerk,clerk,,\n"


@pytest.mark.slow
async def test_she_blocks_somebody_who_has_never_asked(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(staff_finder, "SEARCHES_PER_DAY", 3)
    monkeypatch.setattr(staff_finder, "DAY_MS", 2**50)
    async with hospital_in(tmp_path, rules=4) as hospital:
        place, consoles = hospital.place, hospital.consoles
        anna, ben = place.enrol("anna"), place.enrol("ben")
        (place.folder / "staff.csv").write_text(STAFF)
        for _ in range(2):  # The list has no name for the clerk, but her sign-in has.
            await consoles.approved("clerk")
        await hospital.publish_names()

        for line, (name, subject, kind) in enumerate(
            [("Weber, Jonas", "dr-weber", "group"), ("Clerk", "clerk", "person")], 1
        ):
            (found,) = (await hospital.at_vault(anna, SearchStaff(anna.did, name))).people
            place.submit(anna, ReaderBlock(bytes([line]) * 16, anna.did, "patient", kind, found.name.handle, 2**50))
            await hospital.asks((await consoles.approved(subject))[1], anna)
            refused = await line_at(consoles.routes.sessions.employer.ledger(), LineRef(anna.did, line))
            assert (refused.decision, refused.consent_id) == (Code.E_OBJECTION, bytes([line]) * 16)

        await hospital.publish_names()
        again = SearchStaff(anna.did, "Jonas Weber")
        assert await hospital.refusal(ben, again) is Code.E_ROLE
        assert [one.role for one in (await hospital.at_vault(anna, again)).people] == ["physician"]
        assert await hospital.refusal(anna, again) is Code.E_QUOTA


@pytest.mark.parametrize(
    ("name", "finding", "failing"),
    [
        (
            "Dr Jonas P. Weber",
            ["jonas weber", "Prof. Weber, Jonas"],
            ["", "Dr", "Dr Weber", "Jo Weber", "Jonas Eva Weber"],
        ),
        ("Ayşe Y\u0131lmaz", ["AYSE YILMAZ"], ["Ayşe"]),
        ("山田 太郎", ["山田太郎"], ["山田"]),
        ("", [], ["", "Dr"]),
    ],
)
def test_only_somebody_who_knows_a_name_finds_it(name: str, finding: list[str], failing: list[str]) -> None:
    assert [one for one in finding + failing if staff_finder.is_named(one, name)] == finding
