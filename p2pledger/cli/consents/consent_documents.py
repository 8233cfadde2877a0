"""`p2pledger consent import` and `consent names`: grant a FHIR Consent exactly as written, or refuse it."""

import re
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import INDEXING, progress_bar, progress_lines, say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.consent_options import read_names
from p2pledger.cli.consents.display import end_of
from p2pledger.cli.consents.earlier_consents import imported_from
from p2pledger.cli.consents.granting import SET_ASIDE, confirmed_grant, submit_grant
from p2pledger.cli.consents.signing import Signing, confirm, fetch_situation, show_preview, signing_options
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput, Rejected, Unavailable

if TYPE_CHECKING:
    from p2pledger.health.fhir.pcf import EndedConsent
    from p2pledger.records.consent_documents import ConsentingPatient, PreparedConsent
    from p2pledger.wallet.consents import ConsentCard


@click.command("import")
@click.argument("file", type=FILE)
@click.option(
    "--names", "names_file", type=FILE, help="The names file, which the custodian creates with 'consent names'."
)
@click.option(
    "--patient", required=True, metavar="Patient/ID", help="The patient's reference, as it appears in the document."
)
@click.option("--pid", type=Hex(16), help="The patient's id, if you act as a proxy. [default: the wallet's owner]")
@click.option("--guardian", is_flag=True, help="With --pid: consent as the patient's guardian.")
@click.option(
    "--to", "folder", type=click.Path(file_okay=False, path_type=Path), help="Write the consent cards to this folder."
)
@click.option(
    "--keep", is_flag=True, help="Before protocol version 4: keep earlier permissions that this consent contradicts."
)
@SET_ASIDE
@signing_options
@with_connection
def import_(
    connection: Connection,
    file: Path,
    names_file: Path | None,
    patient: str,
    pid: bytes | None,
    guardian: bool,
    folder: Path | None,
    keep: bool,
    sets_aside: tuple[bytes, ...],
    signing: Signing,
) -> None:
    """Grant the consent described by the FHIR R4 Consent (IHE PCF) in FILE.

    If an element cannot be enforced, the command names it and exits with status 4.

    What the Consent permits becomes a permission, and what it denies becomes restrictions. They replace earlier
    versions of the same Consent. Importing a Consent whose status is inactive, rejected or entered-in-error ends it.
    """
    from p2pledger.health.consent.restrictions import Restrict
    from p2pledger.health.fhir.pcf import BYTES_MAX, read_ended
    from p2pledger.home.files import read_text
    from p2pledger.records.consent_documents import ConsentingPatient

    owner = connection.persona()
    data = read_text(file, BYTES_MAX).encode()
    whose = ConsentingPatient(patient, owner.did if pid is None else pid, owner.organisation)
    ended = read_ended(data)
    if ended is not None:
        _revoke_imported(connection, signing, whose, ended)
        return
    made = _grant_from_document(connection, data, whose, names_file, is_guardian=guardian)
    operation = made.operation
    if (operation.capacity == "patient") != (pid is None):
        raise InvalidInput(
            f"the document's performer is the {operation.capacity}: use --pid if you are a proxy or guardian, and "
            "omit it if you are the patient"
        )
    for sentence in made.unopened:
        say(f"warning: {sentence}")
    if operation.btg == "never":
        say("warning: while this consent is in force, nobody may break the glass, not even in an emergency")
    grant = confirmed_grant(
        connection, signing.with_cards(made.cards), made.document(sets_aside), made.name, is_kept=keep
    )
    # Before protocol version 4, the custodian needs an excluded reader's card in order to recognise them.
    cards = _write_cards(made.entries()[1] if connection.epochs().can(Restrict) else made.cards, folder)
    receipt = submit_grant(connection, grant, cards)
    connection.session.show(
        {
            "consent": operation.consent_id,
            "base": operation.base,
            "exceptions": len(operation.exceptions),
            "restrictions": grant.restrictions,
            "break-glass": operation.btg,
            "from": moment(operation.valid_from_ms),
            "until": end_of(connection, operation),
            "height": receipt.executed.receipt.height,
            "cards": [str(path) for path in cards],
            "proven": True,
        }
    )
    if folder is None:
        say("no consent card was written, but readers need one. Use --to FOLDER to write the cards")


def _grant_from_document(
    connection: Connection, data: bytes, whose: "ConsentingPatient", names_file: Path | None, *, is_guardian: bool
) -> "PreparedConsent":
    from p2pledger.records.consent_documents import grant_of_document
    from p2pledger.records.consent_names import Names

    names = read_names(names_file, whose.pid) or Names({}, {})
    policy, secret = connection.founding().parameters.default_policy, connection.persona().box.seed
    return grant_of_document(data, whose, names, policy, is_guardian=is_guardian, secret=secret)


def _write_cards(cards: "Sequence[ConsentCard]", folder: Path | None) -> list[Path]:
    """Write the consent cards and return their paths. Do this first: a consent is useless without its card."""
    from p2pledger.home.files import make_folder, write_new

    if folder is None:
        return []
    try:
        make_folder(folder)
    except OSError as error:
        raise InvalidInput(f"cannot create {folder}: {error.strerror}") from error
    paths = [folder / f"{card.consent_id.hex()}-{number}.card" for number, card in enumerate(cards)]
    for path, card in zip(paths, cards, strict=True):
        write_new(path, card.dump().encode(), 0o600)
    return paths


def _revoke_imported(
    connection: Connection, signing: Signing, whose: "ConsentingPatient", ended: "EndedConsent"
) -> None:
    from p2pledger.wallet.consent_replacement import withdrawn
    from p2pledger.wallet.consents import revoke_consent

    if ended.patient != whose.reference:
        raise InvalidInput(f"the consent is about {ended.patient}, not about {whose.reference}")
    key = connection.persona().signing
    situation = fetch_situation(connection, key, whose.pid, signing)
    found = [] if situation is None else imported_from(connection, situation, ended.name)
    if situation is not None and ended.reason != "error":
        found = withdrawn(found, situation.held)
    if situation is None or not found:
        raise InvalidInput(
            f"Consent.status says that the consent has ended, but no consent in force was imported from {ended.name} "
            "with this wallet. Find it with 'wallet consents' and revoke it with 'wallet revoke'"
        )
    operations = [revoke_consent(one.terms.consent_id, ended.reason) for one in found]
    show_preview(connection, signing, situation, operations)
    confirm(signing)
    receipt = connection.ask(key, lambda ledger: ledger.submit(*operations))
    ids = [one.consent_id for one in operations]
    connection.session.show({"ended": ids, "height": receipt.executed.receipt.height, "proven": True})


@click.command("names")
@click.option("--pid", required=True, type=Hex(16), help="The patient's id.")
@click.option("--to", "target", type=FILE, help="Write the names to this file. [default: stdout]")
@click.option(
    "--upstream",
    multiple=True,
    metavar="TYPE/ID",
    help="A record, encounter or author on your FHIR server that a consent is to name. Can be repeated.",
)
@with_connection
def names(connection: Connection, pid: bytes, target: Path | None, upstream: tuple[str, ...]) -> None:
    """As the custodian, write the file that maps a patient's labels, classes and records to handles.

    The chain knows them only by these handles. 'consent grant' and 'consent import' read the file with --names. Add the
    actors yourself, as in "actors": {"Practitioner/7": "<did>"}.
    """
    from p2pledger.custodian.daemon import own_vault
    from p2pledger.health.records.versions import RecordSupersede
    from p2pledger.home.files import write_new
    from p2pledger.records.attached_files import attached_files
    from p2pledger.records.consent_names import names_of, with_files, with_upstream
    from p2pledger.records.multi_month import lasting
    from p2pledger.wallet.keyring import Custodian

    for reference in upstream:
        if not re.fullmatch(r"[A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64}", reference):
            raise InvalidInput(f"--upstream {reference!r} is not a FHIR reference; write it like Encounter/123")
    home = connection.home()
    _reject_foreign_patient(connection, pid)
    custodian = Custodian.of_box_seed(home.card.organisation, home.office().box.seed)
    vault = own_vault(home, custodian, progress_lines(INDEXING))
    manifests = list(vault.chart(pid))
    tells_reasons = connection.epochs().can(RecordSupersede)
    with progress_bar("reading") as report:
        found = list(lasting(vault, manifests, report))
    in_vault = names_of(custodian, pid, manifests, found, tells_reasons=tells_reasons)
    in_vault = with_files(in_vault, custodian, manifests, attached_files(vault, manifests))
    text = with_upstream(in_vault, custodian, pid, upstream).dump()
    if target is None:
        click.echo(text, nl=False)
        return
    write_new(target, text.encode(), 0o600)
    say(f"{counted(len(manifests), 'batch', 'batches')}; written to {target}")


def _reject_foreign_patient(connection: Connection, pid: bytes) -> None:
    """Refuse another custodian's patient, for whom our handles mean nothing. Ours may still be waiting to enrol."""
    from p2pledger.health import state_keys
    from p2pledger.health.identity.directory import decode_identity

    key = state_keys.identity(pid)
    try:
        row = connection.ask(connection.organisation().account, lambda ledger: ledger.current(key))
    except (Unavailable, Rejected) as error:  # The file itself needs no node.
        say(f"warning: cannot check that {pid.hex()} is your patient: {error}")
        return
    identity = decode_identity(row)
    if identity is not None and identity.organisation != connection.home().card.organisation:
        raise InvalidInput(f"{pid.hex()} is registered at another organisation, which must write the names file")
