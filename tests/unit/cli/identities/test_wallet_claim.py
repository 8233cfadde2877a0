"""A patient claims the record that a hospital enrolled, and the members vote on paper consents, with commands."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import trio

from p2pledger.cli.common.exit_statuses import USAGE
from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.client.patients import patient_consents
from p2pledger.health.access import log
from p2pledger.health.enrolment.decisions import PatientConsents, consents_of
from p2pledger.health.enrolment.desk_recovery import desk_recovery_of
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.health.identity.credentials import CredentialIssue
from p2pledger.health.protocol_versions import three, two
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.consents import request_access
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients, objection, offer_claim
from p2pledger.wallet.keyring import OrganisationWallet, Wallet
from tests.support.client.town import NAMES, Town, run, said, town_in
from tests.support.ledger.ledger import HOUR_MS, hash32, id16

pytestmark = pytest.mark.slow

ANN, TWIN = id16("Ann"), id16("duplicate")


@dataclass
class Hospital:
    """The first member, which has enrolled Ann twice and employs a nurse."""

    town: Town

    def __post_init__(self) -> None:
        home = self.town.homes[0]
        self.keys = OrganisationWallet.load(home.card.organisation, home.layout.root / "keys")
        self.nurse = Wallet(hash32("nurse")).at(self.keys.organisation)
        registration = self.nurse.registration("practitioner", hash32("checked"))
        assert self.town.chain.submit(self.nurse.signing, registration, cosigners=[self.keys.account]) == Code.OK
        self.sends(CredentialIssue(self.nurse.did, "nurse", hash32("licence"), 0, 2**50))
        self.sends(enrol_patients(self.keys.custodian, [ANN, TWIN]))

    def sends(self, operation: Record, *cosigners: SigningKey) -> None:
        assert self.town.chain.submit(self.keys.account, operation, cosigners=cosigners) == Code.OK
        self.town.chain.tick()

    def code(self, pid: bytes = ANN) -> ClaimCode:
        offer, code = offer_claim(self.keys.custodian, pid, self.town.chain.now_ms + HOUR_MS)
        self.sends(offer)
        return code

    def asks(self, pid: bytes) -> None:
        chain = self.town.chain
        request = request_access(
            self.nurse, chain.chain, pid=pid, compartments=[bytes(16)], purpose="TREAT", not_after_ms=2**50
        )
        assert chain.submit(self.nurse.signing, request) == Code.OK


@pytest.fixture
def hospital(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Hospital]:
    with town_in(tmp_path, monkeypatch, three.RULES) as town:
        for name in ("ann", "thief"):
            run("wallet", "init", tmp_path / name, "--no-passphrase")
        yield Hospital(town)


def rows(town: Town, *command: str) -> Any:
    town.chain.tick()
    return json.loads(run(*command, *town.as_person("ann"), "--output", "json").stdout)


def test_a_patient_claims_her_record_and_sees_both_logs_and_all_that_was_recorded(hospital: Hospital) -> None:
    town, ann = hospital.town, hospital.town.as_person("ann")
    hospital.asks(ANN)
    form = PaperConsent(objection(TWIN, hash32("scan"), 0), hospital.nurse.did, hash32("scan"))
    hospital.sends(form, hospital.nurse.signing)
    hospital.asks(TWIN)
    hospital.sends(PatientMerge(ANN, TWIN))
    run("wallet", "claim", *ann, input=f"{hospital.code()}\n".lower())
    log = rows(town, "wallet", "log")
    assert [row["answer"].split("(")[0] for row in log] == [
        *("ENROLLED", "ENROLLED", "DENIED", "OBJECTION", "DENIED"),
        *("MERGED", "MERGED", "CODE-ISSUED", "CLAIMED"),
    ]
    assert all(row["proven"] for row in log) and log[4]["at"] == f"{NAMES[0]} ({TWIN[:4].hex()})"
    assert hospital.nurse.did.hex() in log[3]["because"] and hash32("scan").hex() in log[3]["because"]
    assert "recorded by the hospital" in rows(town, "wallet", "consents")[0]["now"]
    assert "Widerspruch" in run("wallet", "log", *ann, "--language", "de").stdout
    assert [row["record"] for row in rows(town, "audit", "log")] == [ANN.hex(), TWIN.hex()]
    assert hash32("scan").hex() in run("audit", "log", *town.as_organisation(), "--pid", ANN.hex()).stderr
    run("wallet", "separate", TWIN.hex(), *ann)
    assert {row["at"] for row in rows(town, "wallet", "log")} == {NAMES[0]}


def test_each_merged_identity_takes_only_its_own_names_file(hospital: Hospital) -> None:
    town, ann = hospital.town, hospital.town.as_person("ann")
    hospital.sends(PatientMerge(ANN, TWIN))
    files = {pid: town.file(f"{pid.hex()}.names") for pid in (ANN, TWIN)}
    for pid, file in files.items():
        run("wallet", "claim", hospital.code(pid), *ann)
        town.chain.tick()
        run("consent", "names", "--pid", pid.hex(), "--to", file, *town.as_organisation())
    grant = ("consent", "grant", "--actor=role:nurse", "--purpose=TREAT", "--for=1d", "--everything", "--label=HIV")
    for pid, other, whose in ((ANN, TWIN, ()), (TWIN, ANN, ("--as=proxy", "--pid", TWIN.hex()))):
        assert "merged duplicate" in said(run(*grant, *ann, *whose, "--names", files[other], expect=USAGE))
        run(*grant, *ann, *whose, "--names", files[pid])


def test_an_objection_is_named_in_the_table_and_keeps_its_value_for_programs(hospital: Hospital) -> None:
    form = PaperConsent(objection(ANN, hash32("scan"), 0), hospital.nurse.did, hash32("scan"))
    hospital.sends(form, hospital.nurse.signing)
    show = ("consent", "show", "--pid", ANN.hex(), *hospital.town.as_organisation())
    assert "objection" in run(*show).stdout
    assert [row["what"] for row in json.loads(run(*show, "--output=json").stdout)] == ["nothing"]


def test_the_keys_to_earlier_records_are_handed_over_and_survive_a_restore(hospital: Hospital) -> None:
    town, custodian = hospital.town, hospital.keys.custodian
    hospital.sends(PatientMerge(ANN, TWIN))
    for pid in (ANN, TWIN):
        code = hospital.code(pid)
        for _ in range(2):  # The second run is what follows an interruption.
            run("wallet", "claim", code, *town.as_person("ann"))
            town.chain.tick()
    claimed = Wallet.load(town.file("ann"))
    run("wallet", "restore", town.file("again"), "--no-passphrase", *town.as_person("ann"), input=claimed.phrase)
    for wallet in (claimed, Wallet.load(town.file("again"))):
        boxes = {box.public for box in wallet.former_boxes(custodian.organisation)}
        assert boxes == {custodial_persona(custodian, pid).box.public for pid in (ANN, TWIN)}
        assert wallet.at(custodian.organisation).did == ANN


def test_a_code_that_does_not_work_says_why(hospital: Hospital) -> None:
    town = hospital.town

    def refusal(code: object, wallet: str = "ann") -> str:
        town.chain.tick()
        return said(run("wallet", "claim", code, *town.as_person(wallet), expect=USAGE))

    replaced, used = hospital.code(), hospital.code()
    assert "replaced this code" in refusal(replaced)
    run("wallet", "claim", used, *town.as_person("thief"))
    assert "somebody else controls your record" in refusal(used)
    other = hospital.code(TWIN)
    assert "ask the hospital to merge them" in refusal(other, "thief")
    town.chain.now_ms += HOUR_MS
    assert "expired" in refusal(other)
    assert Wallet.load(town.file("ann")).ids == {}


def test_a_majority_of_members_changes_the_reach_of_paper_consents(hospital: Hospital) -> None:
    def vote(name: str) -> Any:
        options = [*hospital.town.as_organisation(name), "--output", "json"]
        voted = json.loads(run("chain", "paper-consents", "vote", "consortium", *options).stdout)
        assert voted == json.loads(run("chain", "paper-consents", "status", *options).stdout)
        return list(voted.values())

    expected = [["custodian", [NAMES[1]]], ["custodian", list(NAMES[1:3])], ["consortium", []], ["consortium", []]]
    assert [vote(name) for name in (*NAMES[1:], NAMES[1])] == expected


def test_a_member_reads_the_same_consents_as_the_contract(hospital: Hospital) -> None:
    """The gateway's precheck and the chain give this value to the same function, so they cannot disagree."""
    town, nurse = hospital.town, hospital.nurse
    for pid in (ANN, TWIN):
        hospital.sends(PaperConsent(objection(pid, hash32("scan"), 0), nurse.did, hash32("scan")), nurse.signing)
    hospital.sends(PatientMerge(ANN, TWIN))

    async def read() -> PatientConsents:
        node = Node("127.0.0.1", town.port, town.homes[0].node)
        async with open_ledger(town.founding, [node], hospital.keys.account) as ledger:
            return await patient_consents(ledger, ANN)

    held = trio.run(read)
    assert held == consents_of(ANN, town.chain.state) and held.paper and held.merged


def test_on_version_2_the_commands_name_the_upgrade(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with town_in(tmp_path, monkeypatch, two.RULES) as town:
        run("wallet", "init", tmp_path / "ann", "--no-passphrase")
        for command in (
            ("wallet", "claim", ClaimCode.generate(), *town.as_person("ann")),
            ("wallet", "separate", TWIN.hex(), *town.as_person("ann")),
            ("chain", "paper-consents", "vote", "consortium", *town.as_organisation()),
        ):
            assert "needs protocol version 3" in said(run(*command, expect=USAGE))


def test_a_patient_blocks_a_nurse_and_decides_about_the_desk(hospital: Hospital) -> None:
    town = hospital.town
    rows(town, "wallet", "claim", str(hospital.code()))
    rows(town, "consent", "block", "--actor", f"person:{hospital.nurse.did.hex()}")
    hospital.asks(ANN)
    assert [log.decode_line(line).decision for line in log.lines(ANN, town.chain.state)] == [Code.E_OBJECTION]
    assert len(rows(town, "wallet", "consents")) == 1
    for choice in ("allow", "forbid"):
        rows(town, "wallet", "desk-recovery", choice)
        assert (desk_recovery_of(ANN, town.chain.state) is not None) == (choice == "allow")
