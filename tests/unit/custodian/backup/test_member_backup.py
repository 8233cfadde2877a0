"""One backup restores a whole member, a drill proves it, and an erasure still reaches it."""

import json
import os
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import count
from unittest.mock import Mock, patch

import pytest
import trio

from p2pledger.cli.common.connection import Connection
from p2pledger.client.drafts import Draft
from p2pledger.custodian.backup.restore_comparison import Comparison, is_uncompared
from p2pledger.custodian.backup.restore_losses import check_restore, tables_of
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks.copies import check_backup_keys, check_last_backup
from p2pledger.custodian.daemon import committed_batches, own_store
from p2pledger.custodian.emergency.old_folder import CAPSULES
from p2pledger.custodian.home_state import home_state, stored_height
from p2pledger.custodian.ingest.seal import prepare_bundle
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.staff.identity_rows import DEVICES
from p2pledger.health.identity.membership import OrganisationKeyRotate
from p2pledger.home.home import Home
from p2pledger.node.home.backup_mark import BackupMark
from p2pledger.node.home.stores import check_stores
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, ConfigError, StoreError
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import OrganisationWallet, Wallet
from tests.support.client.town import run, said
from tests.support.health.samples import bundle
from tests.support.node.lone import home_of_one, lone_node
from tests.unit.custodian.ingest.test_ingest import PATIENT_BOX, IngestContext, Patient
from tests.unit.node.test_line_store import damage, lived

pytestmark = pytest.mark.slow
__all__ = ["lived"]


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
    refusal = member("restore", backups, "--keys", keys, "--home", tmp_path / "new", expect=5)
    assert "changed or truncated" in refusal and "move that file" in refusal
    assert not list((tmp_path / "new").iterdir())
    shutil.rmtree(home.layout.vault)
    assert "lacks 1 of the 1 record batches" in back_up(home, backups, "--keys", keys, expect=1)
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


def names_in(backups):
    return sorted(path.name for path in backups.glob("*Z"))


def doctor_says(home):
    return " ".join(one.reason for one in trio.run(check_last_backup, home, None, 0).findings)


def test_a_backup_without_all_lines_fails_and_spares_the_last_complete_one(lived, home, tmp_path):
    home, backups = Home.load(shutil.copytree(lived.layout.root, tmp_path / "lived"), {}), tmp_path / "backups"
    complete = back_up(home, backups, "--keep", 1)["backup"]
    damage(home)
    for _ in range(2):
        assert f"The older backup {complete} is kept" in back_up(home, backups, "--keep", 1, expect=1)
        (backups / complete / "verdict.json").unlink(missing_ok=True)  # as release 0.3.0 has left it
    assert names_in(backups)[0] == complete and len(names_in(backups)) == 2
    assert "lacks 3 lines" in member("drill", backups, expect=5) and "lacks 3 lines" in doctor_says(home)
    assert "lacks 3 lines" in said(
        run("node", "backup", "--to", tmp_path / "node", "--home", home.layout.root, expect=1)
    )
    assert "is incomplete" in run("member", "restore", backups, "--home", tmp_path / "new").stderr

    run("node", "resync", "--yes", "--home", home.layout.root)
    assert [back_up(home, backups, "--keep", 1)["backup"]] == names_in(backups) and not doctor_says(home)


def test_a_record_that_the_vault_has_lost_stays_in_the_backups_and_is_restored(home, tmp_path):
    backups = tmp_path / "backups"
    back_up(home, backups, "--keep", 1)
    next(home.layout.vault.glob("objects/*/*")).unlink()
    for _ in range(2):
        assert "or parts of them" in back_up(home, backups, "--keep", 1, expect=1)
    assert len(list((backups / "vault").iterdir())) == 2 and member("drill", backups)["records opened"] == 1


def test_backups_go_on_after_a_new_consensus_key_and_the_old_one_is_not_called_good(home, tmp_path):
    backups, root = tmp_path / "backups", home.layout.root
    back_up(home, backups)
    run("node", "new-consensus-key", "--yes", "--anyway", "--card", root / "card.json", "--home", root, expect=2)
    assert not doctor_says(home)  # A card that cannot be written does not cost the key.
    run("node", "new-consensus-key", "--yes", "--anyway", "--home", root)
    assert "lacks the current keys/consensus.key" in doctor_says(home)
    home.layout.last_backup.unlink()  # Release 0.3.0 kept no record.
    assert "lacks the current keys/consensus.key" in doctor_says(home)
    assert "lacks the current keys/consensus.key" in member("drill", backups, "--home", root, expect=5)
    assert "were not compared" in run("member", "drill", backups, "--home", tmp_path / "nowhere").stderr
    back_up(home, backups)
    assert not doctor_says(home) and member("drill", backups, "--home", root)
    older = run("member", "restore", backups, "--backup", names_in(backups)[0], "--home", tmp_path / "new")
    assert "A newer backup has other keys" in older.stderr


def test_a_backup_needs_the_rotated_account_key(home, tmp_path):
    backups, old, new = tmp_path / "backups", home.office().account, SigningKey(bytes(range(32)))
    back_up(home, backups)
    with lone_node(home, 1_000_000) as node:
        node.perform(node.engine.start())
        operation = OrganisationKeyRotate(new.public, home.office().box.public)
        draft = Draft.new(home.founding.chain, old.public, 2, node.now.wall_ms + 60_000, [operation], [new.public])
        node.submit(draft.signed(old).signed(new).transaction())
    assert "account key has been replaced" in back_up(home, backups, expect=1)
    home.layout.account_now.write_text(new.seed.hex())
    home.layout.account_now.chmod(0o600)
    reason = doctor_says(home)
    assert "lacks the current keys/account.now" in reason and "keys restore" in reason and "member rekey" in reason
    back_up(home, backups)
    assert not doctor_says(home)


def test_an_off_site_copy_restores_after_the_site_is_lost(home, tmp_path):
    site, tape, keys = tmp_path / "site", tmp_path / "tape", tmp_path / "other site"
    back_up(home, site, "--keys", keys)
    shutil.copytree(site, tape)
    for lost in (site, home.layout.root):
        shutil.rmtree(lost)
    assert member("restore", tape, "--keys", keys, "--home", tmp_path / "whole")["vault restored"]
    assert len(list((tmp_path / "whole").glob("vault/manifests/*"))) == 1

    shutil.rmtree(keys)
    assert "leave out --keys" in member("restore", tape, "--keys", keys, "--home", tmp_path / "rest", expect=2)
    assert "the vault was NOT restored" in run("member", "restore", tape, "--home", tmp_path / "rest").stderr
    assert Home.load(tmp_path / "rest", {}).office().box.public == home.card.box and not (tape / "keys").exists()


def test_keys_that_have_moved_to_another_site_are_not_overlooked(home, tmp_path):
    """The first folder still opens the older vault backups, so a restore without --keys seems to work."""
    backups, keys = tmp_path / "backups", tmp_path / "other-site"
    back_up(home, backups)
    advice = run("member", "backup", "--to", backups, "--keys", keys, "--home", home.layout.root).stderr
    assert f"'p2pledger member drill {backups} --keys {keys}'" in advice
    assert f"earlier backups kept their keys in {backups / 'keys'}" in advice
    for command in ("drill", "restore"):
        without = run("member", command, backups, "--home", tmp_path / f"{command}-older").stderr
        assert "keys only for older backups" in without
    assert "warning" not in run("member", "restore", backups, "--keys", keys, "--home", tmp_path / "new").stderr


def test_a_backup_has_the_files_that_the_settings_name_and_distrusts_one_from_the_future(home, tmp_path):
    backups, root = tmp_path / "backups", home.layout.root
    (root / "lists").mkdir()
    (root / "lists/people.csv").write_text("staff")
    home.layout.config.write_text('[vault]\nstaff = "lists/people.csv"\n')
    made = backups / back_up(home, backups)["backup"]
    assert (made / "home/lists/people.csv").read_text() == "staff"
    made.rename(backups / "2099-01-01T000000Z")
    assert "dated in the future" in back_up(home, backups, "--keep", 1, expect=2)


def test_a_backup_deletes_nothing_of_others(home, tmp_path):
    (tmp_path / "node.partial").mkdir()
    for name in ("download.partial", "node.partial/notes"):
        (tmp_path / name).write_text("mine")
    Backups(home.layout.vault_backups).make(own_store(home), tmp_path, 0)
    run("node", "backup", "--to", tmp_path / "node", "--home", home.layout.root, expect=2)
    assert (tmp_path / "download.partial").exists() and (tmp_path / "node.partial/notes").exists()


def test_two_tasks_of_one_process_can_read_the_state(home):
    with ThreadPoolExecutor(1) as pool:
        with home_state(home) as state:
            height, other = state.height, pool.submit(stored_height, home)
            with pytest.raises(TimeoutError):
                other.result(0.05)
        assert other.result() == height


def test_a_damaged_state_store_does_not_stop_a_plain_repair(home):
    with patch("p2pledger.node.home.damage.page_damage", return_value={"tree": "page 7 is empty"}):
        assert "cannot detect missing batches" in run("vault", "repair", "--home", home.layout.root).stderr
        run("vault", "repair", "--restore", "--home", home.layout.root, expect=78)


def test_a_loss_that_only_the_repair_has_found_can_be_given_up(home):
    at = "--home", home.layout.root
    own_store(home).delete(*committed_batches(home))
    assert "member losses --accept" in said(run("vault", "repair", *at, expect=75))
    run("member", "losses", "--accept", *at)
    run("vault", "repair", *at)


def test_a_restored_member_says_what_it_has_lost(home, tmp_path):
    backups, new = tmp_path / "backups", tmp_path / "new"
    name = back_up(home, backups)["backup"]
    assert not trio.run(check_restore, home, None, 0).findings
    shutil.rmtree(backups / "keys")
    printed = run("member", "restore", backups, "--home", new).stderr
    assert "today's whole table. Only then start the gateways" in printed
    assert "Lost, if newer than" in printed and "staff list" in printed and "member losses" in printed
    restored = Home.load(new, {})
    (finding,) = trio.run(check_restore, restored, None, 0).findings
    assert "enrols nobody" in finding.reason

    with home_state(restored) as state:
        Comparison(tables_of(restored), home.card.organisation, home.founding.chain, state).run(BackupMark(99, 2**41))
    health = trio.run(check_restore, restored, None, 0)
    assert ["vault lacks 1 record batch" in one.reason for one in health.findings] == [True]
    assert "identifier table lacks" in health.remarks[0].reason  # It has no gateway, so this does no harm yet.
    assert "vault repair --restore" in run("member", "losses", "--home", new, expect=1).stdout
    for flags in ((), ("--restore",)):
        assert "1 object is lost everywhere" in said(run("vault", "repair", *flags, "--home", new, expect=75))
    assert "lacks 1 of the 1" in back_up(restored, tmp_path / "again", expect=1)
    run("member", "losses", "--accept", "--home", new)
    run("vault", "repair", "--home", new)
    assert back_up(restored, tmp_path / "again")["complete"]
    assert not trio.run(check_restore, restored, None, 0).findings

    PeopleTable(tables_of(restored)).enter({("urn:mrn", "1"): Person(home.card.organisation, bytes(16))})
    with pytest.MonkeyPatch.context() as patch:  # No node runs here.
        patch.setattr(Connection, "ask", lambda *_: None)
        run("member", "losses", "--rolled-back", "--home", new, expect=1)
    with home_state(restored) as state:
        Comparison(tables_of(restored), home.card.organisation, home.founding.chain, state).run(BackupMark(99, 2**42))
    health = trio.run(check_restore, restored, None, 0)
    assert "stays open under its old pid" in health.findings[0].reason
    assert "label tables" in health.findings[-1].reason and "emergency notes" not in health.findings[-1].reason
    for table, row in ((CAPSULES, bytes(16)), (DEVICES, b"dr-weber")):
        tables_of(restored).put(table, {row: encode(())})
    reason = trio.run(check_restore, restored, None, 0).findings[-1].reason
    assert "emergency notes, of which it has 1" in reason and "changed their role" in reason
    run("member", "losses", "--accept", "--home", new, expect=1)
    (finding,) = trio.run(check_restore, restored, None, 0).findings
    assert "identifier table lacks" in finding.reason

    for file in ("verdict.json", "home/office.db"):  # as release 0.3.0 has left it
        (backups / name / file).unlink()
    run("member", "restore", backups, "--home", tmp_path / "older")
    assert is_uncompared(tables_of(Home.load(tmp_path / "older", {})))


@pytest.mark.parametrize("first", ["doctor", "member losses"])
def test_writes_stop_waiting_after_a_restore_although_no_vault_service_has_the_nodes_state(home, tmp_path, first):
    back_up(home, tmp_path / "backups")
    shutil.rmtree(tmp_path / "backups" / "keys")
    run("member", "restore", tmp_path / "backups", "--home", tmp_path / "new")
    restored = Home.load(tmp_path / "new", {})
    lost, batches = LostRecords(tables_of(restored), None), committed_batches(restored)
    with home_state(restored) as state:
        Comparison(lost.tables, home.card.organisation, home.founding.chain, state).run(BackupMark(99, 2**41))
    assert lost.is_restore_uncompared()
    if first == "doctor":
        trio.run(check_restore, restored, None, 0)
        assert not lost.is_restore_uncompared() and lost.awaited(batches) == batches != []
    run("member", "losses", "--accept", "--home", restored.layout.root)
    assert not lost.is_restore_uncompared() and lost.awaited(batches) == []
    lost.note_accepted(set())  # So does the vault service beside a standby node, whose home has no such list.
    assert lost.awaited(batches) == []


def test_doctor_fails_if_the_nightly_backup_or_its_keys_are_gone_and_notes_what_it_cannot_see(home, tmp_path):
    backups, keys, root = tmp_path / "disk" / "backups", tmp_path / "site" / "keys", home.layout.root
    for one in backups, keys:
        one.parent.mkdir()
    Backups(home.layout.vault_backups).copy_keys_to(tmp_path / "keys of earlier backups")
    back_up(home, backups, "--keys", keys)
    run("vault", "backup", "create", "--to", tmp_path / "stick", "--home", root)
    shutil.rmtree(tmp_path / "stick")
    with (root / "config.toml").open("a") as config:
        config.write(f'\n[backup]\nto = "{backups}"\nkeys = "{keys}"\n')

    def faults_and_notes(folder):
        found = trio.run(check_last_backup, Home.load(root, {}), None, 0)
        return [[str(folder) in one.reason for one in some] for some in (found.findings, found.remarks)]

    assert faults_and_notes(root) == [[], []]
    for folder in backups, keys:
        away = folder.rename(tmp_path / "away")
        assert faults_and_notes(folder) == [[True], []], "the volume above it is not mounted"
        folder.mkdir()
        assert faults_and_notes(folder) == [[True], []], "its own volume is not mounted"
        with patch("p2pledger.custodian.checks.copies.statvfs", return_value=Mock(f_flag=os.ST_RDONLY)):
            assert faults_and_notes(folder) == [[], [True]], "a container's image"
        shutil.rmtree(folder.parent)
        assert faults_and_notes(folder) == [[], [True]], "another machine"
        folder.parent.mkdir()
        away.rename(folder)


def test_doctor_fails_until_the_keys_have_left_the_backup_folder(home, tmp_path):
    def faults():
        return len(trio.run(check_backup_keys, home, None, 0).findings)

    back_up(home, backups := tmp_path / "backups")
    assert faults() == 1
    back_up(home, backups, "--keys", keys := tmp_path / "keys")
    assert faults() == 1
    shutil.rmtree(backups / "keys")
    (home.layout.vault_backups / "copies").write_text(f"{keys}\n")
    assert faults() == 0 and member("drill", backups, "--keys", keys)["records opened"]
