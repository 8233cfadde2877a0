"""consent import, proxies, reviews: what patients, custodians and officers type."""

import json
import re

import pytest

from p2pledger.health.fhir.sensitivity import SENSITIVE
from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.consent_names import Names
from tests.support.client.town import NAMES, run, said
from tests.support.consents import KINDS, consent, data, deny, document, permit, purposes

pytestmark = pytest.mark.slow

EVIDENCE = "e1" * 32
ALLERGY, ROOM = "a1" * 16, "c3" * 16


@pytest.fixture(scope="module")
def names(town, patient, doctor):
    """The custodian writes down its handles; the patient adds who the practitioner is."""
    made = town.file("custodian.names")
    run("consent", "names", *town.as_organisation(), "--pid", patient, "--to", made)
    document = json.loads(made.read_text())
    document["actors"] = {"Practitioner/doctor": doctor}
    return town.file("names.json", json.dumps(document))


def import_(town, example, *arguments, wallet="patient.wallet", at=NAMES[0], expect=0):
    file = town.file(f"{example}.json", document(example).decode())
    given = ("--patient", "Patient/ann", *arguments, "--output", "json")
    return run("consent", "import", file, *given, *town.as_person(wallet, at), expect=expect)


def ask(town, *arguments, expect=0):
    reader = town.as_person("doctor.wallet", NAMES[1])
    return run("access", "request", *reader, "--output", "json", *arguments, expect=expect)


def test_a_fhir_consent_is_granted_and_its_card_lets_the_practitioner_in(town, names, patient, doctor):
    """F-05: normal data for everybody, psychiatry for one practitioner, with the document on the card."""
    cards = town.folder / "cards"
    cards.mkdir()
    done = json.loads(
        import_(town, "psychiatry-for-the-doctor", "--names", names, "--to", cards, "--pid", patient, expect=2).stdout
        or "{}"
    )
    assert done == {}
    done = import_(town, "psychiatry-for-the-doctor", "--names", names, "--to", cards)
    assert "warning: it opens no sensitive record to Practitioner/doctor" in done.stderr
    shown = json.loads(done.stdout)
    assert (shown["base"], shown["exceptions"], shown["break-glass"]) == ("deny", 2, "policy")
    (card,) = shown["cards"]
    psychiatry = json.loads(names.read_text())["handles"]["label/PSY"]
    asked = ("--card", card, "--purpose", "TREAT", "--compartment", ALLERGY)
    assert json.loads(ask(town, *asked, "--label", psychiatry).stdout)["decision"] == "ALLOWED"
    denied = ask(town, *asked, "--label", "ff" * 16, expect=4)
    assert "E_LABEL" in json.loads(denied.stdout)["decision"]
    listed = run("consent", "show", card, *town.as_person("patient.wallet"), "--output", "json")
    (row,) = (row for row in json.loads(listed.stdout) if row["consent"] == shown["consent"])
    assert row["what"] == "nothing but normal records"
    log = run("wallet", "log", card, *town.as_person("patient.wallet"), "--output", "json")
    assert json.loads(log.stdout)[-1]["who"] == f"Practitioner/doctor ({doctor}) of {NAMES[1]}"


def test_a_reader_without_a_card_need_not_know_what_to_say(town, doctor):
    """F-05: a consent for everybody leaves out a time, of which a short request says nothing."""
    pid = town.enrol("private.wallet", "patient", NAMES[0])
    made = town.file("but-2020.json", json.dumps(consent(permit(deny(dataPeriod={"start": "2020", "end": "2020"})))))
    run("consent", "import", made, "--patient", "Patient/ann", *town.as_person("private.wallet", NAMES[0]))
    custodian = next(card.organisation for card in town.founding.genesis.cards if card.name == NAMES[0])

    def asked(*months, expect=0):
        kind = ("allergy", bytes(16), (bytes(16),), (), (bytes(16),), None)
        entries = (IndexEntry(RecordRef(bytes(16), place), *kind, month) for place, month in enumerate(months))
        index = town.file("some.index", ChartIndex(bytes.fromhex(pid), custodian, tuple(entries)).dump())
        reader = town.as_person("doctor.wallet", NAMES[1])
        return run("record", "ask", "--index", index, "--all", "--purpose", "TREAT", *reader, expect=expect).stderr

    assert "asking once more" in (found := asked(202101)) and "ALLOWED" in found
    assert (found := asked(202003, expect=4)).count("DENIED") == 2 and "ask for fewer" not in found
    assert "ask for fewer" in asked(202003, 202101, expect=4)
    assert "ALLOWED" in asked(*[202101] * 257), "more records than a request can name"


@pytest.mark.parametrize(
    ("example", "element"),
    [
        ("own-purpose", "Consent.provision.purpose[0]"),
        ("some-records", "Consent.provision.data[0].reference"),
        ("only-broken-glass", "Consent.policy[0].uri"),
    ],
)
def test_what_cannot_be_enforced_is_refused_by_its_element(town, names, example, element):
    """F-05: status 4, and the chain is not asked."""
    height = town.chain.height
    message = said(import_(town, example, "--names", names, expect=4))
    assert "E_UNENFORCEABLE" in message and element in message
    assert town.chain.height == height


def test_a_consent_without_an_end_says_how_it_ends(town, names):
    """People read that they can take it back; programs read what they always did."""
    file = town.file("endless.json", document("treatment").decode())
    whose = ("--patient", "Patient/ann", "--names", names, *town.as_person("patient.wallet"))
    assert re.search("^until +you take it back$", run("consent", "import", file, *whose).stdout, re.MULTILINE)
    assert json.loads(run("consent", "import", file, *whose, "--output", "json").stdout)["until"] == "never"


def test_the_last_word_counts(town, names):
    """F-06: a refusal ends the permission that came before, whose card then opens nothing; so does `inactive`."""
    cards = town.folder / "last word"
    allowed = json.loads(import_(town, "treatment", "--to", cards).stdout)
    asked = ("--purpose", "TREAT", "--compartment", ALLERGY)
    ask(town, "--card", allowed["cards"][0], *asked)
    refused = import_(town, "nothing", "--to", cards)
    assert "nobody may break the glass, not even in an emergency" in refused.stderr
    assert f"consent {allowed['consent']}" in refused.stderr and "earlier version and will be revoked" in refused.stderr
    assert "E_REVOKED" in json.loads(ask(town, "--card", allowed["cards"][0], *asked, expect=4).stdout)["decision"]
    inactive = town.file("inactive.json", json.dumps(KINDS["nothing"] | {"status": "inactive"}))
    end = ("consent", "import", inactive, "--patient", "Patient/ann", *town.as_person("patient.wallet"))
    ended = run(*end, "--output", "json")
    assert json.loads(ended.stdout)["ended"] == [json.loads(refused.stdout)["consent"]]
    assert "no consent in force was imported from Consent/of-ann" in said(run(*end, expect=2))


def test_an_old_file_in_place_of_a_newer_version_is_told(town):
    """F-06: what is imported last counts, and people mix up files."""
    town.enrol("files.wallet", "patient")
    whose = ("--patient", "Patient/ann", *town.as_person("files.wallet"))
    newer = town.file("newer.json", json.dumps(KINDS["nothing"] | {"dateTime": "2023-02-01"}))
    run("consent", "import", newer, *whose)
    assert "it is the later version" in run("consent", "import", town.file("old", document("treatment")), *whose).stderr


def test_a_newer_copy_of_a_record_is_excluded_or_told(town):
    """F-05: an exclusion reaches it; of a permission for the record the custodian hears that it does not."""
    pid = town.enrol("copies.wallet", "patient")

    def taken_in(value):
        subject = {"subject": {"reference": "Patient/ann"}, "valueString": value}
        record = town.file("alcohol.json", json.dumps({"resourceType": "Observation", "id": "alcohol"} | subject))
        return run("record", "ingest", "--without-release", record, "--patient", pid, *town.as_organisation()).stderr

    def granted(provision):
        names = town.file(f"{town.chain.height}.names")
        run("consent", "names", *town.as_organisation(), "--pid", pid, "--to", names)
        file = town.file("alcohol.consent", json.dumps(consent(provision)))
        whose = ("--patient", "Patient/ann", "--names", names, *town.as_person("copies.wallet"))
        return json.loads(run("consent", "import", file, *whose, "--output", "json").stdout)["consent"]

    alcohol = data("instance", "Observation/alcohol")
    assert "warning" not in taken_in("none")
    granted(permit(deny(**alcohol)))
    assert "warning" not in taken_in("a glass a day")
    only = granted(permit(**alcohol))
    assert f"consent {only} names records that now have newer copies" in taken_in("two glasses")


def test_what_a_new_consent_contradicts_is_said_and_can_be_kept(town):
    """F-06: before version 4, a refusal ends an older permission, whose card would still work on the chain."""
    one = town.file("one.json", json.dumps(KINDS["treatment"] | {"id": "one"}))
    other = town.file("other.json", json.dumps(consent(deny(**purposes("TREAT", "HPAYMT")), id="other")))
    whose = ("--patient", "Patient/ann", *town.as_person("patient.wallet"), "--output", "json")
    first = json.loads(run("consent", "import", one, *whose).stdout)["consent"]
    both = run("consent", "import", other, *whose, "--keep")
    assert f"consent {first}" in both.stderr and "stays in force" in both.stderr
    again = run("consent", "import", other, *whose)
    assert re.search(f"consent {first} .* contradicts the new one and will be revoked", again.stderr)
    refusal = json.loads(again.stdout)["consent"]
    assert re.search(f"consent {refusal} .* denies part of the new one", run("consent", "import", one, *whose).stderr)
    run("consent", "revoke", refusal, *town.as_person("patient.wallet"))


def test_a_grant_says_what_stands_against_it_before_it_is_signed(town):
    """F-06: it ends nobody else's consent, so the patient must know of the refusal and of the wider permission."""
    town.enrol("careful.wallet", "patient")
    person = town.as_person("careful.wallet")
    whose = ("--patient", "Patient/ann", *person, "--output", "json")
    grant = ("consent", "grant", *person, "--actor", "role:nurse", "--purpose", "TREAT", "--for", "7d", "--everything")

    def imported(kind):
        return json.loads(run("consent", "import", town.file("said.json", document(kind)), *whose).stdout)["consent"]

    permitted = imported("treatment")
    narrower = run(*grant, "--nothing-sensitive").stderr
    assert f"consent {permitted}" in narrower and "permits what the new one leaves out, and stays in force" in narrower
    assert narrower.index("permits what") < narrower.index("is in force")
    refused = imported("nothing")
    assert f"consent {refused}" in (said := run(*grant).stderr) and "denies part of the new one" in said


def test_a_mother_consents_for_her_child(town, patient):
    """F-30: entered by two organisations; the document is hers, the chart the child's."""
    mother = town.enrol("mother.wallet", "patient", NAMES[0])
    draft, signed = town.file("proxy.draft"), town.file("proxy.signed")
    proxy = ("--pid", patient, "--proxy", mother)
    run(
        *("consent", "proxy", "grant", *town.as_organisation(), *proxy, "--kind", "parent", "--power", "consent"),
        *("--until", "2040-01-01T00:00:00Z", "--evidence", EVIDENCE, "--with", NAMES[1], "--to", draft),
    )
    run("tx", "sign", draft, *town.as_organisation(NAMES[1]), "--to", signed)
    assert "ProxyGranted" in run("tx", "submit", signed, *town.as_organisation()).stdout
    message = said(import_(town, "for-a-child", "--pid", patient, wallet="mother.wallet", expect=4))
    assert "E_CAPACITY" in message, "the document has no end, and she is a parent until the child is of age"
    granted = run(
        *("consent", "grant", *town.as_person("mother.wallet"), "--as", "proxy", "--pid", patient),
        *("--actor", "role:physician", "--purpose", "TREAT", "--for", "7d", "--nothing-sensitive", "--everything"),
        *("--months", "2022-01..2022-12", "--record", f"{ALLERGY}/3", "--author", ROOM),
    )
    card = town.file("mother.card", granted.stdout)
    listed = run("consent", "show", card, *town.as_person("patient.wallet"), "--output", "json")
    what = next(row["what"] for row in json.loads(listed.stdout) if row["who"] == "any physician")
    assert what == "everything, of 1 single records only, of 1 authors only, from 2022-01 to 2022-12, nothing sensitive"
    asked = ("--card", card, "--purpose", "TREAT", "--compartment", ALLERGY, "--months", "2022-03")
    assert json.loads(ask(town, *asked, "--author", ROOM).stdout)["decision"] == "ALLOWED"
    ask(town, *asked, "--record", f"{ALLERGY}/4", "--name-records", expect=4)
    assert json.loads(ask(town, *asked, "--record", f"{ALLERGY}/3", "--name-records").stdout)["decision"] == "ALLOWED"
    revoked = run("consent", "proxy", "revoke", *town.as_person("mother.wallet"), *proxy)
    assert "ProxyRevoked" in revoked.stdout


def test_a_death_is_marked_by_two(town):
    """F-30: a draft by the custodian that a second organisation cosigns."""
    pid = town.enrol("old.wallet", "patient", NAMES[0])
    draft, signed = town.file("death.draft"), town.file("death.signed")
    mark = ("consent", "deceased", *town.as_organisation(), "--pid", pid, "--evidence", EVIDENCE)
    assert "E_COSIGNERS" in said(run(*mark, expect=4))
    run(*mark, "--with", NAMES[2], "--to", draft)
    run("tx", "sign", draft, *town.as_organisation(NAMES[2]), "--to", signed)
    assert "DeceasedMarked" in run("tx", "submit", signed, *town.as_organisation()).stdout


def test_broken_glass_is_signed_by_two_listed_and_reviewed(town, patient, doctor):
    """F-15: request, second signature, review within 72 hours."""
    room = ("--role", "paramedic", "--break-glass-group", ROOM)
    run("identity", "credential", *town.as_organisation(NAMES[1]), "--subject", doctor, *room)
    emergency = ("--pid", patient, "--purpose", "BTG", "--compartment", ALLERGY, "--reason", "unconscious")
    assert "E_COSIGNERS" in json.loads(ask(town, *emergency, expect=4).stdout)["decision"]
    draft, signed = town.file("btg.draft"), town.file("btg.signed")
    ask(town, *emergency, "--with", NAMES[1], "--to", draft)
    run("tx", "sign", draft, *town.as_organisation(NAMES[1]), "--to", signed)
    events = json.loads(run("tx", "submit", signed, *town.as_organisation(NAMES[1]), "--output", "json").stdout)[
        "events"
    ]
    assert [event["event"] for event in events] == ["AccessDecided", "BreakGlassUsed"]
    custodian = town.as_organisation()
    (row,) = json.loads(run("access", "reviews", *custodian, "--output", "json").stdout)
    assert (row["access"], row["organisation"], row["overdue"]) == (events[0]["access_id"], NAMES[1], False)
    assert json.loads(run("access", "reviews", "--overdue", *custodian, "--output", "json").stdout) == []
    verdict = ("access", "review", row["access"], "--verdict", "justified", "--note", "was alone")
    assert "E_ROLE" in said(run(*verdict, *town.as_organisation(NAMES[1]), expect=4)), "it was the second signature"
    assert row["opening"] == row["access"]
    done = run(*verdict, "--opening", *custodian)
    assert "BreakGlassReviewed" in done.stdout and "salt" in done.stderr
    assert json.loads(run("access", "reviews", *custodian, "--output", "json").stdout) == []


@pytest.mark.parametrize("months", ["2022-13", "2022-02..2022-01", "2022-01..2022-02..2022-03", "x"])
def test_months_are_spelled_by_year_and_month(town, patient, months):
    """Status 2."""
    given = ("--actor", "role:nurse", "--purpose", "TREAT", "--for", "1h", "--everything", "--months", months)
    run("consent", "grant", *town.as_person("patient.wallet"), *given, expect=2)


def test_labels_are_granted_by_their_codes(town, doctor):
    """F-05: a code brings along the labels below it, and those that records have only because of it."""
    town.enrol("coded.wallet", "patient")
    handles = {code: bytes([number]) * 16 for number, code in enumerate(sorted({"R", "r", *SENSITIVE}))}
    file = town.file("coded.names", Names({}, {f"label/{code}": one for code, one in handles.items()}).dump())
    grant = ("consent", "grant", "--actor", f"person:{doctor}", "--purpose", "TREAT", "--everything", "--for", "1d")
    grant += tuple(town.as_person("coded.wallet"))
    assert "needs --names" in said(run(*grant, "--label", "SUD", expect=2))
    for option, statuses in (("--label", (0, 4)), ("--except-label", (4, 0))):
        card = town.file("coded.card", run(*grant, option, "sud", "--names", file).stdout)
        for code, status in zip(("ETHUD", "HIV"), statuses, strict=True):
            labelled = ("--label", handles[code].hex(), "--label", handles["r"].hex())
            ask(town, "--card", card, "--purpose", "TREAT", "--compartment", ALLERGY, *labelled, expect=status)
