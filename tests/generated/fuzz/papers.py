"""What people hand to each other and to the program: cards, drafts, consents, exports, tables, settings."""

import json
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from msgspec.structs import replace

from p2pledger.chain.genesis import sign_card
from p2pledger.client.drafts import Draft
from p2pledger.client.export import chain_in, read_export, verify_export, verify_line
from p2pledger.custodian.patients.index import read_people
from p2pledger.custodian.staff.staff_list import read_staff
from p2pledger.health.identity.did import parse_did, parse_key_url
from p2pledger.health.records.commitments import RecordProof, RecordRef
from p2pledger.home.config import Address, load_config
from p2pledger.home.founding_files import (
    MemberSignature,
    card_from_json,
    card_to_json,
    signature_from_json,
    signature_to_json,
)
from p2pledger.network.certificates import make_certificate
from p2pledger.node.genesis.ceremony import render_config
from p2pledger.primitives.errors import ConfigError, InvalidInput, ProofError
from p2pledger.primitives.ids import AccountKey, Millis, NodeId, Nonce, Signature
from p2pledger.primitives.table import read_rows
from p2pledger.primitives.text import text_of
from p2pledger.records import lost_labels
from p2pledger.records.audit.accounting import Suspension
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.consent_names import Names
from p2pledger.wallet import guardians
from p2pledger.wallet.consents import ConsentCard
from p2pledger.wallet.passphrase import unseal
from p2pledger.wallet.patient_cards import PATIENT_CARD, read_patient_card
from p2pledger.wallet.phrase import phrase_of, secret_of
from tests.generated.fuzz.judging import INPUT_BYTES_MAX, Decoder
from tests.generated.fuzz.records import sample_of
from tests.generated.fuzz.town import asked_chain, line_export, log_export
from tests.support.client import papers
from tests.support.health.world import DOCTOR
from tests.support.ledger.ledger import hash32, id16, key

_FILES = (
    guardians.Invitation,
    guardians.Acceptance,
    guardians.GuardianCard,
    guardians.RecoveryRequest,
    guardians.GuardianApproval,
)
_KEY_FILE = """{"format": "f", "kdf": "argon2id", "operations": 1, "memory": 8192,
 "salt": "000102030405060708090a0b0c0d0e0f", "nonce": "6d7fe10126a154aaa8c298fa3831f7cebca91a67d992beb7",
 "box": "853a69083edc142f4aee327429c74aa5d868f395",
 "checksum": "519d104bc899da91357f94f7ef163f0419dc6d3d4b633b5f40d8f1558b4736ea"}"""
"""The quickest to open that can be."""
_DID = f"did:p2pl:{'0a' * 32}:{'a' * 26}"


def paper_decoders() -> Iterator[Decoder]:
    """All of them."""
    chain = asked_chain().chain
    yield _paper("member-cards", partial(card_from_json, source="card"), _card, card_to_json)
    yield _paper("genesis-signatures", partial(signature_from_json, source="it"), _signature, _written_signature)
    yield _paper("drafts", Draft.load, _draft, Draft.dump)
    yield _paper("consent-cards", ConsentCard.load, lambda: papers.card().dump(), ConsentCard.dump)
    yield _paper("names", Names.load, _names, Names.dump)
    yield _paper("chart-indexes", ChartIndex.load, _index, ChartIndex.dump)
    yield _paper("record-proofs", lost_labels.load, lambda: lost_labels.dump([_held()]), lost_labels.dump)
    yield _paper("suspensions", Suspension.load, _suspension)
    yield _paper("access-slips", AccessStatement.load, lambda: papers.slip(reason="why").dump(), AccessStatement.dump)
    for kind in _FILES:
        name, made = str(kind.__struct_config__.tag).split("/")[1], replace(sample_of(kind), chain=chain)
        yield _paper(name, partial(guardians.load, kind, chain=chain), made.dump, kind.dump)
    yield from _exports()
    yield from _tables()
    yield from _names_of_things()
    yield from _files()


def text_in(data: bytes) -> str:
    """As files of people are read."""
    return text_of(data, "paper", INPUT_BYTES_MAX)


def _paper(
    name: str, load: Callable[[str], Any], sample: Callable[[], str], dump: Callable[[Any], str] | None = None
) -> Decoder:
    return Decoder(
        name,
        lambda data: load(text_in(data)),
        lambda: [sample().encode()],
        "json",
        write=None if dump is None else lambda value: dump(value).encode(),
    )


def _card() -> str:
    founded, node = asked_chain().founding.genesis.cards[0], key("node")
    card = replace(founded, node=NodeId(node.public), certificate=make_certificate(node))
    return card_to_json(sign_card(card, key(card.name)))


def _signature() -> str:
    return _written_signature(MemberSignature(AccountKey(hash32("account")), hash32("chain"), Signature(bytes(64))))


def _written_signature(signature: MemberSignature) -> str:
    return signature_to_json(signature, "Somebody")


def _draft() -> str:
    made = asked_chain()
    draft = Draft.new(made.chain, AccountKey(DOCTOR.public), Nonce(1), Millis(made.now_ms), [made.request()])
    return draft.signed(DOCTOR).dump()


def _names() -> str:
    handle, more = id16("one"), (id16("two"), id16("three"))
    lasting = {
        "months": [1, 700],
        "record": handle.hex(),
        "class": None,
        "labels": [handle.hex()],
        "authors": [],
        "encounter": handle.hex(),
        "marked": [0],
    }
    plain = Names({"Practitioner/7": handle}, {"label/PSY": handle}, {"label/PSY": more}).dump()
    return json.dumps({**json.loads(plain), "lasting": [lasting]})


def _index() -> str:
    handle = id16("handle")
    entry = IndexEntry(RecordRef(id16("batch"), 3), "allergy", handle, (handle,), (), (handle,), None, 700)
    return ChartIndex(id16("patient"), id16("Berg"), (entry,)).dump()


def _held() -> lost_labels.Held:
    proof: RecordProof = sample_of(RecordProof)
    return RecordRef(id16("batch"), proof.leaf.index), proof


def _suspension() -> str:
    said = {"agency": id16("Amt").hex(), "stated_ms": 1, "until_ms": 86_400_001, "oral": True, "document": "file 7"}
    return json.dumps({"format": "p2pledger/accounting-suspension/1", **said})


# Exports


def _exports() -> Iterator[Decoder]:
    chain = asked_chain().chain
    yield Decoder("log-exports", read_export, lambda: [log_export()], "json", ProofError)
    yield Decoder("proven-log-exports", partial(verify_export, chain=chain), lambda: [log_export()], "json", ProofError)
    yield Decoder("line-exports", partial(verify_line, chain=chain), lambda: [line_export()], "json", ProofError)
    yield Decoder("chains-of-exports", chain_in, lambda: [log_export(), line_export()], "json", ProofError)


# Tables


def _tables() -> Iterator[Decoder]:
    members = {"Berg": id16("Berg")}
    people = f"system,value,pid,custodian\nurn:a,7,{id16('patient').hex()},Berg\nurn:a,8,{id16('other').hex()},\n"
    staff = "subject,role,until,emergency\nanna,physician,2031-01-31,ER\nbea,cook,,\n"
    scim = {"totalResults": 1, "Resources": [{"externalId": "7", "active": True, "roles": [{"value": "nurse"}]}]}
    yield _table("patient-tables", partial(read_rows, source="it", columns=("id", "card")), 'card;id\n"a b";7\n# x\n')
    yield _table("people-tables", partial(read_people, own=id16("Tal"), others=members), people)
    yield _table("staff-tables", read_staff, staff)
    yield _paper("staff-exports", read_staff, lambda: json.dumps(scim))


def _table(name: str, read: Callable[[str], Any], sample: str) -> Decoder:
    return Decoder(name, lambda data: read(text_in(data)), lambda: [sample.encode()], "text")


# Names and addresses


def _names_of_things() -> Iterator[Decoder]:
    phrase = phrase_of(bytes(range(16)))
    yield _word("dids", parse_did, str, _DID)
    yield _word("key-names", parse_key_url, lambda found: found[0].key_url(found[1]), f"{_DID}#key-2")
    yield _word("backup-phrases", secret_of, phrase_of, phrase)
    yield _word("addresses", Address.parse, str, "[::1]:7420", "host.example:1")


def _word(name: str, read: Callable[[str], Any], write: Callable[[Any], str], *samples: str) -> Decoder:
    """Words of a command line."""
    return Decoder(
        name,
        lambda data: read(data.decode(errors="replace")),
        lambda: [sample.encode() for sample in samples],
        "text",
        (InvalidInput, ConfigError),
        lambda value: write(value).encode(),
    )


# Files that are read by their path


def _files() -> Iterator[Decoder]:
    own = Address("127.0.0.1", 7420), Address("127.0.0.1", 7421), Address("127.0.0.1", 7422)
    settings = render_config(own, {"Tal": Address("tal.example", 7420)})
    card = json.dumps({"format": PATIENT_CARD, "pid": id16("patient").hex(), "box": hash32("box").hex()})
    yield _file("settings", lambda path: load_config(path, {}), settings, "text")
    yield _file("patient-cards", read_patient_card, card, "json")
    yield _file("key-files", lambda path: unseal(path, path.read_bytes(), "word", "f"), _KEY_FILE, "json")


def _file(name: str, read: Callable[[Path], Any], sample: str, syntax: Any) -> Decoder:
    folder = TemporaryDirectory(prefix="fuzz-", dir="/dev/shm" if Path("/dev/shm").is_dir() else None)

    def read_file(data: bytes) -> Any:
        path = Path(folder.name) / "file"
        path.write_bytes(data)
        path.chmod(0o600)
        return read(path)

    return Decoder(name, read_file, lambda: [sample.encode()], syntax, (InvalidInput, ConfigError))
