"""One backup restores a whole member, a drill proves it, and an erasure still reaches it."""

import json
import shutil
import sqlite3
from contextlib import closing
from itertools import count

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.custodian.backup import Backups
from p2pledger.custodian.daemon import own_store
from p2pledger.custodian.ingest.seal import prepare_bundle
from p2pledger.node.home.home import Home
from p2pledger.node.home.stores import check_stores
from p2pledger.primitives.errors import Code, ConfigError, StoreError
from p2pledger.records.vault import Vault
from p2pledger.storage.sign_floor import SignFloor
from p2pledger.wallet.keyring import OrganisationWallet, Wallet
from tests.unit.cli.town import run, said
from tests.unit.custodian.test_ingest import PATIENT_BOX, IngestContext, Patient
from tests.unit.fhir.samples import bundle
from tests.unit.node.lone import home_of_one, lone_node

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return member_with_chart(tmp_path_factory.mktemp("member") / "homes")


def member_with_chart(folder):
    """Return the home of a stopped member with one chart in its vault and on its chain."""
    home = home_of_one(folder)
    keys, organisation = home.office(), home.card.organisation
    wallet = OrganisationWallet.of_seeds(organisation, keys.account.seed, keys.box.seed)
    patient = Wallet(bytes(32)).at(organisation)
    made = prepare_bundle(
        bundle("Luigi_Wiegand"), IngestContext(wallet.custodian), Patient(patient.did, PATIENT_BOX.public)
    )
    for name, data in {**made.objects, made.operation.batch_id: made.sealed_manifest}.items():
        own_store(home).put(name, data)
    with lone_node(home) as node:
        SignFloor(home.layout.sign_floor).adopt(node.ledger.identity, node.ledger.tip())
        node.perform(node.engine.start())
        for signers, operation in [
            ([patient.signing, keys.account], patient.registration("patient", bytes(32))),
            ([keys.account], made.operation),
        ]:
            cosigners = [key.public for key in signers[1:]]
            draft = Draft.new(
                home.founding.chain, signers[0].public, 1, node.now.wall_ms + 60_000, [operation], cosigners
            )
            for key in signers:
                draft = draft.signed(key)
            (executed,) = node.engine.executor.receipts_at(node.submit(draft.transaction()))
            assert executed.receipt.code == Code.OK
        for number in range(1, 5):  # up to a checkpoint
            node.register(number)
    return home


@pytest.fixture
def home(original, tmp_path, monkeypatch):
    seconds = count(1_800_000_000)
    monkeypatch.setattr("p2pledger.cli.common.clock.now_ms", lambda: next(seconds) * 1000)
    monkeypatch.setattr("os.nice", lambda by: 0)
    return Home.load(shutil.copytree(original.layout.root, tmp_path / "home"), {})


def member(*arguments, expect=0):
    done = run("member", *arguments, "--output", "json", expect=expect)
    return said(done) if expect else json.loads(done.stdout)


def back_up(home, folder, *options, expect=0):
    return member("backup", "--to", folder, "--home", home.layout.root, *options, expect=expect)


def test_a_lost_machine_is_restored_from_the_backup_alone(home, tmp_path):
    gateway, backups, new = tmp_path / "fhir", tmp_path / "backups", tmp_path / "new"
    (gateway / "exports").mkdir(parents=True)
    (gateway / "gateway.toml").write_text("settings")
    home.archives.mkdir()
    (home.archives / "blocks-0000000001-0000000002.archive").write_text("blocks")
    with closing(sqlite3.connect(gateway / "live.db")) as live:
        live.executescript("PRAGMA journal_mode=WAL; CREATE TABLE rows AS SELECT 7")
        back_up(home, backups, "--gateway", gateway)
    shutil.rmtree(home.layout.root)
    assert member("drill", backups, "--scratch", tmp_path / "scratch")["records opened"] == 1
    assert not list((tmp_path / "scratch").iterdir())

    member("restore", backups, "--home", new)
    restored = Home.load(new, {})
    vault = Vault(own_store(restored), restored.office().box)
    (manifest,) = map(vault.manifest, vault.batches())
    assert len([vault.open_entry(manifest, entry) for entry in manifest.entries]) == 61
    assert [path.read_text() for path in restored.archives.iterdir()] == ["blocks"]
    assert sorted(path.name for path in (new / "gateways" / "fhir").iterdir()) == ["gateway.toml", "live.db"]
    with closing(sqlite3.connect(new / "gateways" / "fhir" / "live.db")) as copy:
        assert copy.execute("SELECT * FROM rows").fetchall() == [(7,)]
    with pytest.raises(ConfigError, match="not the one that this key signs with"):
        check_stores(restored)
    assert "is not empty" in member("restore", backups, "--home", new, expect=2)
    assert (new / "keys" / "box.key").exists()


def test_the_drill_fails_for_a_backup_that_would_not_help(home, tmp_path):
    backups, keys = tmp_path / "backups", tmp_path / "keys"
    assert "has no backup" in member("drill", backups, expect=2)
    back_up(home, backups, "--keys", keys)
    assert "--keys" in member("drill", backups, expect=2)
    (vault_set,) = (backups / "vault").iterdir()
    vault_set.write_bytes(vault_set.read_bytes()[:-1])
    assert "changed or truncated" in member("restore", backups, "--keys", keys, "--home", tmp_path / "new", expect=5)
    assert not list((tmp_path / "new").iterdir())
    shutil.rmtree(home.layout.vault)
    back_up(home, backups, "--keys", keys)
    assert "lacks 1 of the 1 record batches" in member("drill", backups, "--keys", keys, expect=5)


def test_old_backups_go_with_their_keys(home, tmp_path):
    backups = tmp_path / "backups"
    names = [back_up(home, backups, "--keep", 2)["backup"] for _ in range(3)]
    assert sorted(path.name for path in backups.iterdir()) == [*names[1:], "keys", "lock", "vault"]
    assert len(list((backups / "keys").iterdir())) == len(list((backups / "vault").iterdir())) == 2
    assert member("drill", backups, "--backup", names[1])["backup"] == names[1]
    assert "lost with it" in back_up(home, home.layout.root / "backups", expect=2)
    other = home_of_one(tmp_path / "others")
    assert "another node" in back_up(other, backups, expect=2)


def test_a_restored_home_cannot_destroy_a_key_while_its_copy_is_out_of_reach(home, tmp_path):
    back_up(home, tmp_path / "backups")
    member("restore", tmp_path / "backups", "--home", tmp_path / "new")
    backups = Backups(tmp_path / "new" / "vault-backups")
    (one,) = backups.sets()
    (tmp_path / "backups").rename(tmp_path / "unmounted")
    with pytest.raises(StoreError, match="out of reach"):
        backups.drop(one)
    assert backups.sets() == [one]
