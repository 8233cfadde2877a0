"""What every command that stores records asks of the chain: keys and patients before, and deposits afterwards."""

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AbstractContextManager

from p2pledger.client.ledger import LedgerClient
from p2pledger.client.plurals import counted
from p2pledger.custodian.daemon import replica_holder_names
from p2pledger.custodian.ingest.commit import capsules_of, one_time_of, patient_of, register_holders
from p2pledger.custodian.ingest.context import ingest_context
from p2pledger.custodian.ingest.deposits import Deposited, demand_enough, deposit, undeposited, with_one_time_secrets
from p2pledger.custodian.ingest.label_files import open_labels
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.service.database import open_tables
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.vault import Progress, Vault
from p2pledger.sdk.connector import Connector
from p2pledger.wallet.keyring import Patient

ProgressBar = Callable[[str], AbstractContextManager[Progress]]
"""Shows the progress of one step, under a title."""


def origin_of(
    connection: Connector,
    vault: Vault,
    given: Mapping[str, tuple[bytes, bytes | None]],
    one_time: bool,
    without_release: bool,
) -> tuple[IngestContext, dict[str, Patient]]:
    """Return the keys and labelling rules for an ingest, and the given patients as they are registered on the chain."""
    reject_both_modes(one_time, without_release)
    custodian = connection.organisation()
    judges, tables = open_labels(connection.home()).policy(), open_tables(connection.home(), custodian.custodian)

    async def known(ledger: LedgerClient) -> tuple[IngestContext, dict[str, Patient]]:
        capsules = None if without_release else await (one_time_of if one_time else capsules_of)(ledger)
        if capsules is None and not without_release:
            raise Unavailable(
                "E_KEY_EPOCH: there is no threshold key yet, so no reader could ever decrypt these records. Wait for "
                "the validators' key ceremony, or use --one-time or --without-release"
            )
        registry = PatientRegistry(tables, lambda: ledger, custodian.custodian)
        await registry.sender.enrol(await registry.waiting([pid for pid, _ in given.values()]))  # Just admitted.
        people = {name: await patient_of(ledger, pid, box) for name, (pid, box) in given.items()}
        origin = await ingest_context(
            ledger, vault, custodian.custodian, judges, people.values(), capsules, tables=tables
        )
        return origin, people

    return connection.ask(custodian.account, known)


def reject_both_modes(one_time: bool, without_release: bool) -> None:
    """Raise InvalidInput if both ways to do without the threshold key were chosen."""
    if one_time and without_release:
        raise InvalidInput("use either --one-time or --without-release")


async def register_replica_holders(connection: Connector, ledger: LedgerClient) -> None:
    """Register the members in `vault.replicas` on the chain as replica holders, and report the newly
    registered ones.
    """
    names = replica_holder_names(connection.home())
    custodian = connection.organisation().custodian.organisation
    for keeper in await register_holders(ledger, custodian, list(names)):
        connection.session.say(
            f"{names[Bytes16(keeper)]} is registered as a holder of copies, and will certify erasures"
        )


def undeposited_versions(
    connection: Connector, vault: Vault, people: Iterable[bytes], but: Collection[bytes] = ()
) -> list[bytes]:
    """Return these patients' batches of relabelled or resealed records whose one-time secrets are not deposited."""
    chart = (one for pid in people for one in vault.chart(pid) if one.batch_id not in but)
    sealed = [one.batch_id for one in chart if one.change == "relabelled" or any(x.original for x in one.entries)]

    async def work(ledger: LedgerClient) -> list[bytes]:
        return await undeposited(ledger, vault, sealed)

    return connection.ask(connection.organisation().account, work) if sealed else []


def deposit_all(connection: Connector, vault: Vault, batches: Iterable[bytes]) -> None:
    """Deposit key shares with the validators, for each record batch that is encrypted with one-time secrets."""
    deposit_batches(connection, vault, with_one_time_secrets(vault, batches))


def deposit_batches(connection: Connector, vault: Vault, batches: list[bytes]) -> list[Deposited]:
    """Deposit the shares, and report who has not acknowledged them. Raise Unavailable if too few have."""

    async def work(ledger: LedgerClient) -> list[Deposited]:
        return [await deposit(ledger, vault, batch_id) for batch_id in batches]

    found = connection.ask(connection.organisation().account, work)
    for done in found:
        demand_enough(done)
        missing = [one for one in done.custody if one.reason]
        connection.session.say(
            f"batch {done.batch_id.hex()}: "
            f"{counted(len(done.custody) - len(missing), 'validator has', 'validators have')} acknowledged the shares "
            f"of {counted(done.records, 'record')}; any {done.threshold} of them can release a record"
        )
        for one in missing:
            connection.session.say(f"warning: {one.organisation} has acknowledged {one.acknowledged}: {one.reason}")
    return found
