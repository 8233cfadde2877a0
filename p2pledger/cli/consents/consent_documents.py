"""`p2pledger consent import` and `consent names`: grant a FHIR Consent exactly as written, or refuse it."""

import re
from pathlib import Path
from typing import TYPE_CHECKING

import click

from p2pledger.cli.common.connection import FILE, Connection, with_connection
from p2pledger.cli.common.output import progress_bar, say
from p2pledger.cli.common.values import Hex
from p2pledger.cli.consents.earlier_consents import end_versions, grant_and_supersede
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected

if TYPE_CHECKING:
    from p2pledger.client.ledger import LedgerClient, Receipt
    from p2pledger.fhir.pcf import EndedConsent
    from p2pledger.health.consent.contracts import Consent, ConsentGrant
    from p2pledger.records.consent_documents import ConsentingPatient, PreparedConsent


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
@click.option("--keep", is_flag=True, help="Keep earlier consents in force even if this one contradicts them.")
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
) -> None:
    """Grant the consent described by the FHIR R4 Consent (IHE PCF) in FILE.

    If an element cannot be enforced, the command names it and exits with status 4.

    The import revokes earlier versions of the same Consent, and any consents that it contradicts. Importing a Consent
    whose status is inactive, rejected or entered-in-error revokes what was granted from it.
    """
    from p2pledger.fhir.pcf import BYTES_MAX, read_ended
    from p2pledger.node.home.home import read_text
    from p2pledger.records.consent_documents import ConsentingPatient

    owner = connection.persona()
    data = read_text(file, BYTES_MAX).encode()
    whose = ConsentingPatient(patient, owner.did if pid is None else pid, owner.organisation)
    ended = read_ended(data)
    if ended is not None:
        _revoke_imported(connection, whose, ended)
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
    cards = _write_cards(made, folder)
    receipt = _submit_grant(connection, made, cards, is_kept=keep)
    connection.session.show(
        {
            "consent": operation.consent_id,
            "base": operation.base,
            "exceptions": len(operation.exceptions),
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


def end_of(connection: Connection, terms: "ConsentGrant") -> str:
    """Format a consent's expiry time. A consent that never expires is described in words, or as `never` in JSON."""
    from p2pledger.fhir.pcf import FOREVER_MS

    if connection.session.form != "table" or terms.valid_to_ms < FOREVER_MS:
        return moment(terms.valid_to_ms)
    return "it is taken back" if connection.wallet_file is None else "you take it back"


def _grant_from_document(
    connection: Connection, data: bytes, whose: "ConsentingPatient", names_file: Path | None, *, is_guardian: bool
) -> "PreparedConsent":
    from p2pledger.node.home.home import read_text
    from p2pledger.records.consent_documents import grant_of_document
    from p2pledger.records.consent_names import NAMES_CHARACTERS_MAX, Names

    names = Names({}, {}) if names_file is None else Names.load(read_text(names_file, NAMES_CHARACTERS_MAX))
    policy, secret = connection.founding().parameters.default_policy, connection.persona().box.seed
    return grant_of_document(data, whose, names, policy, is_guardian=is_guardian, secret=secret)


def _write_cards(made: "PreparedConsent", folder: Path | None) -> list[Path]:
    """Write the consent cards and return their paths. Do this first: a consent is useless without its card."""
    from p2pledger.node.home.home import write_new
    from p2pledger.storage.files import make_folder

    if folder is None:
        return []
    try:
        make_folder(folder)
    except OSError as error:
        raise InvalidInput(f"cannot create {folder}: {error.strerror}") from error
    paths = [folder / f"{made.operation.consent_id.hex()}-{number}.card" for number in range(len(made.cards))]
    for path, card in zip(paths, made.cards, strict=True):
        write_new(path, card.dump().encode(), 0o600)
    return paths


def _submit_grant(connection: Connection, made: "PreparedConsent", cards: list[Path], *, is_kept: bool) -> "Receipt":
    async def work(ledger: "LedgerClient") -> "Receipt":
        return await grant_and_supersede(ledger, connection, made.operation, made.name, is_kept=is_kept)

    try:
        return connection.ask(connection.persona().signing, work)
    except (Refused, Rejected):
        for path in cards:
            path.unlink()  # The grant was refused, so the card will never be valid.
        raise


def _revoke_imported(connection: Connection, whose: "ConsentingPatient", ended: "EndedConsent") -> None:
    if ended.patient != whose.reference:
        raise InvalidInput(f"the consent is about {ended.patient}, not about {whose.reference}")

    async def work(ledger: "LedgerClient") -> "tuple[list[Consent], Receipt] | None":
        return await end_versions(ledger, connection, whose.pid, ended.name, ended.reason)

    done = connection.ask(connection.persona().signing, work)
    if done is None:
        raise InvalidInput(
            f"Consent.status says that the consent has ended, but no consent in force was imported from {ended.name} "
            "with this wallet. Find it with 'wallet consents' and revoke it with 'wallet revoke'"
        )
    found, receipt = done
    ids = [one.terms.consent_id for one in found]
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
    from p2pledger.custodian.daemon import own_store
    from p2pledger.health.records.versions import RecordSupersede
    from p2pledger.node.home.home import write_new
    from p2pledger.records.consent_names import names_of, with_upstream
    from p2pledger.records.multi_month import lasting
    from p2pledger.records.vault import Vault
    from p2pledger.wallet.keyring import Custodian

    for reference in upstream:
        if not re.fullmatch(r"[A-Z][A-Za-z]+/[A-Za-z0-9.-]{1,64}", reference):
            raise InvalidInput(f"--upstream {reference!r} is not a FHIR reference; write it like Encounter/123")
    home = connection.home()
    custodian = Custodian.of_box_seed(home.card.organisation, home.office().box.seed)
    vault = Vault(own_store(home), custodian.box, home.layout.charts)
    manifests = list(vault.chart(pid))
    tells_reasons = connection.epochs().can(RecordSupersede)
    with progress_bar("reading") as report:
        found = list(lasting(vault, manifests, report))
    in_vault = names_of(custodian, pid, manifests, found, tells_reasons=tells_reasons)
    text = with_upstream(in_vault, custodian, pid, upstream).dump()
    if target is None:
        click.echo(text, nl=False)
        return
    write_new(target, text.encode(), 0o600)
    say(f"{counted(len(manifests), 'batch', 'batches')}; written to {target}")
