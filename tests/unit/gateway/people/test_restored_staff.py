"""A restored staff list gives nobody a right back that the chain has withdrawn since the backup."""

import shutil

import pytest

from p2pledger.custodian.backup.restore_comparison import identities_of
from p2pledger.custodian.backup.restore_losses import _lost_departures, _withdrawn_rights, accept_losses
from p2pledger.health.identity.credentials import credentials_of
from p2pledger.health.identity.directory import IdentityResume, IdentitySuspend
from p2pledger.primitives.errors import InvalidInput
from tests.unit.gateway.enrolling import hospital_in
from tests.unit.gateway.people.test_naming import did_of, later
from tests.unit.gateway.people.test_restored_patients import Restorable
from tests.unit.gateway.people.test_staff_readers import as_hospital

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

    def breaks_export(self):
        (self.place.folder / "staff.csv").write_text("")
        later(self.place)

    async def breaks_glass(self):
        return (await self.hospital.in_emergency("Observation?patient=ann")).status_code == 200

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
        self.place.tables.redo_log.flush()
        self.restore()
        self.lists(BACKED_UP)
        return changed


@pytest.fixture
async def weber(tmp_path, monkeypatch):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        (hospital.place.home.layout.root / "staff.csv").symlink_to(hospital.place.folder / "staff.csv")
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


async def test_an_older_file_is_overruled_although_a_newer_list_was_kept(weber):
    rights = await weber.restore_after("clerk,,")
    weber.place.tables.redo_log.recover()
    weber.compare()
    assert (await weber.rights(), weber.reported()) == (rights, ["dr-weber"])


async def test_somebody_who_left_without_ever_signing_in_stays_out_while_the_export_is_broken(weber):
    weber.hospital.has("ann")
    weber.lists(f"{BACKED_UP}\ndr-roth,physician,,er")
    await weber.rights()
    weber.back_up()
    weber.lists(BACKED_UP)
    await weber.rights()
    weber.place.tables.redo_log.flush()
    weber.breaks_export()
    weber.restore()
    weber.compare()
    assert (await weber.place.get("Observation?patient=ann", "dr-roth")).status_code == 403
    assert await weber.breaks_glass()


@pytest.mark.parametrize(
    ("rows", "rights"),
    [
        ([BACKED_UP, "clerk,,"], (False, False, ["clerk"])),
        (["clerk,,"], (False, False, ["clerk"])),
        (["physician,,"], (True, False, ["physician"])),
        ([BACKED_UP], (True, True, ["physician"])),
    ],
)
async def test_on_a_new_machine_the_chain_limits_somebody_who_first_signed_in_after_the_backup(weber, rows, rights):
    weber.hospital.has("ann")
    weber.lists(f"{BACKED_UP}\ndr-roth,physician,,")
    assert (await weber.place.get("Observation?patient=ann", "dr-roth")).status_code == 200
    weber.back_up()
    for row in rows:
        weber.lists(row)
        await weber.rights()
    weber.breaks_export()
    shutil.rmtree(weber.file.with_name("redo-1"), ignore_errors=True)
    weber.restore(is_whole_home=True)
    assert await weber.rights() == (rights[1], *rights[1:]), "before the comparison"
    weber.compare()
    later(weber.place)
    assert (await weber.rights(), await weber.breaks_glass()) == (rights, rights[1])


async def test_a_current_file_takes_the_role_of_somebody_who_first_signed_in_after_the_backup(weber):
    weber.hospital.has("ann")
    weber.lists(f"{BACKED_UP}\ndr-roth,physician,,")
    assert (await weber.place.get("Observation?patient=ann", "dr-roth")).status_code == 200
    weber.back_up()
    await weber.rights()
    weber.restore()
    weber.lists("clerk,,")
    weber.compare()
    assert await weber.rights() == (False, False, ["clerk"])


async def test_a_promotion_of_somebody_whom_the_database_has_lost_never_costs_the_glass(weber):
    weber.hospital.has("ann")
    weber.lists("nurse,,er\ndr-roth,physician,,")
    assert (await weber.place.get("Observation?patient=ann", "dr-roth")).status_code == 200
    weber.back_up()
    await weber.rights()
    weber.restore()
    weber.lists(BACKED_UP)
    assert (await weber.breaks_glass(), await weber.rights()) == (True, (True, True, ["nurse"])), "not yet compared"
    weber.compare()
    later(weber.place)
    assert (await weber.breaks_glass(), await weber.rights()) == (True, (True, True, ["physician"]))


@pytest.mark.parametrize("is_lost", [False, True])
async def test_somebody_who_is_resumed_after_a_restore_breaks_the_glass_at_once(weber, is_lost):
    place = weber.place
    weber.hospital.has("ann")
    weber.lists(f"{BACKED_UP}\ndr-roth,physician,,")
    assert (await place.get("Observation?patient=ann", "dr-roth" if is_lost else "dr-weber")).status_code == 200
    weber.back_up()
    await weber.rights()
    await as_hospital(place, IdentitySuspend(did := did_of(place, "dr-weber")))
    weber.restore()
    weber.compare()
    identities = [*identities_of(place.home.card.organisation, place.chain.state)]
    (loss,) = _lost_departures(place.tables, place.folder / "staff.csv", identities, place.chain.now_ms)
    assert (loss.items, "identity resume" in loss.remedy) == (["dr-weber"], True)
    later(place)
    assert not await weber.breaks_glass()
    await as_hospital(place, IdentityResume(did))
    later(place)
    assert (await weber.breaks_glass(), weber.reported()) == (True, [])


async def test_the_losses_cannot_be_accepted_while_that_would_trust_a_fallback_from_the_backup(weber):
    rights, place = await weber.restore_after("clerk,,"), weber.place
    shutil.rmtree(weber.file.with_name("redo-1"), ignore_errors=True)
    weber.breaks_export()
    weber.compare()
    with pytest.raises(InvalidInput, match="correct the export"):
        accept_losses(place.home, place.tables)
    assert await weber.rights() == rights
    weber.lists("clerk,,")
    accept_losses(place.home, place.tables)
