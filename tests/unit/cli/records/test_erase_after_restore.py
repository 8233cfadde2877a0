"""Erased records that a restore brings back are deleted again, and never reported as gone while they are there."""

import json
import shutil
from dataclasses import dataclass
from typing import get_args

import pytest
import trio
from msgspec.structs import replace

from p2pledger.client import fresh
from p2pledger.client.links import Node
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.daemon import VaultProcess, own_store
from p2pledger.custodian.erasure.rows import Kind, table_of
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.service.database import tables_beside
from p2pledger.health import state_keys
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.health.wire.api import GetState
from p2pledger.home.home import Home
from p2pledger.records.batch_rows import BY_OWNER, CHECKPOINT, owner_of
from p2pledger.records.vault import Vault
from tests.support.client.town import Town, TownNode, run, said, town_in

pytestmark = pytest.mark.slow

ANY_PORT = {"P2PLEDGER_VAULT__LISTEN": "127.0.0.1:0", "P2PLEDGER_VAULT__OPS_LISTEN": "127.0.0.1:0"}


def shown(*arguments):
    return json.loads(run(*arguments, "--output", "json").stdout)


@dataclass
class Hospital:
    """A custodian with one batch of two records, and a copy of its vault and backups from before any erasure."""

    town: Town
    batch: str
    backup: str

    @property
    def vault(self):
        home = self.town.homes[0]
        return Vault(own_store(home), home.office().box)

    @property
    def folders(self):
        layout = self.town.homes[0].layout
        return [layout.root / "vault", layout.vault_backups, self.town.file("tapes")]

    def indices(self):
        return [entry.index for entry in self.vault.manifest(bytes.fromhex(self.batch)).entries]

    def run(self, *words, expect=0):
        return run(*words, *self.town.as_organisation(), "--output", "json", expect=expect)

    def decide(self):
        letter, patient = self.town.file("letter"), self.town.as_person("patient.wallet")
        receipt = shown("erase", "request", "--record", f"{self.batch}/0", "--letter", letter, *patient)
        erasure = receipt["events"][0]["erase_id"]
        self.run("erase", "decide", erasure, "--letter", letter)
        return erasure

    def erase(self):
        erasure = self.decide()
        self.run("erase", "run", erasure)
        self.run("erase", "certify", erasure)

    def restore(self):
        for number, folder in enumerate(self.folders):
            shutil.rmtree(folder)
            shutil.copytree(self.town.file(f"copy-{number}"), folder)
        tables = tables_beside(self.town.home() / "erasures")
        for table in map(table_of, get_args(Kind)):
            tables.delete(table, [name for name, _ in tables.all(table)])
        assert self.indices() == [0, 1]

    async def serve_until_rechecked(self):
        home = Home.load(self.town.home(), ANY_PORT)
        node = OwnNode(home, lambda: Node("127.0.0.1", self.town.port, home.node), home.office().account)
        process = VaultProcess(home, self.vault, node)
        async with node.reached(), trio.open_nursery() as nursery:
            await nursery.start(process.run)
            while not process._erasures.has_tried:
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()


@pytest.fixture
def hospital(tmp_path, monkeypatch, request):
    with town_in(tmp_path, monkeypatch, KNOWN[getattr(request, "param", 1)]) as town:
        patient, house = town.enrol("patient.wallet", "patient"), town.as_organisation()
        weights = [{"resourceType": "Observation", "id": one, "subject": {"reference": "Patient/p"}} for one in "ab"]
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in weights]}
        file = town.file("weights.json", json.dumps(bundle))
        (row,) = shown("record", "ingest", file, "--patient", patient, "--without-release", *house)
        made = Hospital(
            town, row["batch"], shown("vault", "backup", "create", "--to", town.file("tapes"), *house)["set"]
        )
        for number, folder in enumerate(made.folders):
            shutil.copytree(folder, town.file(f"copy-{number}"))
        yield made


def test_the_vault_service_repeats_an_erasure_in_the_vault_and_its_backups(hospital):
    gone = hospital.vault.manifest(bytes.fromhex(hospital.batch)).entries[0].object
    hospital.erase()
    hospital.restore()
    assert "E_ERASED" in said(hospital.run("record", "open", f"{hospital.batch}/0", expect=4))
    trio.run(hospital.serve_until_rechecked)
    assert hospital.indices() == [1] and gone not in set(hospital.vault.store.names())
    (backup,) = json.loads(hospital.run("vault", "backup", "list").stdout)
    assert backup["set"] != hospital.backup
    hospital.run("record", "open", f"{hospital.batch}/1")


def test_an_erasure_that_the_service_has_anticipated_can_still_be_certified(hospital):
    erasure = hospital.decide()
    trio.run(hospital.serve_until_rechecked)
    assert hospital.indices() == [1]
    hospital.run("erase", "run", erasure)
    hospital.run("erase", "certify", erasure)


def test_restoring_a_vault_backup_does_not_bring_erased_records_back(hospital):
    hospital.erase()
    hospital.restore()
    shutil.rmtree(hospital.folders[0])
    assert "1 object deleted again" in hospital.run("vault", "backup", "restore", hospital.backup).stderr
    assert hospital.indices() == [1]


def test_a_recheck_with_only_old_proofs_says_to_try_again(hospital, monkeypatch):
    chain, honest = hospital.town.chain, TownNode._answer
    keys = [state_keys.organisation(card.organisation) for card in chain.founding.genesis.cards]
    batch = bytes.fromhex(hospital.batch)
    old = {key: chain.state_reply(key) for key in (*keys, state_keys.erased(batch), state_keys.batch(batch))}
    hospital.erase()
    hospital.restore()

    async def with_old_proofs(node, session, request):
        if isinstance(request, GetState):
            return replace(old[request.key], id=request.id)
        return await honest(node, session, request)

    with monkeypatch.context() as patch:
        patch.setattr(TownNode, "_answer", with_old_proofs)
        patch.setattr(fresh, "WAIT_S", 0.0)
        assert "try again" in said(hospital.run("erase", "recheck", expect=75))
        hospital.run("record", "open", f"{hospital.batch}/0", expect=75)
    assert json.loads(hospital.run("erase", "recheck").stdout)["deleted again"] == 1


def test_the_index_is_rebuilt_from_a_vault_with_erased_records(hospital):
    """As after an upgrade. A second run has nothing to do."""
    layout = hospital.town.homes[0].layout
    hospital.erase()
    tables, pid = tables_of(hospital.town.homes[0]), hospital.vault.manifest(bytes.fromhex(hospital.batch)).pid
    with tables.transaction() as rows:
        for table, name in ((BY_OWNER, owner_of(pid)), (CHECKPOINT, b"")):
            rows.delete(table, [name])
    layout.charts.write_text(f"{hospital.batch}:{'0' * 32}\n")
    for options in (["--reread"], []):
        assert "1 batch is indexed" in hospital.run("vault", "index", *options).stderr
        assert (tables.get(BY_OWNER, owner_of(pid)).hex(), layout.charts.exists()) == (hospital.batch, False)
