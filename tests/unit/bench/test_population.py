"""The transactions of a benchmark: really signed, in the mix that is claimed, with nonces that the chain accepts."""

from collections import Counter
from pathlib import Path

import pytest

from bench.baselines.transactions import SignedTransactions
from bench.load_plan import ClientPlan, SessionPlan, read_plan, write_plan
from bench.population import HEALTH_MIX, KINDS, PlannedTransaction, Population
from bench.scenario import Point, Stage
from p2pledger.chain.transaction import check_signatures, parse
from p2pledger.demo.cluster import Cluster
from p2pledger.health.consent.contracts import AccessRequest, ConsentGrant
from p2pledger.health.records.batches import RecordBatch
from p2pledger.health.registry import decode_operations
from p2pledger.primitives.errors import InvalidInput

NOW_MS = 1_800_000_000_000


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    return Cluster.create(tmp_path_factory.mktemp("population") / "consortium", 2)


def population_of(cluster: Cluster, patients: int = 12, seed: int = 7) -> Population:
    wallets = [cluster.wallet(name) for name in cluster.names]
    return Population(cluster.founding, wallets, 3, patients, seed, NOW_MS)


def test_minimal_transactions_carry_as_many_records_as_asked(cluster: Cluster) -> None:
    """Each is a well-formed transaction of this chain whose signature holds."""
    for planned in population_of(cluster).plan("minimal", 5, 0.0, operations=10, payload_bytes=190):
        transaction = parse(planned.data)
        check_signatures(transaction)
        operations = decode_operations(transaction.envelope.operations)
        assert len(operations) == planned.operations == 10
        assert all(isinstance(one, RecordBatch) and len(one.compartments) == 11 for one in operations)


def test_the_health_mix_has_its_shares(cluster: Cluster) -> None:
    """60 access requests, 20 record batches, 10 consents, 10 directory and revocations, as drawn."""
    population = population_of(cluster)
    stock = population.stock("health", 1_000, 1.0)
    planned = list(population.plan("health", 1_000, 1.0, operations=10))
    counts = Counter(one.kind for one in planned)
    assert {one.kind for one in stock} == {"consent"}
    for kind, share in HEALTH_MIX:
        assert abs(counts[kind] - 10 * share) < 5 * (10 * share) ** 0.5
    for one in planned[:50]:
        check_signatures(parse(one.data))
        assert one.signatures == (2 if one.kind == "identity" else 1)
    access = next(one for one in planned if one.kind == "access")
    assert isinstance(decode_operations(parse(access.data).envelope.operations)[0], AccessRequest)


def test_every_patient_signs_consents_with_a_key_of_her_own(cluster: Cluster) -> None:
    population = population_of(cluster, patients=5)
    planned = [parse(one.data) for one in population.plan("consents", 40, 0.0)]
    assert {one.body.sender for one in planned} == {patient.sender.key.public for patient in population.patients}
    assert not any(one.body.cosigners for one in planned)
    assert all(isinstance(decode_operations(one.envelope.operations)[0], ConsentGrant) for one in planned)


def test_other_systems_share_transactions_but_none_gets_one_twice(tmp_path: Path) -> None:
    point = Point(name="peak")
    signed = SignedTransactions(Stage(name="s", patients=4, senders=4, points=(point,)), 1, tmp_path)
    first = signed.first(point, 6, set())
    later = signed.first(point, 6, {one.data for one in first[:4]})
    assert later[:2] == first[4:] and len({*first, *later}) == 10
    assert signed.first(point, 6, set()) == first


def test_each_sender_counts_without_gaps_and_stays_in_its_session(cluster: Cluster) -> None:
    """Otherwise nonces would leave the window, or two processes would use the same ones."""
    used: dict[bytes, list[PlannedTransaction]] = {}
    for one in population_of(cluster).plan("health", 300, 1.0):
        used.setdefault(one.account, []).append(one)
    for mine in used.values():
        assert [one.nonce for one in mine] == list(range(1, len(mine) + 1))
        assert len({one.session for one in mine}) == 1


def test_nonces_of_what_was_never_sent_are_used_again(cluster: Cluster) -> None:
    """After a closed loop most of the pool may be left over."""
    population = population_of(cluster)
    planned = list(population.plan("minimal", 30, 0.0))
    population.release_nonces(planned[10:])
    sent = {
        one.session: max(other.nonce for other in planned[:10] if other.session == one.session) for one in planned[:10]
    }
    first: dict[int, int] = {}
    for one in population.plan("minimal", 30, 0.0):
        first.setdefault(one.session, one.nonce)
    assert first == {session: nonce + 1 for session, nonce in sent.items()}


def test_one_seed_draws_the_same(cluster: Cluster) -> None:
    """The founders' keys are their homes' own; everything else follows from the seed."""
    first, again = (list(population_of(cluster).plan("health", 50, 1.0)) for _ in range(2))
    assert first == again


def test_a_town_too_small_for_its_consents_says_so(cluster: Cluster) -> None:
    """256 is the most that one patient may have."""
    population = population_of(cluster, patients=1)
    with pytest.raises(InvalidInput, match="more patients"):
        population.stock("health", 10_000, 0.0)


def test_a_plan_comes_back_as_it_was_written(cluster: Cluster, tmp_path: Path) -> None:
    """What a load process reads is what was planned for it."""
    planned = list(population_of(cluster).plan("minimal", 3, 0.0))
    plan = ClientPlan(1, True, 5, 2.0, 1.0, 0.5, "out", 9, "home", (SessionPlan(0, bytes(32), (("h", 1, bytes(32)),)),))
    write_plan(tmp_path / "plan", plan, [(7 + i, one, i / 4) for i, one in enumerate(planned)])
    read, items = read_plan(tmp_path / "plan")
    assert read == plan
    assert [(item.number, item.due_s) for item in items] == [(7, 0), (8, 0.25), (9, 0.5)]
    assert [(KINDS[item.kind], item.account, item.nonce, item.data) for item in items] == [
        (one.kind, one.account, one.nonce, one.data) for one in planned
    ]
