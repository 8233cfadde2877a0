"""Commands go on when all members of a chain have changed, and keep what they have learnt (P18)."""

import json

import pytest

from p2pledger.client.drafts import Draft
from p2pledger.health.identity.directory import OrganisationRegister
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from tests.support.client.town import NAMES, HomesChain, Town, run, said, served
from tests.support.ledger.ledger import hash32, id16

pytestmark = pytest.mark.slow


def test_patients_and_members_go_on(town, patient):
    """A wallet and a home of the founding; their files verify with nothing but the chain id."""
    person = town.as_person("patient.wallet")
    known = town.folder / f"patient.wallet.passages-{town.founding.chain[:4].hex()}"
    run("wallet", "log", *person)
    assert not known.exists()
    town.chain.move(2)
    run("wallet", "log", *person)
    kept = known.read_bytes()
    town.chain.passages, passages = [], town.chain.passages
    run("wallet", "log", *person)  # without a question
    town.chain.passages = passages
    file = town.file("log.json")
    run("audit", "export", file, "--format", "json", *person)
    assert json.loads(file.read_text())["format"] == "p2pledger/access-log/2"
    run("verify", file, "--genesis", town.founding.chain.hex())
    rows = json.loads(run("audit", "validators", *town.as_organisation(), "--output", "json").stdout)
    assert [row["organisation"] for row in rows[:4]] == [card.name for card in town.founding.genesis.cards]
    assert len(rows) == 12 and {row["organisation"] for row in rows} == set(NAMES)
    assert (town.home() / "passages").read_bytes() == kept


def test_a_node_that_joined_later_is_named_by_its_key(town, patient):
    """Nobody who founded the chain need be there any more."""
    key = town.homes[0].node.hex()
    at = ["--genesis", town.genesis, "--wallet", town.folder / "patient.wallet", "--at", NAMES[0]]
    run("wallet", "log", *at, "--node", f"127.0.0.1:{town.port}={key}")
    named = run("wallet", "log", *at, "--node", f"127.0.0.1:{town.port}=Hill Clinic", expect=2)
    assert "no organisation is called 'Hill Clinic'" in said(named)
    strange = run("wallet", "log", *at, "--node", f"127.0.0.1:{town.port}={'ab' * 32}", expect=75)
    assert f"its key is {key}" in said(strange)


def test_a_fork_is_one_plain_sentence(town):
    """A home that knows the members of one history meets a node of another."""
    rival = HomesChain(town.homes)
    town.chain.move()
    rival.move(town.chain.charter().epoch, "usurper")
    run("audit", "validators", *town.as_organisation())
    with served(rival, town.homes[0]) as port:
        node = f"127.0.0.1:{port}={NAMES[0]}"
        met = run("audit", "validators", "--home", town.home(), "--node", node, expect=1)
    assert said(met).startswith("the chain has forked: ") and said(met).count(". ") == 0


def joins_later(town: Town) -> SigningKey:
    """The account of Hill Clinic, which is in no genesis."""
    clinic, accounts = SigningKey(sha256(b"Hill Clinic")), [home.office().account for home in town.homes[:3]]
    admit = OrganisationRegister(id16("Hill"), "Hill Clinic", "hospital", AccountKey(clinic.public), hash32("box"))
    known = town.chain.submit(accounts[0], admit, cosigners=[*accounts[1:], clinic])
    assert known in (Code.OK, Code.E_DUP), "another test may have met it"
    town.chain.tick()
    return clinic


def test_an_organisation_that_joined_later_is_typed_and_shown_by_name(town, patient):
    """By one lookup: in drafts, consents and logs as in all other commands."""
    clinic, person = joins_later(town), town.as_person("patient.wallet")
    draft = town.file("pruning")
    run("prune", "--horizon", "1", "--with", "hill clinic", "--to", draft, *town.as_organisation())
    assert Draft.load(draft.read_text()).signers[1:] == (clinic.public,)
    wants = ["--actor", "organisation:Hill Clinic", "--purpose", "TREAT", "--everything", "--for", "1d"]
    run("consent", "grant", *wants, "--to", town.file("card"), *person)
    (consent,) = json.loads(run("consent", "show", town.folder / "card", *person, "--output", "json").stdout)
    assert consent["who"] == "anybody of Hill Clinic"
    assert "Hill Clinic" in said(run("consent", "grant", "--actor", "organisation:Hull", *wants[2:], *person, expect=2))


def test_a_patient_of_an_organisation_that_joined_later(town):
    """No wallet command leaves it out: whoever lost a phrase would lose that chart."""
    clinic = joins_later(town)
    run("wallet", "init", town.file("hilda"), "--no-passphrase")
    draft, at = town.file("hilda.draft"), town.as_person("hilda", "Hill Clinic")
    run("identity", "register", *at, "--to", draft)
    signed = town.file("hilda.signed", Draft.load(draft.read_text()).signed(clinic).dump())
    run("tx", "submit", signed, *at)
    everywhere = at[:-2]
    (before,) = json.loads(run("wallet", "who", *everywhere, "--output", "json").stdout)
    (moved,) = json.loads(run("wallet", "rotate", *everywhere, "--yes", "--output", "json").stdout)
    assert before["id"] == moved["id"] and moved["height"]
    run("wallet", "log", *everywhere)
    letter = town.folder / "hilda.letter"
    run("erase", "request", "--record", f"{'00' * 16}/0", "--letter", letter, *at)
    assert letter.exists()
    draft = town.file("suspension")
    others = [word for name in NAMES[1:3] for word in ("--with", name)]
    run("member", "suspend", "Hill Clinic", *others, "--to", draft, *town.as_organisation())
    assert Draft.load(draft.read_text()).operations == (OrganisationSuspend(id16("Hill")),)
