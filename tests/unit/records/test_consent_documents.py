"""Consents of every kind that IHE PCF has, as a decision table: what they say is what the chain decides (F-05)."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.health.consent.contracts import ActorOpening, Consent
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.fhir.sensitivity import FIRST, IMPLIED, SENSITIVE
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.health.records.commitments import record_handle
from p2pledger.primitives.crypto import BoxKey, SigningKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Height, Millis
from p2pledger.records.audit import words
from p2pledger.records.consent_documents import ConsentingPatient, PreparedConsent, grant_of_document
from p2pledger.records.consent_names import Names, names_of
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.keyring import Custodian
from p2pledger.wallet.keyring import Patient as RecordPatient
from tests.support.consents import KINDS, document
from tests.support.health.world import BERG, PATIENT, PID, TAL, World
from tests.support.ledger.ledger import hash32, id16, key

GROUP = Group(id16("privileged users"), True)
PRACTITIONER, COLLEAGUE, RESEARCHER = key("practitioner"), key("colleague"), key("researcher")


def handle(name: str) -> bytes:
    return sha256(b"handle of " + name.encode())[:16]


OBSERVATIONS = ["weight", "weight-2", "alcohol"]
NAMES = Names(
    {"Practitioner/doctor": id16("practitioner"), "Group/ward": GROUP.handle},
    {
        **{f"label/{label}": handle(label) for label in ("R", *SENSITIVE)},
        **{f"record/Observation/{name}": handle(name) for name in OBSERVATIONS},
        "record/Encounter/visit": handle("encounter"),
        "copies/Observation/alcohol": handle("later copies"),
        "author/Practitioner/doctor": handle("author"),
        "encounter/Encounter/visit": handle("of the encounter"),
        "class/allergy": handle("allergies"),
    },
)
SUBJECT = ConsentingPatient("Patient/ann", PID, id16("Berg"))


class Clinic(World):
    """The practitioner is of the break-glass group; a colleague and a researcher are not."""

    def __init__(self, policy: Any = "deny") -> None:
        super().__init__(Parameters(default_policy=policy))
        for name, role, groups in (
            ("practitioner", "physician", (GROUP,)),
            ("colleague", "nurse", ()),
            ("researcher", "researcher", ()),
        ):
            self.register(name, "practitioner", TAL, "Tal")
            issue = CredentialIssue(id16(name), "physician", hash32("licence"), Millis(0), Millis(2**50))
            assert self.submit(TAL, replace(issue, role=role, groups=groups)) == Code.OK

    def granted(self, name: str, policy: str = "deny", author: SigningKey = PATIENT) -> PreparedConsent:
        made = grant_of_document(document(name), SUBJECT, NAMES, policy)
        assert self.submit(author, made.operation) == Code.OK
        return made

    def asks(self, made: PreparedConsent, reader: SigningKey, purpose: str, **asked: Any) -> Code:
        """The decision by this very consent, with the opening of whichever card means the reader."""
        openings = [card.actor for card in made.cards if card.actor is not None] or [None]
        given: dict[str, Any] = {"basis": made.operation.consent_id, "purpose": purpose, "cosigners": []}
        if purpose == "BTG":
            given |= {"reason_commit": hash32("reason"), "cosigners": [TAL]}
        return self.ask(f"access {self.height}", reader, **(given | {"actor_opening": openings[0]} | asked))


PSY, SDV, HIV, R = ((handle(label),) for label in ("PSY", "SDV", "HIV", "R"))
SCOPE, LABEL, PURPOSE = Code.E_SCOPE, Code.E_LABEL, Code.E_PURPOSE
OF_2021, OF_2022, ACROSS = (202101, 202112), (202206, 202206), (202112, 202201)
WEIGHT, ALCOHOL, UNKNOWN = (handle("weight"),), (handle("alcohol"),), (handle("something else"),)
AUTHOR, ANOTHER = (handle("author"),), (handle("another author"),)

TABLE: list[tuple[str, SigningKey, str, dict[str, Any], Code]] = [
    # Basic: by purpose of use alone, whatever the records; nothing is left over to enforce.
    *(("treatment", COLLEAGUE, purpose, {}, Code.OK) for purpose in ("TREAT", "HPAYMT", "HOPERAT", "COC")),
    *(("treatment", COLLEAGUE, purpose, {}, PURPOSE) for purpose in ("HRESCH", "CLINTRL", "ETREAT")),
    ("treatment", COLLEAGUE, "TREAT", {"labels": (*PSY, *R)}, Code.OK),
    ("treatment", COLLEAGUE, "BTG", {}, Code.E_BTG_FORBIDDEN),
    ("treatment", PRACTITIONER, "BTG", {}, Code.OK),
    ("on-paper", COLLEAGUE, "TREAT", {}, Code.OK),
    ("on-paper", COLLEAGUE, "HMARKT", {}, PURPOSE),
    ("for-a-child", COLLEAGUE, "TREAT", {}, Code.OK),
    ("for-a-child", COLLEAGUE, "HRESCH", {}, PURPOSE),
    # F-54: research and what lies below it, and no treatment.
    *(("research", RESEARCHER, purpose, {}, Code.OK) for purpose in ("HRESCH", "CLINTRCH", "BIORCH")),
    *(("research", RESEARCHER, purpose, {}, PURPOSE) for purpose in ("TREAT", "CLINTRL", "HPAYMT")),
    # The rejection answers every request with an error, broken glass too.
    *(("nothing", COLLEAGUE, purpose, {}, SCOPE) for purpose in ("TREAT", "HPAYMT", "HOPERAT")),
    ("nothing", PRACTITIONER, "BTG", {}, Code.E_BTG_FORBIDDEN),
    ("ended", COLLEAGUE, "TREAT", {}, Code.E_EXPIRED),
    # Intermediate: nothing but the named data; everything but it.
    ("some-records", COLLEAGUE, "TREAT", {"records": WEIGHT}, Code.OK),
    ("some-records", COLLEAGUE, "TREAT", {"records": (*WEIGHT, *ALCOHOL)}, Code.OK),
    ("some-records", COLLEAGUE, "TREAT", {"records": (handle("encounter"),)}, Code.OK),
    ("some-records", COLLEAGUE, "TREAT", {"records": (*WEIGHT, *UNKNOWN)}, SCOPE),
    ("some-records", COLLEAGUE, "TREAT", {}, SCOPE),
    ("not-a-record", COLLEAGUE, "TREAT", {"records": WEIGHT}, Code.OK),
    ("not-a-record", COLLEAGUE, "TREAT", {"records": (*WEIGHT, *ALCOHOL)}, SCOPE),
    ("not-a-record", COLLEAGUE, "TREAT", {}, SCOPE),
    ("by-the-doctor", COLLEAGUE, "TREAT", {"authors": AUTHOR}, Code.OK),
    ("by-the-doctor", COLLEAGUE, "TREAT", {"authors": (*AUTHOR, *ANOTHER)}, SCOPE),
    ("by-the-doctor", COLLEAGUE, "TREAT", {}, SCOPE),
    ("not-by-the-doctor", COLLEAGUE, "TREAT", {"authors": ANOTHER}, Code.OK),
    ("not-by-the-doctor", COLLEAGUE, "TREAT", {"authors": AUTHOR}, SCOPE),
    ("not-by-the-doctor", COLLEAGUE, "TREAT", {}, SCOPE),
    ("not-of-2022", COLLEAGUE, "TREAT", {"months": OF_2021}, Code.OK),
    ("not-of-2022", COLLEAGUE, "TREAT", {"months": OF_2022}, SCOPE),
    ("not-of-2022", COLLEAGUE, "TREAT", {"months": ACROSS}, SCOPE),
    ("not-of-2022", COLLEAGUE, "TREAT", {}, SCOPE),
    # Everything is denied but broken glass by those whom the group names.
    ("only-broken-glass", COLLEAGUE, "TREAT", {}, SCOPE),
    ("only-broken-glass", PRACTITIONER, "TREAT", {}, SCOPE),
    ("only-broken-glass", PRACTITIONER, "BTG", {}, Code.OK),
    ("only-broken-glass", COLLEAGUE, "BTG", {}, Code.E_BTG_FORBIDDEN),
    # Advanced: normal data only, with or without saying so twice.
    ("nothing-sensitive", COLLEAGUE, "TREAT", {}, Code.OK),
    *(("nothing-sensitive", COLLEAGUE, "TREAT", {"labels": of}, LABEL) for of in (R, PSY, HIV)),
    *(("sensitive-too", COLLEAGUE, "TREAT", {"labels": of}, Code.OK) for of in ((), R, PSY, HIV)),
    ("sensitive-too", COLLEAGUE, "HRESCH", {}, PURPOSE),
    # Normal data for everybody, psychiatry (and violence) for the practitioner.
    ("psychiatry-for-the-doctor", COLLEAGUE, "TREAT", {}, Code.OK),
    ("psychiatry-for-the-doctor", COLLEAGUE, "TREAT", {"labels": PSY}, LABEL),
    ("psychiatry-for-the-doctor", PRACTITIONER, "TREAT", {}, Code.OK),
    ("psychiatry-for-the-doctor", PRACTITIONER, "TREAT", {"labels": PSY}, Code.OK),
    ("psychiatry-for-the-doctor", PRACTITIONER, "TREAT", {"labels": SDV}, LABEL),
    ("psychiatry-for-the-doctor", PRACTITIONER, "TREAT", {"labels": (*PSY, *HIV)}, LABEL),
    ("psychiatry-for-the-doctor", PRACTITIONER, "HRESCH", {"labels": PSY}, PURPOSE),
    ("two-topics-for-the-doctor", COLLEAGUE, "TREAT", {}, Code.OK),
    ("two-topics-for-the-doctor", COLLEAGUE, "TREAT", {"labels": SDV}, LABEL),
    ("two-topics-for-the-doctor", PRACTITIONER, "TREAT", {"labels": (*PSY, *SDV)}, Code.OK),
    ("two-topics-for-the-doctor", PRACTITIONER, "TREAT", {"labels": HIV}, LABEL),
    # Normal data for everybody; restricted data, too, by broken glass for the group.
    ("sensitive-by-broken-glass", COLLEAGUE, "TREAT", {}, Code.OK),
    ("sensitive-by-broken-glass", PRACTITIONER, "TREAT", {"labels": R}, LABEL),
    ("sensitive-by-broken-glass", PRACTITIONER, "BTG", {"labels": R}, Code.OK),
    ("sensitive-by-broken-glass", COLLEAGUE, "BTG", {"labels": R}, Code.E_BTG_FORBIDDEN),
]


@pytest.fixture(scope="module")
def chains() -> dict[str, tuple[Clinic, PreparedConsent]]:
    """A chain for each example, with the consent granted on it by whoever performed it."""
    found: dict[str, tuple[Clinic, PreparedConsent]] = {}
    for name in dict.fromkeys(row[0] for row in TABLE):
        policy = "break-glass-only" if name == "only-broken-glass" else "deny"
        clinic = Clinic(policy)
        author = PATIENT
        if name == "for-a-child":
            author = key("mother")
            clinic.register("mother", "patient", TAL, "Tal")
            mother = ProxyGrant(PID, id16("mother"), "parent", ("consent",), Millis(0), Millis(2**48), hash32("birth"))
            assert clinic.submit(BERG, mother, cosigners=[TAL]) == Code.OK
        found[name] = clinic, clinic.granted(name, policy, author)
    return found


@pytest.mark.parametrize(("name", "reader", "purpose", "asked", "decision"), TABLE)
def test_a_consent_is_decided_as_it_says(
    chains: dict[str, tuple[Clinic, PreparedConsent]],
    name: str,
    reader: SigningKey,
    purpose: str,
    asked: dict[str, Any],
    decision: Code,
) -> None:
    """F-05, F-15, F-30, F-54: every kind that can be enforced, on a chain of its own."""
    clinic, made = chains[name]
    assert clinic.asks(made, reader, purpose, **asked) == decision


def test_the_table_is_about_every_kind() -> None:
    """F-05: but for the one whose purpose nobody knows, which is refused (tests/unit/health/fhir/test_pcf.py)."""
    assert KINDS.keys() - {row[0] for row in TABLE} == {"own-purpose"}


@pytest.mark.parametrize(
    ("kind", "with_card", "without_card"),
    [
        ("treatment", "everything", "everything"),
        ("nothing", "nothing", "nothing"),
        ("not-a-record", "everything, but not Observation/alcohol", "everything, but not 1 single record"),
        ("not-by-the-doctor", "everything, but not what Practitioner/doctor wrote", "records by some authors"),
        ("not-of-2022", "everything, but not records from 2022-01 to 2022-12", "records from 2022-01 to 2022-12"),
        (
            "psychiatry-for-the-doctor",
            "nothing but normal records",
            "sensitive records for 1 reader",
        ),
    ],
)
def test_patients_read_what_a_consent_leaves_out(kind: str, with_card: str, without_card: str) -> None:
    """F-75: by name where the card has the document; and that it has no end."""
    made = grant_of_document(document(kind), SUBJECT, NAMES, "deny")
    granted = Consent(made.operation, Height(1))
    opened, closed = (words.consent(granted, card, [], 0) for card in (made.cards[0], None))
    assert opened["what"].endswith(with_card) and closed["what"].endswith(without_card)
    assert (opened["who"], opened["until"]) == ("any reader", "you take it back")


def test_patients_read_which_sensitive_records_a_reason_opens() -> None:
    """Where the chain's rules tell reasons apart, a permission for one of them opens what has no other."""
    reasons = {f"label/{name}": handle(name) for name in IMPLIED}
    made = grant_of_document(
        document("psychiatry-for-the-doctor"), SUBJECT, Names(NAMES.actors, {**NAMES.handles, **reasons}), "deny"
    )
    what = words.consent(Consent(made.operation, Height(1)), made.cards[0], [], 0)["what"]
    assert what == "nothing but normal records or sensitive records (PSY) for Practitioner/doctor"


def without(name: str) -> Names:
    handles = {key: value for key, value in NAMES.handles.items() if key != name}
    actors = {key: value for key, value in NAMES.actors.items() if key != name}
    return Names(actors, handles)


@pytest.mark.parametrize(
    ("example", "name", "element"),
    [
        ("some-records", "record/Observation/weight", "Consent.provision.data[1].reference"),
        ("by-the-doctor", "author/Practitioner/doctor", "Consent.provision.data[0].ref"),
        ("sensitive-too", "label/HIV", "Consent.provision.securityLabel"),
        ("only-broken-glass", "Group/ward", "Consent.provision.provision[0].actor[0]"),
    ],
)
def test_what_has_no_name_on_the_chain_is_refused(example: str, name: str, element: str) -> None:
    """F-05: never narrowed to what happens to be known."""
    policy = "break-glass-only" if example == "only-broken-glass" else "deny"
    with pytest.raises(Rejected, match="E_UNENFORCEABLE") as caught:
        grant_of_document(document(example), SUBJECT, without(name), policy)
    assert element in str(caught.value) and name in str(caught.value)


def test_a_consent_under_another_policy_than_the_chains_is_refused() -> None:
    """F-05: PCF's base policies are the chain's default policy, which one patient cannot choose."""
    with pytest.raises(Rejected, match=r"E_UNENFORCEABLE: Consent.policy\[0\].uri"):
        grant_of_document(document("only-broken-glass"), SUBJECT, NAMES, "deny")


def test_a_consent_of_another_patient_is_refused() -> None:
    with pytest.raises(InvalidInput, match="Patient/ann, not about Patient/other"):
        grant_of_document(document("treatment"), replace_subject("Patient/other"), NAMES, "deny")


def replace_subject(reference: str) -> ConsentingPatient:
    return ConsentingPatient(reference, SUBJECT.pid, SUBJECT.custodian)


def test_the_chain_knows_the_document_byte_for_byte() -> None:
    """F-07: the card carries it; another document, or a card that says something else beside it, is not this one."""
    made = grant_of_document(document("psychiatry-for-the-doctor"), SUBJECT, NAMES, "deny")
    (card,) = made.cards
    assert card.document is not None and card.document.encode() == document("psychiatry-for-the-doctor")
    again = ConsentCard.load(card.dump())
    assert again == card
    again.check(made.operation)
    assert card.actor is not None
    stranger = ActorOpening(card.actor.salt, "person", id16("stranger"))
    for change in ({"document": card.document + " "}, {"actor": stranger}, {"valid_to_ms": 7}, {"purposes": ()}):
        with pytest.raises(Rejected, match="E_COMMIT_MISMATCH"):
            changed(card, **change).check(made.operation)
    anybody = grant_of_document(document("treatment"), SUBJECT, NAMES, "deny").cards
    assert [one.actor for one in anybody] == [None]
    assert ConsentCard.load(anybody[0].dump()) == anybody[0]


def changed(card: ConsentCard, **changes: Any) -> ConsentCard:
    fields = {name: getattr(card, name) for name in ConsentCard.__dataclass_fields__}
    return ConsentCard(**(fields | changes))


def test_nothing_of_the_document_enters_the_chain() -> None:
    """F-29: the references become random handles and salted commitments."""
    from p2pledger.primitives.codec import encode

    made = grant_of_document(document("some-records"), SUBJECT, NAMES, "deny")
    data = encode(made.operation)
    for text in ("weight", "Observation", "ann", "example.org", "doctor"):
        assert text.encode() not in data


def test_a_names_file_is_read_as_it_was_written() -> None:
    assert Names.load(NAMES.dump()) == NAMES
    for text in ("", "[]", "{}", '{"format": "p2pledger/names/1"}'):
        with pytest.raises(InvalidInput, match="names file"):
            Names.load(text)
    broken = json.loads(NAMES.dump()) | {"actors": {"Group/x": "zz"}}
    with pytest.raises(InvalidInput, match="Group/x"):
        Names.load(json.dumps(broken))


BUNDLE: dict[str, Any] = {
    "resourceType": "Bundle",
    "type": "transaction",
    "entry": [
        {"resource": {"resourceType": "Patient", "id": "p"}},
        {"resource": {"resourceType": "Encounter", "id": "e", "subject": {"reference": "Patient/p"}}},
        {
            "resource": {
                "resourceType": "Observation",
                "id": "o",
                "subject": {"reference": "Patient/p"},
                "encounter": {"reference": "Encounter/e"},
            }
        },
    ],
}


def test_a_custodian_names_labels_classes_records_and_encounters() -> None:
    """F-05: from its keys and its manifests, so that a consent can name what is in the chart."""
    custodian = Custodian.of_box_seed(id16("Berg"), hash32("box"))
    patient = RecordPatient(PID, BoxKey(hash32("patient's box")).public)
    prepared = prepare_bundle(json.dumps(BUNDLE).encode(), IngestContext(custodian), patient)
    names = names_of(custodian, PID, [prepared.manifest])
    assert names.handles["record/Observation/o"] == record_handle(prepared.manifest.batch_id, 2)
    assert names.handles["encounter/Encounter/e"] == custodian.handle(PID, "encounter", "Encounter/e")
    assert names.handles["label/PSY"] == custodian.handle(PID, "label", "PSY")
    by_name = {name.name: name.handle for name in prepared.manifest.handles if name.kind == "class"}
    assert by_name and all(names.handles[f"class/{name}"] == found for name, found in by_name.items())


def test_a_names_file_of_release_0_1_0_still_serves_a_consent_to_what_is_restricted() -> None:
    """It has the labels of that time only; each restricted record has the first of them."""
    labels = {f"label/{name}" for name in SENSITIVE - FIRST}
    old = Names(NAMES.actors, {name: found for name, found in NAMES.handles.items() if name not in labels})
    made = grant_of_document(document("sensitive-too"), SUBJECT, old, "deny")
    assert made.operation.labels == tuple(sorted(handle(label) for label in FIRST))
    (told,) = made.unopened
    assert "STD" in told and " PSY," not in told and "'consent names'" in told


TOLD = {
    "treatment": [],
    "nothing-sensitive": [],
    "sensitive-too": [],
    "psychiatry-for-the-doctor": ["it opens no sensitive record to Practitioner/doctor, although it permits PSY"],
    "two-topics-for-the-doctor": ["it opens no sensitive record to Practitioner/doctor, although it permits PSY, SDV"],
}


def test_a_permission_says_which_sensitive_records_it_does_not_open() -> None:
    """F-05: it names a reason and not `R`, which is on each of them. Whoever permits normal records means just that."""
    told = {kind: grant_of_document(document(kind), SUBJECT, NAMES, "deny").unopened for kind in KINDS if kind in TOLD}
    assert {kind: [text.split(":")[0] for text in texts] for kind, texts in told.items()} == TOLD
