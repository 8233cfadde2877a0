"""List what a member has lost since the backup from which it was restored, and how to get each thing back.

`member restore` lists the kinds, because it cannot ask the chain yet. `member losses` and `doctor` count what the chain
shows to be missing, so a loss leaves their lists when it has been made good.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path

import trio
from msgspec.structs import replace

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.custodian.backup.restore_comparison import (
    Restore,
    compare_if_restored,
    has_wallet,
    identities_of,
    is_uncompared,
    restores_of,
)
from p2pledger.custodian.checks.checkup import Checkup
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.daemon import committed_batches, own_store
from p2pledger.custodian.emergency.old_folder import CAPSULES
from p2pledger.custodian.home_state import home_state, require_readable_state
from p2pledger.custodian.patients.enrolment_hold import merged_among, missing_patients
from p2pledger.custodian.patients.index import NAMES, IndexRows, Person
from p2pledger.custodian.patients.index import TABLE as PEOPLE
from p2pledger.custodian.reads.lost_records import (
    RESTORES,
    LostRecords,
    accepted_as_lost,
    has_noted_losses,
    share_accepted,
)
from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables, custodian_of, open_tables
from p2pledger.custodian.staff.identity_rows import DEVICES, Enrolled
from p2pledger.custodian.staff.last_usable import TABLE as LAST_USABLE
from p2pledger.custodian.staff.last_usable import TEXT
from p2pledger.custodian.staff.list_file import StaffListReader, read_staff_file
from p2pledger.custodian.staff.list_rows import folded_subject
from p2pledger.custodian.staff.registration import TABLE as STAFF
from p2pledger.custodian.staff.staff_list import StaffList
from p2pledger.custodian.staff.withdrawn_rights import (
    found_suspended,
    has_withdrawn_rights,
    overruled_subjects,
    trust_list,
)
from p2pledger.health import state_keys
from p2pledger.health.consent.blocks import is_block
from p2pledger.health.consent.contracts import Consent, load_all
from p2pledger.health.identity.directory import Identity
from p2pledger.home.files import read_text, replace_file
from p2pledger.home.home import Home
from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError
from p2pledger.records.vault import Vault
from p2pledger.service.database.service_stores import service_stores
from p2pledger.state.view import StateView

_ACCEPT = "'p2pledger member losses --accept'"
_IMPORTED = "pids imported after a restore"
"""The end of the newest restore that an import of each pid has followed."""


@dataclass(frozen=True, slots=True)
class Loss:
    """Something that a restored member lacks."""

    what: str
    remedy: str
    is_urgent: bool = False
    """Whether it makes `doctor` fail."""
    items: Sequence[str] = ()
    """The ids or names of what is missing, if the chain has them."""


PATIENTS = Loss(
    "patients' identifiers",
    "run 'p2pledger identity import-identifiers' again for the patients with wallets, replay the ADT messages since "
    "the backup, and in overlay mode run 'p2pledger gateway enrol'; 'p2pledger patient missing' lists who is left",
)
IDENTIFIERS = Loss(
    "imports of identifiers. One that you have moved to another pid leads to the old pid again, so the chart is shown "
    "without the restrictions of the new pid, and outside its log",
    "run 'p2pledger identity import-identifiers' with today's whole table, before the gateways serve anybody",
)
_IMPORT_OR_ACCEPT = f"{IDENTIFIERS.remedy}. If you have done that, or no import was lost, run {_ACCEPT}"
RECORDS = Loss("records", "run 'p2pledger vault repair --restore' to fetch them from your replicas")
CARDS = Loss("consent cards", "ask the patients for the cards, and store them with 'p2pledger gateway store-cards'")
STAFF_LIST = Loss("changes to the staff list", "export the current list again, or have your provider push it over SCIM")
# `member losses --output json` identifies a loss by its text, so these keep the older word for an emergency note.
UNCOUNTED = (
    Loss(
        "identifiers, names and birth dates that known patients got later, by which other hospitals find their charts, "
        "and decisions about possible duplicates",
        "replay the ADT messages since the backup, import today's whole identifier table, and go through 'p2pledger "
        "patient review'",
    ),
    Loss(
        "access details (which records each request showed) and reasons for emergency access",
        "they cannot be recovered, and 'audit details' names the period. The patients' logs on the chain are whole, "
        "unless you have abandoned blocks",
    ),
    Loss(
        "accesses that a gateway or a vault service had journalled, but not yet sent to the chain",
        "keep a gateway's own folder if it has survived. Otherwise tell your privacy officer of any outage",
    ),
    Loss(
        "changes to settings, to the tables of sensitive codes and to the list of withheld records, and resealings",
        "make them again, and then run 'p2pledger record relabel', and 'record reseal' if you had run it",
    ),
    Loss(
        "unsigned consent proposals, erasure letters, spare keys, guardian cards and addresses for notices",
        "patients must provide them again",
    ),
    Loss(
        "wallet copies for passkeys, and requests to witness a proxy",
        "a patient's browser stores its copy again at her next visit. The desk makes its requests again",
    ),
    Loss(
        "emergency notes, reported deaths, captured medicine events and vital signs that were not filed",
        "have their sources send them again",
    ),
    Loss("complaints, requests for corrections, and their answers", "patients must send them again"),
    Loss("the replicas that you keep for other members", "ask those members to run 'p2pledger vault repair'"),
)
"""What the chain knows nothing of, so that nobody can tell how much of it was lost."""
ALL_KINDS = (PATIENTS, IDENTIFIERS, RECORDS, CARDS, STAFF_LIST, *UNCOUNTED)


def tables_of(home: Home) -> Tables:
    """Open the database of a home's custodian service. Raises ConfigError."""
    return open_tables(home, custodian_of(home))


def open_restores(tables: Tables) -> list[Restore]:
    """Return the restores whose losses the operator has not accepted. Blocks, and raises StoreError."""
    return [one for one in restores_of(tables) if not one.is_accepted]


def compare_vault_if_restored(home: Home, tables: Tables) -> None:
    """Find the batches that a restore has lost, unless that has been done. Blocks, and raises like `counted_losses`.

    Conditional writes wait for this, and a vault service can do it only on a machine that has the node's state.
    """
    if tables.count(RESTORES):
        compare_vault(home, tables, only_if_restored=True)


def compare_vault(home: Home, tables: Tables, *, only_if_restored: bool = False) -> None:
    """Note the batches that the vault lacks, so that readers are warned and the operator can give them up."""
    if is_dir(home.state) and not is_uncompared(tables):
        lost = LostRecords(tables, Vault(own_store(home), custodian_of(home).box))
        if not only_if_restored or lost.is_restore_uncompared():
            require_readable_state(home)
            lost.compare(home.card.organisation, partial(home_state, home))
            share_accepted(tables, accepted_as_lost(home))


def accept_losses(home: Home, tables: Tables) -> None:
    """Stop reporting the losses of all restores so far, except missing patients. Blocks, and raises StoreError.

    Backups and audits stop asking for the record batches that are missing now, and the staff list counts as it is.
    Raises InvalidInput if that would give rights back by a list that the operator cannot see.
    """
    restores = open_restores(tables)
    if restores:
        _require_checkable_list(home, tables)
    if (restores or has_noted_losses(home, tables)) and (lost := _missing_batches(home)):
        lines = "".join(f"{one}\n" for one in sorted({*lost, *accepted_as_lost(home)}))
        replace_file(home.layout.lost_batches, lines.encode())
        share_accepted(tables, accepted_as_lost(home))
    if restores:
        with tables.transaction() as rows:
            trust_list(rows)
            for one in restores:
                rows.put(RESTORES, replace(one, is_accepted=True).row())
    home.layout.abandoned_blocks.unlink(missing_ok=True)


def _require_checkable_list(home: Home, tables: Tables) -> None:
    with tables.reading() as rows:
        if not has_withdrawn_rights(rows):
            return
    try:
        read_staff_file(home.layout.root / home.config.vault.staff, tables)
    except InvalidInput as error:
        raise InvalidInput(
            "the losses cannot be accepted yet, because the last usable staff list would give back rights that the "
            f"chain has withdrawn; correct the export first: {error}"
        ) from error


def period_of(restores: Sequence[Restore]) -> str:
    """Describe the time that these restores have lost."""
    since_ms, until = min(one.since_ms for one in restores), moment(max(one.until_ms for one in restores))
    return f"between {moment(since_ms)} and {until}" if since_ms else f"before {until}"


def counted_losses(home: Home, tables: Tables, now_ms: int) -> list[Loss]:
    """Return what the chain shows to be missing now. Blocks, and raises ConfigError or StoreError."""
    losses, restores = [*_lost_blocks(home), *_lost_patients(home, tables)], open_restores(tables)
    if (restores or has_noted_losses(home, tables)) and is_dir(home.state):
        losses += _lost_records(home)
    if restores and is_dir(home.state):
        staff_file = home.layout.root / home.config.vault.staff
        with home_state(home) as state:
            identities = [*identities_of(home.card.organisation, state)]
            losses += _undone_imports(tables, restores, identities, state)
            losses += _lost_links(tables, restores, home.card.organisation)
            losses += _lost_cards(tables, _consents_during(restores, identities, state), now_ms)
            losses += _lost_departures(tables, staff_file, identities, now_ms)
            losses += _withdrawn_rights(tables, staff_file, now_ms)
    return losses


def _lost_blocks(home: Home) -> Iterator[Loss]:
    if exists(file := home.layout.abandoned_blocks):
        what = (
            f"the chain has abandoned {' and '.join(read_text(file).splitlines())}. Patients' restrictions and "
            "withdrawn consents in them no longer hold, and their erasures and log lines are lost"
        )
        remedy = (
            "have your privacy officer find out from the patients and your paper forms what was lost, and repeat it. "
            f"Then run {_ACCEPT}"
        )
        yield Loss(what, remedy, is_urgent=True)


def _lost_patients(home: Home, tables: Tables) -> Iterator[Loss]:
    if missing := missing_patients(tables):
        restricted = sum(one.has_restrictions for one in missing)
        what = (
            f"the identifier table lacks {counted(len(missing), 'patient')} whom the chain has, {restricted} of them "
            "with restrictions, so new patients are not enrolled"
        )
        if wallets := sum(one.has_wallet for one in missing):
            what += (
                f". {wallets} of them registered with a wallet: a chart whose identifier you have moved to such a pid "
                "stays open under its old pid until you repeat the import"
            )
        if merged := len(merged_among(tables, missing)):
            what += f". {merged} of them belong to merged charts, which are shown without their records"
        yield Loss(what, PATIENTS.remedy, _is_table_in_use(home, tables), [one.pid.hex() for one in missing])


def _is_table_in_use(home: Home, tables: Tables) -> bool:
    return bool(home.config.vault.gateways or home.config.adt.systems or tables.count(NAMES))


def _unverifiable(home: Home, tables: Tables) -> list[str]:
    """Describe what may be out of date and harm a patient, although the chain cannot show it."""
    dangers = []
    if _is_table_in_use(home, tables):
        dangers.append(
            "the label tables and the list of withheld records may be older, which shows records that patients have "
            "restricted"
        )
    if tables.count(STAFF) or tables.count(DEVICES) or tables.get(LAST_USABLE, TEXT):
        dangers.append("the staff list may let in people who have left or changed their role")
    if notes := tables.count(CAPSULES):
        dangers.append(f"patients may have replaced their emergency notes, of which it has {notes}")
    return dangers


def note_import(tables: Tables, pids: Iterable[bytes]) -> None:
    """Note that these patients have been imported after all restores so far. Blocks, and raises StoreError."""
    if restores := open_restores(tables):
        tables.put(_IMPORTED, dict.fromkeys(pids, encode(restores[-1].until_ms)))


def _undone_imports(
    tables: Tables, restores: Sequence[Restore], identities: Sequence[Identity], state: StateView
) -> Iterator[Loss]:
    """Report that an identifier may have moved between two imported pids, of which the chain has no trace.

    The doubt lasts until every such patient was imported again, so a daily import of new patients does not end it.
    """
    newest = restores[-1]
    earlier = (one for one in identities if one.kind == "patient" and one.registered <= newest.until_height)
    wallets = [one.did for one in earlier if has_wallet(one, state)]
    repeated = _imported_since(tables, newest)
    with tables.reading() as rows:
        index = IndexRows(rows)
        can_have_moved = len([*islice(filter(index.has, wallets), 2)]) == 2
        is_in_doubt = can_have_moved and any(index.identifiers(pid) for pid in wallets if pid not in repeated)
    if is_in_doubt:
        yield Loss(f"the table may lack {IDENTIFIERS.what}", _IMPORT_OR_ACCEPT, is_urgent=True)


def _lost_links(tables: Tables, restores: Sequence[Restore], organisation: bytes) -> Iterator[Loss]:
    """Report that the table may lack rows for other members' patients, until those that it has were imported again."""
    repeated = _imported_since(tables, restores[-1])
    people = (decode(Person, data, ROW_BYTES_MAX) for _, data in tables.all(PEOPLE))
    if any(one.custodian != organisation and one.pid not in repeated for one in people):
        what = "the table may lack links to other members' patients, so merged charts may silently lack their records"
        yield Loss(what, _IMPORT_OR_ACCEPT, is_urgent=True)


def _imported_since(tables: Tables, restore: Restore) -> set[bytes]:
    return {pid for pid, until in tables.all(_IMPORTED) if until == encode(restore.until_ms)}


def _missing_batches(home: Home) -> list[str]:
    committed = (
        committed_batches(home) or ()
    )  # The chain comes first, because a batch is stored before it is committed.
    return sorted(one.hex() for one in set(committed).difference(own_store(home).batches()))


def _lost_records(home: Home) -> Iterator[Loss]:
    if lost := _missing_batches(home):
        what = f"the vault lacks {counted(len(lost), 'record batch', 'record batches')} that the chain lists"
        remedy = (
            f"{RECORDS.remedy}. Until then, conditional writes create no record in those charts. If the batches are "
            f"lost for good, run {_ACCEPT}"
        )
        yield Loss(what, remedy, is_urgent=True, items=lost)


def _consents_during(restores: Sequence[Restore], identities: Sequence[Identity], state: StateView) -> list[Consent]:
    """Return the consents that were granted in the lost periods, and that need a card."""
    consents = (one for patient in identities if patient.kind == "patient" for one in load_all(patient.did, state))
    return [
        one
        for one in consents
        if any(lost.since_height < one.granted <= lost.until_height for lost in restores)
        and (one.terms.actor_commits or any(part.actor_commits for part in one.terms.exceptions))
        and not is_block(one)
        and state.get(state_keys.consent_detail(one.terms.pid, one.terms.consent_id)) is None
    ]


def _lost_cards(tables: Tables, consents: Sequence[Consent], now_ms: int) -> Iterator[Loss]:
    current = (one.terms for one in consents if one.revoked is None and now_ms < one.terms.valid_to_ms)
    lost = [one for one in current if all(card.consent_id != one.consent_id for card in Cards.stored(tables, one.pid))]
    if lost:
        denying = sum(one.base == "deny" or bool(one.exceptions) for one in lost)
        what = (
            f"{counted(len(lost), 'newer consent has', 'newer consents have')} no card here, so staff cannot use them"
        )
        if denying:
            what += f"; {denying} of them forbid something that cannot be fully enforced without the card"
        names = [f"consent {one.consent_id.hex()} of patient {one.pid.hex()}" for one in lost]
        yield Loss(what, CARDS.remedy, bool(denying), names)


def _lost_departures(tables: Tables, file: Path, identities: Sequence[Identity], now_ms: int) -> Iterator[Loss]:
    """Find people whom the chain has suspended, and whom the restored staff list lets in again."""
    suspended = {one.did for one in identities if one.is_suspended}
    people = ((name.decode(), decode(Enrolled, data, ROW_BYTES_MAX)) for name, data in tables.all(STAFF))
    subjects = [subject for subject, one in people if one.did in suspended and not one.is_suspended]
    others = {subject for subject, dids in found_suspended(tables).items() if suspended.issuperset(dids)}
    subjects += others - {*map(folded_subject, subjects)}
    if not subjects:
        return
    try:
        staff = read_staff_file(file, tables)
        subjects = [one for one in subjects if staff.employee(one, now_ms) is not None]
    except InvalidInput:
        pass  # The last usable list is in force, which is as old as the backup.
    if subjects:
        what = f"the staff list still has {counted(len(subjects), 'person', 'people')} whom the chain has suspended"
        remedy = f"{STAFF_LIST.remedy}. For somebody who has come back, run 'p2pledger identity resume'"
        yield Loss(what, remedy, is_urgent=True, items=sorted(subjects))


def _withdrawn_rights(tables: Tables, file: Path, now_ms: int) -> Iterator[Loss]:
    """Find people to whom the restored staff list still gives what the chain has withdrawn."""
    try:
        staff = read_staff_file(file, tables)
    except InvalidInput:
        staff = StaffListReader().last_usable(tables) or StaffList({})
    with tables.reading() as rows:
        subjects = overruled_subjects(rows, staff, now_ms)
    if subjects:
        what = (
            f"the staff list gives {counted(len(subjects), 'person', 'people')} a role, or the right to break the "
            "glass, that the chain has withdrawn since. The chain's entry counts for now"
        )
        remedy = f"{STAFF_LIST.remedy}. Only if the list is right, run {_ACCEPT}, which gives those rights back"
        yield Loss(what, remedy, is_urgent=True, items=subjects)


async def check_restore(home: Home, ledger: LedgerClient | None, now_ms: int) -> Checkup:
    """Report the losses of a restore to `doctor`."""
    health = Checkup(home.card.name)
    if home.organisation_keys is None or not service_stores(home).main.exists():
        for loss in _lost_blocks(home):
            health.fail(loss.what, loss.remedy)
        return health
    try:
        tables = tables_of(home)
        if ledger is not None:
            await compare_if_restored(ledger, home, tables)
        if await trio.to_thread.run_sync(is_uncompared, tables, abandon_on_cancel=True):
            health.fail("it was restored, and enrols nobody until it has been compared with the chain", _LATER)
            return health
        await trio.to_thread.run_sync(compare_vault_if_restored, home, tables, abandon_on_cancel=True)
        losses = await trio.to_thread.run_sync(counted_losses, home, tables, now_ms, abandon_on_cancel=True)
        restores = await trio.to_thread.run_sync(open_restores, tables, abandon_on_cancel=True)
        dangers = await trio.to_thread.run_sync(_unverifiable, home, tables, abandon_on_cancel=True) if restores else []
    except (P2PLedgerError, trio.TooSlowError, OSError) as error:
        health.fail(f"its patients cannot be compared with the chain: {error}", _LATER)
        return health
    for loss in losses:
        (health.fail if loss.is_urgent else health.note)(
            f"after a restore, {loss.what}" if restores else loss.what, loss.remedy
        )
    if given_up := len(accepted_as_lost(home)):
        health.note(
            f"{counted(given_up, 'record batch was', 'record batches were')} accepted as lost in a restore",
            f"if a replica or a backup turns up, restore them and delete {home.layout.lost_batches}",
        )
    if restores:
        lost = f"a restore has lost what it stored {period_of(restores)}"
        remedy = f"go through 'p2pledger member losses', and then run {_ACCEPT}"
        if dangers:
            health.fail(f"{lost}: {'; '.join(dangers)}", remedy)
        else:
            health.note(f"{lost}, such as access details and changes to the staff list", remedy)
    return health


_LATER = "run 'p2pledger member losses' when this member's node has caught up"
