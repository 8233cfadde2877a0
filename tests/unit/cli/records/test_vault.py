"""`p2pledger vault`: sealed objects in and out by their hash, and what lies there; audits end with a status."""

import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from p2pledger.cli.main import exit_status, root
from p2pledger.custodian.audit_result import last_audit
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.daemon import VaultMetrics, own_store
from p2pledger.custodian.ingest.seal import PreparedBatch, prepare_bundle
from p2pledger.custodian.two_machines.upkeep import StoreFacts
from p2pledger.engine.ports import StateFlush
from p2pledger.health import state_keys
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.home.home import Home
from p2pledger.network.port import ClientCounters
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.ids import Height
from p2pledger.records.vault import names_of
from p2pledger.wallet.keyring import OrganisationWallet
from tests.support.alerts import shows
from tests.support.health.samples import bundle
from tests.unit.custodian.ingest.test_ingest import PATIENT, IngestContext
from tests.unit.home.test_home import consortium

pytestmark = pytest.mark.slow


@pytest.fixture
def home(tmp_path: Path) -> Path:
    return consortium(tmp_path / "net")[0]


@pytest.fixture
def prepared(home: Path) -> PreparedBatch:
    """A chart of 61 records in the home's vault."""
    loaded = Home.load(home, {})
    own = loaded.office()
    wallet = OrganisationWallet.of_seeds(loaded.card.organisation, own.account.seed, own.box.seed)
    made = prepare_bundle(bundle("Luigi_Wiegand"), IngestContext(wallet.custodian), PATIENT)
    store = own_store(loaded)
    for name, data in made.objects.items():
        store.put(name, data)
    store.put(made.operation.batch_id, made.sealed_manifest)
    return made


def types(home: Path, *arguments: object, status: int = 0) -> Any:
    words = ["--home", str(home), "--output", "json", "vault", *map(str, arguments)]
    done = CliRunner().invoke(root, words, prog_name="p2pledger", standalone_mode=False)
    ended = done.return_value if done.exception is None else exit_status(done.exception)
    assert (ended or 0) == status, done.output
    return json.loads(done.stdout) if done.stdout.startswith(("[", "{")) else done.output


def test_sealed_objects_go_in_and_out_by_their_hash(home: Path, tmp_path: Path) -> None:
    """F-09: as out of a backup; what is nowhere is unavailable."""
    (tmp_path / "object").write_bytes(b"a sealed record")
    (row,) = types(home, "put", tmp_path / "object")
    assert row["name"] == sha256(b"a sealed record").hex()
    types(home, "get", row["name"], "--to", tmp_path / "again")
    assert (tmp_path / "again").read_bytes() == b"a sealed record"
    types(home, "get", "ab" * 32, "--to", tmp_path / "nothing", status=75)
    types(home, "get", "ab" * 5, "--to", tmp_path / "nothing", status=2)
    types(home, "put", tmp_path / "nothing", status=2)


def test_a_list_says_what_is_named_and_what_is_missing(home: Path, prepared: PreparedBatch) -> None:
    store = own_store(Home.load(home, {}))
    store.put(sha256(b"left over"), b"left over")
    lost = names_of(prepared.manifest.entries[3])[0]
    store.delete(lost)
    rows = types(home, "list")
    kinds = {row["name"]: row["kind"] for row in rows}
    assert len(rows) == 63
    assert kinds[prepared.operation.batch_id.hex()] == "manifest"
    assert kinds[lost.hex()] == "object, missing"
    assert kinds[sha256(b"left over").hex()] == "named by no manifest"


def test_an_audit_without_replicas_looks_at_our_own_store(home: Path, prepared: PreparedBatch) -> None:
    """F-09, F-36: a changed byte ends it with status 1 and names the object; without a copy nothing mends it."""
    metrics = CollectorRegistry()
    tables = tables_of(Home.load(home, {}))
    metrics.register(VaultMetrics(ClientCounters(), lambda: 0, lambda: StoreFacts(audit=last_audit(tables))))
    assert shows(metrics, "VaultNotAudited")
    (finding,) = types(home, "audit", "--sample", 100)
    assert (finding["asked"], finding["held"], finding["says"]) == (62, 62, "all held")
    assert not shows(metrics, "VaultNotAudited") and not shows(metrics, "VaultAuditFailed")
    spoiled = names_of(prepared.manifest.entries[3])[0].hex()
    path = home / "vault" / "objects" / spoiled[:2] / spoiled
    intact = path.read_bytes()
    path.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))
    said = types(home, "audit", "--sample", 100, status=1)
    assert spoiled in str(said)
    assert shows(metrics, "VaultAuditFailed")
    types(home, "repair", status=75)


def test_an_audit_misses_the_batches_that_the_chain_has(home: Path, prepared: PreparedBatch) -> None:
    """A vault that was lost as a whole lists nothing; what the house has committed to says what should be there."""
    loaded = Home.load(home, {})
    other = replace(prepared.operation, batch_id=bytes(16), custodian=bytes(16))
    batches = {state_keys.batch(one.batch_id): encode(RecordedBatch(one, 1, 1)) for one in (prepared.operation, other)}
    loaded.data.mkdir()
    state = LmdbStateStore(loaded.state, loaded.founding.chain, 1 << 24)
    state.flush(StateFlush(Height(0), batches, (), (), {}, ()))
    state.close()
    assert types(home, "audit", "--sample", 1)[0]["says"] == "all held"
    loaded.layout.vault.rename(home / "moved away")
    (finding,) = types(home, "audit", "--sample", 1, status=1)
    assert finding["missing"] == [prepared.operation.batch_id.hex()]
