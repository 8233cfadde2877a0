"""A restored staff list gives nobody a right back that the chain has withdrawn since the backup."""

import pytest

from p2pledger.custodian.backup.restore_losses import _withdrawn_rights, accept_losses
from p2pledger.health.identity.credentials import credentials_of
from tests.unit.gateway.enrolling import hospital_in
from tests.unit.gateway.people.test_naming import did_of, later
from tests.unit.gateway.people.test_restored_patients import Restorable

pytestmark = pytest.mark.slow
BACKED_UP = "physician,,er"


class Weber(Restorable):
    """A hospital in which one person's row of the staff list changes."""

    def lists(self, row):
        (self.place.folder / "staff.csv").write_text(f"subject,role,until,emergency\ndr-weber,{row}\n")
        later(self.place)

    async def rights(self):
        """Return whether he reads a chart, and whether the chain then gives him the glass, and which roles."""
        reads = (await self.hospital.pulses("ann")).status_code == 200
        chain = self.place.chain
        held = [one for one in credentials_of(did_of(self.place, "dr-weber"), chain.state) if one.revoked is None]
        return reads, any(group.is_break_glass for one in held for group in one.groups), [one.role for one in held]

    def reported(self):
        losses = _withdrawn_rights(self.place.tables, self.place.folder / "staff.csv", self.place.chain.now_ms)
        return [subject for one in losses if one.is_urgent for subject in one.items]

    async def restore_after(self, row):
        """Back up, change his row, restore the database and the list, and return the rights that he had last."""
        self.hospital.has("ann")
        assert await self.rights() == (True, True, ["physician"])
        self.back_up()
        self.lists(row)
        changed = await self.rights()
        self.restore()
        self.lists(BACKED_UP)
        return changed


@pytest.fixture
async def weber(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        yield Weber(hospital, tmp_path)


@pytest.mark.parametrize(
    ("row", "rights"), [("clerk,,", (False, False, ["clerk"])), ("physician,,", (True, False, ["physician"]))]
)
async def test_the_chains_entry_counts_until_the_operator_accepts_the_list(weber, row, rights):
    assert await weber.restore_after(row) == rights
    assert await weber.rights() == (False, *rights[1:]), "before the comparison"
    weber.compare()
    later(weber.place)
    assert (await weber.rights(), weber.reported()) == (rights, ["dr-weber"])
    weber.lists(row)
    assert (await weber.rights(), weber.reported()) == (rights, [])
    weber.lists(BACKED_UP)
    accept_losses(weber.place.home, weber.place.tables)
    assert (await weber.rights(), weber.reported()) == ((True, True, ["physician"]), [])


async def test_a_newer_list_counts_at_once_and_ends_the_role_that_only_the_chain_knew(weber):
    await weber.restore_after("clerk,,")
    weber.compare()
    weber.lists("nurse,,er")
    assert (await weber.rights(), weber.reported()) == ((True, True, ["nurse"]), [])


async def test_an_unchanged_entry_is_not_held_up(weber):
    rights = await weber.restore_after(BACKED_UP)
    assert await weber.rights() == rights, "before the comparison"
    weber.compare()
    assert (await weber.rights(), weber.reported()) == (rights, [])
