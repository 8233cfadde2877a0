"""Labels of today come onto the chain by a new version with the same bytes; none is lost without a trace."""

import json
from pathlib import Path

import pytest

from p2pledger.custodian.ingest import deposits
from p2pledger.custodian.ingest.commit import keep_and_commit
from p2pledger.custodian.ingest.deposits import deposit
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.relabelling import Relabelled, relabelled
from p2pledger.custodian.ingest.resealing import (
    earlier_with_one_time_secrets,
    lasting_into,
    prepared_for,
    reseal_records,
    with_one_time_secrets,
    with_shares,
)
from p2pledger.custodian.ingest.seal import Capsules, IngestContext
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.key_release.deposits import DepositAck, DepositKey, bits_of, newest_table
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.records.consent_documents import ConsentingPatient, grant_of_document
from p2pledger.records.consent_names import names_of
from p2pledger.records.multi_month import lasting
from tests.support.client.nodes import HonestNode, client_of
from tests.support.consents import ANN, consent, deny, permit
from tests.support.health.ceremonies import keepers_of
from tests.support.health.one_time import announce, secret_of
from tests.support.health.world import BERG, PID
from tests.unit.custodian.ingest.test_reingest import CUSTODIAN, HIV, RESTRICTED, WHO, House, batches, weight

pytestmark = pytest.mark.slow

FEVER = {"code": {"coding": [{"system": "urn:house", "code": "fever"}]}, "performer": [{"reference": "Practitioner/7"}]}


@pytest.fixture
def house(tmp_path: Path) -> House:
    return House(tmp_path)


def judges(folder: Path, rows: str) -> LabellingPolicy:
    """A house with a table of its own."""
    (folder / "labels").mkdir(exist_ok=True)
    (folder / "labels" / "own.csv").write_text(rows)
    return LabellingPolicy.of_folder(folder / "labels")


def found(house: House, judges: LabellingPolicy, *, also_less: bool = False) -> list[Relabelled]:
    return list(relabelled(house.vault, PID, judges, tells_reasons=True, also_less=also_less))


async def renew(house: House, judges: LabellingPolicy, *, also_less: bool = False) -> bytes:
    """The batch with the new versions."""
    some = found(house, judges, also_less=also_less)
    (made,) = reseal_records(house.vault, some, IngestContext(CUSTODIAN, judges=judges), WHO, also_less=also_less)
    async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
        await keep_and_commit(ledger, house.vault, made)
    return made.operation.batch_id


async def test_a_record_gets_the_labels_of_a_new_table(house: House) -> None:
    """Everything else that was said of it stays, and so do its bytes."""
    (first,) = batches(await house.take(weight("39.5", **FEVER), weight("70 kg", "weight-2")))
    table = judges(house.folder, "urn:house,fever,HIV\n")
    second = await renew(house, table)
    (before, _), (after,) = (house.vault.manifest(one).entries for one in (first, second))
    assert (before.labels, after.labels) == (("N",), ("HIV", "r"))
    assert (after.authors, after.month, after.resource_id) == (before.authors, before.month, before.resource_id)
    old, new = RecordRef(first, 0), RecordRef(second, 0)
    assert house.vault.open_record(new, house.vault.manifest(second).root()) == house.vault.open_record(old)
    version = house.versions(second)[0]
    assert version is not None and version.earlier == old
    assert (found(house, table), house.chain.log()[-1].labels) == ([], ())


async def test_a_record_loses_a_label_only_where_somebody_says_so(house: House) -> None:
    """The new table calls it SDV and no more HIV: it has both, until its custodian takes one away, which is logged."""
    (first,) = batches(await house.take(weight("39.5", **FEVER), judges=judges(house.folder, "urn:house,fever,HIV\n")))
    table = judges(house.folder, "urn:house,fever,SDV\n")
    second = await renew(house, table)
    assert house.vault.manifest(second).entries[0].labels == ("HIV", "SDV", "r")
    assert house.chain.log()[-1].labels == ()
    third = await renew(house, table, also_less=True)
    assert house.vault.manifest(third).entries[0].labels == ("SDV", "r")
    (gone,) = house.chain.log()[-1].labels
    assert {name.handle: name.name for name in house.vault.manifest(first).handles}[gone] == "HIV"


async def test_a_record_of_rules_1_learns_whether_it_has_other_reasons(house: House) -> None:
    """On the word of its custodian: a mark of the Bundle that it came in cannot be seen any more."""
    house.rules = 1  # as it was when the record came
    (first,) = batches(await house.take(weight("70 kg", meta={"security": [RESTRICTED, HIV]})))
    assert house.vault.manifest(first).entries[0].labels == ("HIV", "R")
    assert found(house, LabellingPolicy()) == []
    second = await renew(house, LabellingPolicy(), also_less=True)
    assert house.vault.manifest(second).entries[0].labels == ("HIV", "r")
    restricted = CUSTODIAN.handle(PID, "label", "R")
    assert house.chain.log()[-1].labels == (restricted,)
    assert explained(restricted) in house.vault.manifest(second).leaves()[0].labels


async def test_after_a_lost_quorum_all_that_opened_by_shares_is_sealed_anew(house: House) -> None:
    """Whatever it was sealed to; what only its custodian and the patient can open stays as it is."""
    await house.take(weight("70 kg"))
    house.capsules = Capsules.one_time(announce(house.chain, keepers_of(house.chain)), house.chain.chain)
    (second,) = batches(await house.take(weight("71 kg", "weight-2")))
    assert [one.ref for one in with_shares(house.vault, PID)] == [RecordRef(second, 0)]


async def test_records_are_sealed_to_those_who_will_have_seats(house: House) -> None:
    """G5: before holders of their one-time secrets leave; what is sealed to the newest table is left alone."""
    keepers = keepers_of(house.chain)
    old = announce(house.chain, keepers)
    house.capsules = Capsules.one_time(old, house.chain.chain)
    (first,) = batches(await house.take(weight("70 kg")))
    assert list(with_one_time_secrets(house.vault, PID, old.number)) == []
    some = list(with_one_time_secrets(house.vault, PID, None))
    assert [one.ref for one in some] == [RecordRef(first, 0)]
    assert house.chain.submit(keepers[0].node, DepositKey(secret_of(keepers[0], "later").public)) == Code.OK
    new = newest_table(house.chain.state)
    assert new is not None
    origin = IngestContext(CUSTODIAN, capsules=Capsules.one_time(new, house.chain.chain))
    (made,) = reseal_records(house.vault, some, origin, WHO, also_less=True)
    house.chain.tick()
    async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
        await keep_and_commit(ledger, house.vault, made)
    assert list(with_one_time_secrets(house.vault, PID, new.number)) == []
    assert house.vault.manifest(made.operation.batch_id).entries[0].labels == ("N",)


async def test_earlier_versions_that_said_something_else_are_named(house: House) -> None:
    """They stay sealed to those who may leave; of what is sealed anew the bytes are there once more."""
    house.capsules = Capsules.one_time(announce(house.chain, keepers_of(house.chain)), house.chain.chain)
    (first,) = batches(await house.take(weight("70 kg"), weight("180 cm", "height")))
    await house.take(weight("71 kg"), weight("180 cm", "height"))
    for made in reseal_records(
        house.vault, list(with_one_time_secrets(house.vault, PID, None)), IngestContext(CUSTODIAN), WHO
    ):
        async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
            await keep_and_commit(ledger, house.vault, made)
    assert list(with_one_time_secrets(house.vault, PID, None)) == []
    assert earlier_with_one_time_secrets(house.vault, PID, None) == [RecordRef(first, 0)]


async def test_only_batches_with_one_time_secrets_are_deposited(house: House) -> None:
    """A chart that is taken in again may rely on batches that were sealed in another way."""
    (first,) = batches(await house.take(weight("70 kg")))
    house.capsules = Capsules.one_time(announce(house.chain, keepers_of(house.chain)), house.chain.chain)
    taking = await house.take(weight("71 kg"))
    (second,) = batches(taking)
    assert taking.known == [first]
    async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
        with pytest.raises(InvalidInput, match="nothing to deposit"):
            await deposit(ledger, house.vault, first)
    assert deposits.with_one_time_secrets(house.vault, [second, *taking.known]) == [second]


async def test_an_interrupted_deposit_is_found(house: House) -> None:
    """So the command that has sealed the records finishes it when it is typed again."""
    keepers = keepers_of(house.chain)
    table = announce(house.chain, keepers)
    house.capsules = Capsules.one_time(table, house.chain.chain)
    (batch_id,) = batches(await house.take(weight("70 kg")))

    async def waiting() -> list[bytes]:
        house.chain.tick()
        async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
            return await deposits.undeposited(ledger, house.vault, [batch_id])

    for keeper in keepers[: table.threshold]:
        assert await waiting() == [batch_id]
        assert house.chain.submit(keeper.node, DepositAck(batch_id, table.number, bits_of([0]))) == Code.OK
    assert await waiting() == []


async def test_a_time_can_be_prepared_for_its_exclusion(house: House) -> None:
    """F-05: then a consent excludes it exactly, without naming a record, however many lasted into it."""
    house.capsules = Capsules.one_time(announce(house.chain, keepers_of(house.chain)), house.chain.chain)
    stay = {"effectivePeriod": {"start": "2026-01-10", "end": "2026-06-20"}}
    await house.take(weight("70 kg", **stay), weight("180 cm", "height", effectiveDateTime="2026-01-10"))

    async def prepare(first: int) -> int:
        some = list(lasting_into(house.vault, PID, first))
        origin = prepared_for(IngestContext(CUSTODIAN, capsules=house.capsules), [PID], first)
        async with client_of(house.chain, [HonestNode(house.chain)], BERG) as ledger:
            for made in reseal_records(house.vault, some, origin, WHO):
                await keep_and_commit(ledger, house.vault, made)
        return len(some)

    assert [await prepare(first) for first in (202603, 202603, 202605, 202607)] == [1, 0, 1, 0]
    chart = list(house.vault.chart(PID))
    names = names_of(CUSTODIAN, PID, chart, lasting(house.vault, chart))
    assert [one.marked for one in names.lasting] == [(202603, 202605)]
    spring = {"dataPeriod": {"start": "2026-03", "end": "2026-04"}}
    subject = ConsentingPatient(ANN, PID, CUSTODIAN.organisation)
    terms = grant_of_document(json.dumps(consent(permit(deny(**spring)))).encode(), subject, names, "deny").operation
    assert [one.records for one in terms.exceptions] == [(), ()]
    leaves = [leaf for manifest in chart for leaf in manifest.leaves()]
    marks = set(terms.exceptions[1].compartments or ())
    assert [len(marks & set(leaf.compartments)) for leaf in leaves if leaf.month == 202601].count(1) == 2
