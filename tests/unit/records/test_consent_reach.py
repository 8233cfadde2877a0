"""What a FHIR Consent names is what it reaches: for every type of R4, nothing more and nothing less (F-05).

The chart has two records of each type, of which only one is by the doctor, of the visit, and of 2022.
`tests/support/r4.py` says where a type has such an element, and so what the right answer is.
"""

import dataclasses
import json
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

import pytest
from msgspec.structs import replace

from p2pledger.custodian.ingest.exclusions import consents_missing_copies, excluded, excluded_months
from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.consent.evaluator import judge
from p2pledger.health.consent.record_versions import meaning
from p2pledger.health.fhir.compartments import only_class_of
from p2pledger.health.key_release.scope_check import check_declared
from p2pledger.health.records.commitments import RecordRef
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import ChainId, Height
from p2pledger.records.attached_files import attached_files
from p2pledger.records.audit.consent_exceptions import exceptions
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.consent_documents import ConsentingPatient, PreparedConsent, grant_of_document
from p2pledger.records.consent_names import Names, names_of, with_files
from p2pledger.records.manifest import HandleName, Manifest
from p2pledger.records.multi_month import lasting
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.reader import ask_for
from p2pledger.records.vault import Vault
from p2pledger.wallet.keyring import Custodian, Patient, PersonKeys
from tests.support.client import second_opinion
from tests.support.consents import ANN, consent, data, deny, labels, permit, purposes
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.r4 import TYPES, resource

PID, HOUSE = id16("ann"), id16("Berg")
CUSTODIAN = Custodian.of_box_seed(HOUSE, hash32("box"))
THIS = data("instance", "Observation/this")
READER = PersonKeys(id16("Tal"), id16("reader"), key("reader"), BoxKey(hash32("reader")))
PSY = {"meta": {"security": labels("PSY")["securityLabel"]}}


class Chart:
    """Files that were taken in one after the other, and what consents decide about their records."""

    def __init__(
        self, *files: list[dict[str, Any]], held: Sequence[Consent] = (), tells_reasons: bool = False, source: str = ""
    ) -> None:
        """`held` are the consents that stand on the chain meanwhile; `tells_reasons`: it has rules 2."""
        self._held, self.vault = held, Vault(MemoryStore(), CUSTODIAN.box)
        self._tells_reasons, self._source = tells_reasons, source
        self.manifests = [self._taken_in(resources) for resources in files]
        names = names_of(
            CUSTODIAN, PID, self.manifests, lasting(self.vault, self.manifests), tells_reasons=tells_reasons
        )
        self.names: Names = with_files(names, CUSTODIAN, self.manifests, attached_files(self.vault, self.manifests))

    def _taken_in(self, resources: list[dict[str, Any]]) -> Manifest:
        people = [{"resourceType": "Patient", "id": "ann"}, *resources]
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in people]}
        if self._source:
            bundle["link"] = [{"relation": "self", "url": self._source}]
        origin = IngestContext(
            CUSTODIAN,
            received=datetime(2026, 12, 1, tzinfo=UTC),
            excluded={PID: excluded(self._held)},
            excluded_months={PID: excluded_months(self._held)},
            tells_reasons=self._tells_reasons,
        )
        patient = Patient(PID, BoxKey(hash32("ann")).public)
        prepared = prepare_bundle(json.dumps(bundle).encode(), origin, patient)
        self.vault.put_batch(prepared.manifest.batch_id, prepared.sealed_manifest, prepared.objects)
        return prepared.manifest

    def opens(self, provision: dict[str, Any], name: str) -> bool:
        """Whether the consent lets a reader have the record; of several copies all, or none."""
        granted = self.granted(provision)
        (decision,) = {self.decided(granted, entry) for entry in self.found(name)}
        return decision

    def granted(self, provision: dict[str, Any]) -> Consent:
        """The consent, as these names have it."""
        return Consent(self.made(provision).operation, Height(1))

    def made(self, provision: dict[str, Any]) -> PreparedConsent:
        """The same with its card."""
        subject = ConsentingPatient(ANN, PID, HOUSE)
        return grant_of_document(json.dumps(consent(provision)).encode(), subject, self.names, "deny")

    def found(self, name: str) -> Iterator[IndexEntry]:
        """All copies of a record."""
        for manifest in self.manifests:
            for entry, leaf in zip(manifest.entries, manifest.leaves(), strict=True):
                if f"{entry.resource_type}/{entry.resource_id}" == name:
                    assert leaf.resource_class is not None
                    yield IndexEntry(
                        *(manifest.ref(entry.index), entry.resource_class, leaf.resource_class, leaf.compartments),
                        *(leaf.labels, leaf.authors, leaf.encounter, leaf.month),
                    )

    def decided(self, granted: Consent, entry: IndexEntry) -> bool:
        """Whether it lets a reader have this very copy."""
        index = ChartIndex(PID, HOUSE, (entry,))
        request, _ = ask_for(READER, ChainId(hash32("chain")), index, "TREAT", 2**50, declared=True, by_name=True)
        (leaf,) = (
            leaf for manifest in self.manifests for leaf in manifest.leaves() if manifest.ref(leaf.index) == entry.ref
        )
        assert check_declared(request, entry.ref, leaf) == Code.OK
        granted = meaning(granted, request.labels)
        decision = judge(granted, request, None, granted.terms.valid_from_ms) == Code.OK
        assert second_opinion.allows(granted.terms, request) == decision
        return decision


@pytest.fixture(scope="module")
def chart() -> Chart:
    return Chart(
        [
            one
            for kind in TYPES
            for one in (
                resource(kind, "this", "Practitioner/doctor", "Encounter/visit", "2022-03-05"),
                resource(kind, "that", "Practitioner/other", "Encounter/other", "2021-07-01") | PSY,
            )
        ]
    )


@pytest.mark.slow
@pytest.mark.parametrize("kind", TYPES)
def test_a_consent_reaches_exactly_what_it_names(chart: Chart, kind: str) -> None:
    """By record, author, encounter, date and label: what permits opens it alone, what denies all but it. I-6."""
    by, within, when = (element != "-" for element in TYPES[kind])
    for named, is_told in (
        (data("instance", f"{kind}/this"), True),
        (data("authoredby", "Practitioner/doctor"), by),
        (data("related", "Encounter/visit"), within),
        ({"dataPeriod": {"start": "2022-01-01", "end": "2022-12-31"}}, when),
    ):
        only, but = permit(**named), permit(deny(**named))
        assert (chart.opens(only, f"{kind}/this"), chart.opens(only, f"{kind}/that")) == (is_told, False), named
        assert (chart.opens(but, f"{kind}/this"), chart.opens(but, f"{kind}/that")) == (not is_told, True), named
    for sensitive in (permit(**labels("N")), permit(deny(**labels("PSY")))):
        assert (chart.opens(sensitive, f"{kind}/this"), chart.opens(sensitive, f"{kind}/that")) == (True, False)


def test_a_permission_for_one_reason_opens_no_sensitive_record() -> None:
    """F-05: with `R` it would open what is restricted for a further reason, which looks the same on the chain."""
    for_two_reasons = {"meta": {"security": labels("PSY", "VIP")["securityLabel"]}}
    chart = Chart([observation("one") | PSY, observation("two") | for_two_reasons, observation("normal")])
    names = ("Observation/one", "Observation/two", "Observation/normal")
    one, two, _ = (entry for name in names for entry in chart.found(name))
    assert dataclasses.replace(one, ref=two.ref) == two
    assert [chart.opens(permit(**labels("N", "PSY")), name) for name in names] == [False, False, True]
    named = permit(**data("instance", "Observation/one"))
    assert [chart.opens(named, name) for name in names] == [True, False, False]


def test_under_rules_2_a_permission_for_one_reason_opens_what_has_no_other() -> None:
    """F-05: whoever denies or permits all that is sensitive means it with every reason."""
    marks = {"psychiatry": ["PSY"], "restricted": ["R", "PSY"], "notes": ["PSYTHPN"], "two": ["PSY", "VIP"]}
    marks |= {"HIV": ["PSY", "HIV"], "unnamed": ["R"], "normal": ["N"]}
    records = [
        observation(name) | {"meta": {"security": labels(*codes)["securityLabel"]}} for name, codes in marks.items()
    ]
    chart = Chart(records, tells_reasons=True)

    def opened(provision: dict[str, Any]) -> set[str]:
        return {name for name in marks if chart.opens(provision, f"Observation/{name}")}

    assert opened(permit(**labels("N", "PSY"))) == {"psychiatry", "restricted", "normal"}
    assert opened(permit(**labels("N", "PSYTHPN"))) == {"notes", "normal"}
    assert opened(permit(**labels("N"))) == opened(permit(deny(**labels("R")))) == {"normal"}
    assert opened(permit(deny(**labels("PSY")))) == {"unnamed", "normal"}
    assert opened(permit(**labels("N", "R"))) == opened(permit()) == {*marks}


@pytest.mark.slow
@pytest.mark.parametrize("kind", TYPES)
def test_a_class_is_a_type_or_refused(chart: Chart, kind: str) -> None:
    """A type that shares its class with others cannot be told apart on the chain."""
    named = {"class": [{"system": "http://hl7.org/fhir/resource-types", "code": kind}]}
    if only_class_of(kind) is None:
        with pytest.raises(Rejected, match=r"E_UNENFORCEABLE: Consent.provision.class\[0\]"):
            chart.opens(permit(**named), f"{kind}/this")
        return
    assert [one for one in TYPES if chart.opens(permit(**named), f"{one}/this")] == [kind]
    assert [one for one in TYPES if not chart.opens(permit(deny(**named)), f"{one}/this")] == [kind]


def observation(name: str, **parts: Any) -> dict[str, Any]:
    return {"resourceType": "Observation", "id": name, **parts}


ROLE = {
    "resourceType": "PractitionerRole",
    "id": "role",
    "practitioner": {"reference": "Practitioner/doctor"},
    "organization": {"reference": "Organization/clinic"},
}
LICENCE = {"system": "https://licences.example", "value": "4711"}
CONTAINED = {"resourceType": "Practitioner", "id": "inside", "identifier": [LICENCE]}
DOCTOR = {"resourceType": "Practitioner", "id": "doctor", "identifier": [LICENCE]}


@pytest.mark.parametrize(
    "maker",
    [
        {"performer": [{"reference": "PractitionerRole/role"}]},
        {"performer": [{"reference": "https://fhir.example/r4/Practitioner/doctor/_history/3"}]},
        {"performer": [{"identifier": LICENCE}]},
        {"performer": [{"reference": "Practitioner?identifier=https://licences.example|4711"}]},
        {"performer": [{"reference": "#inside"}], "contained": [CONTAINED]},
        {"note": [{"text": "x", "authorReference": {"reference": "Practitioner/doctor"}}]},
    ],
)
def test_an_author_is_the_same_person_in_every_role_and_spelling(maker: dict[str, Any]) -> None:
    """F-05: whoever excludes the doctor means everything that the doctor wrote."""
    chart = Chart([DOCTOR, ROLE, observation("this", **maker), observation("that")])
    named = data("authoredby", "Practitioner/doctor")
    assert chart.opens(permit(**named), "Observation/this") and not chart.opens(permit(**named), "Observation/that")
    but = permit(deny(**named))
    assert chart.opens(but, "Observation/that") and not chart.opens(but, "Observation/this")


def test_an_organisation_is_excluded_with_those_who_write_in_its_name() -> None:
    """F-05."""
    chart = Chart([DOCTOR, ROLE, observation("this", performer=[{"reference": "PractitionerRole/role"}])])
    assert not chart.opens(permit(deny(**data("authoredby", "Organization/clinic"))), "Observation/this")


@pytest.mark.parametrize("maker", [{"display": "Dr Miller"}, {"reference": "PractitionerRole/of-another-file"}])
def test_an_author_whom_nobody_can_tell_is_excluded_with_each(maker: dict[str, Any]) -> None:
    """F-05: it may be the one whom the patient means. Nor does a permission for somebody extend to it."""
    known = observation("that", performer=[{"reference": "Practitioner/doctor"}])
    chart = Chart([known, observation("x", performer=[maker])])
    named = data("authoredby", "Practitioner/doctor")
    assert not chart.opens(permit(deny(**named)), "Observation/x") and not chart.opens(permit(**named), "Observation/x")


def test_an_encounter_is_excluded_with_itself_and_all_that_may_belong_to_it() -> None:
    """F-05: a letter of two encounters is hidden with either; what belongs to none is not."""
    visits = [{"resourceType": "Encounter", "id": name} for name in ("visit", "other", "third")]
    both = [{"reference": "Encounter/visit"}, {"reference": "Encounter/other"}]
    letter = {"resourceType": "DocumentReference", "id": "letter", "context": {"encounter": both}}
    chart = Chart([*visits, letter, observation("of-none")])
    but = permit(deny(**data("related", "Encounter/visit")))
    assert not chart.opens(but, "Encounter/visit") and not chart.opens(but, "DocumentReference/letter")
    assert chart.opens(but, "Encounter/other") and chart.opens(but, "Observation/of-none")
    assert chart.opens(but, "Patient/ann")


def test_a_stay_is_all_of_its_parts() -> None:
    """F-05: who excludes a stay means its wards, too; a ward alone cannot be told apart on the chain."""
    ward = {"resourceType": "Encounter", "id": "ward", "partOf": {"reference": "Encounter/stay"}}
    here = observation("here", encounter={"reference": "Encounter/ward"})
    chart = Chart([{"resourceType": "Encounter", "id": "stay"}, ward, here, observation("of-none")])
    but = permit(deny(**data("related", "Encounter/stay")))
    assert [chart.opens(but, name) for name in ("Encounter/ward", "Observation/here")] == [False, False]
    assert chart.opens(but, "Observation/of-none")
    with pytest.raises(Rejected, match=r"E_UNENFORCEABLE: .*Encounter/ward"):
        chart.granted(permit(deny(**data("related", "Encounter/ward"))))


def test_a_ward_that_comes_after_its_records_is_a_part_of_its_stay() -> None:
    """F-05: the records name the ward, which nobody knew for one at the time."""
    here = observation("here", encounter={"reference": "Encounter/ward"})
    ward = {"resourceType": "Encounter", "id": "ward", "partOf": {"reference": "Encounter/stay"}}
    chart = Chart([here, observation("of-none")], [ward, {"resourceType": "Encounter", "id": "stay"}])
    stay = data("related", "Encounter/stay")
    assert not chart.opens(permit(deny(**stay)), "Observation/here") and chart.opens(permit(**stay), "Observation/here")
    assert chart.opens(permit(deny(**stay)), "Observation/of-none")
    with pytest.raises(Rejected, match=r"E_UNENFORCEABLE: .*Encounter/ward"):
        chart.granted(permit(deny(**data("related", "Encounter/ward"))))


def during(start: str, end: str) -> dict[str, Any]:
    return {"dataPeriod": {"start": start, "end": end}}


LONG = [
    observation("stay", effectivePeriod={"start": "2026-01-10", "end": "2026-06-20"}),
    observation("begun", effectivePeriod={"start": "2026-01-10"}),
    observation("year", effectiveDateTime="2026"),
    {"resourceType": "Condition", "id": "ill", "onsetDateTime": "2026-01", "abatementDateTime": "2026-04"},
    observation("january", effectiveDateTime="2026-01-10"),
    observation("july", effectiveDateTime="2026-07-10"),
]


@pytest.mark.slow
@pytest.mark.parametrize("is_later", [False, True])
def test_an_excluded_time_reaches_what_began_before_it_and_lasted_into_it(is_later: bool) -> None:
    """F-05: on the chain a record has one month. That holds for records that come after the consent as well."""
    before = Chart(LONG)

    def hidden(start: str, end: str) -> list[str]:
        granted = before.granted(permit(deny(**during(start, end))))
        chart = Chart(LONG, held=[granted]) if is_later else before
        names = [f"{one['resourceType']}/{one['id']}" for one in LONG]
        return [
            name.split("/")[1] for name in names for entry in chart.found(name) if not chart.decided(granted, entry)
        ]

    assert hidden("2026-03", "2026-03") == ["stay", "begun", "year", "ill"]
    assert hidden("2026-05", "2026-06") == ["stay", "begun", "year"]
    assert hidden("2025-01", "2025-12") == []
    assert hidden("2027-01", "2027-12") == ["begun"]
    assert hidden("2026-01", "2026-01") == ["stay", "begun", "year", "ill", "january"]


def test_a_names_file_keeps_what_lasted() -> None:
    """F-05: its custodian writes it, and the patient's wallet reads it."""
    names = Chart(LONG).names
    assert Names.load(names.dump()) == names and len(names.lasting) == 4
    for broken in ({"months": [202601]}, {"record": "00"}, {"labels": None}, None):
        document = json.loads(names.dump())
        document["lasting"] = broken and [document["lasting"][0] | broken]
        with pytest.raises(InvalidInput, match="names file: 'lasting' is malformed"):
            Names.load(json.dumps(document))


def test_an_excluded_time_is_said_as_one() -> None:
    """F-75: also without the card, the patient need not know how the chain has it."""
    terms = Chart([]).granted(permit(deny(**during("2026-03", "2026-04")))).terms
    assert len(terms.exceptions) == 2 and exceptions(terms, None) == "records from 2026-03 to 2026-04"


def test_a_permitted_time_reaches_what_began_in_it() -> None:
    """F-05: the chain cannot say more, and so the reading is that which opens less."""
    chart = Chart(LONG)
    assert not chart.opens(permit(**during("2026-03", "2026-03")), "Observation/stay")
    assert chart.opens(permit(**during("2026-01", "2026-12")), "Observation/stay")


def test_an_excluded_time_of_one_author_leaves_others_alone() -> None:
    """F-05."""
    this, that = (
        observation(name, effectiveDateTime="2026-03-01", performer=[{"reference": f"Practitioner/{by}"}])
        for name, by in (("this", "doctor"), ("that", "other"))
    )
    but = permit(deny(**data("authoredby", "Practitioner/doctor"), **during("2026-03", "2026-03")))
    chart = Chart([this, that])
    assert chart.opens(but, "Observation/that") and not chart.opens(but, "Observation/this")


@pytest.mark.parametrize(
    "provision",
    [
        permit(deny(**during("2026-03", "2026-04"))),
        permit(deny(**during("2026-03", "2026-04"), **data("authoredby", "Practitioner/doctor"))),
        permit(deny(**data("instance", "Observation/july"))),
        permit(**during("2026-07", "2026-07")),
    ],
)
def test_a_request_says_what_the_consent_on_its_card_is_about(provision: dict[str, Any]) -> None:
    """F-05: so the reader gets what is permitted without knowing what to say; of the rest it says nothing."""
    hers = observation("hers", performer=[{"reference": "Practitioner/doctor"}], effectiveDateTime="2026-03-01")
    chart = Chart([*LONG, hers])
    (card,), granted = chart.made(provision).cards, chart.granted(provision)
    for name in ("Observation/january", "Observation/july", "Observation/stay", "Observation/hers"):
        for entry in chart.found(name):
            index = ChartIndex(PID, HOUSE, (entry,))
            request, _ = ask_for(READER, ChainId(hash32("chain")), index, "TREAT", 2**50, card=card)
            is_permitted = judge(granted, replace(request, actor_opening=None), None, 2**45) == Code.OK
            assert is_permitted == chart.decided(granted, entry), name
    plain, _ = ask_for(READER, ChainId(hash32("chain")), index, "TREAT", 2**50, card=chart.made(permit()).cards[0])
    assert (plain.months, plain.records, plain.authors, plain.classes) == (None, (), (), ())


@pytest.mark.parametrize("about", [THIS, data("authoredby", "Practitioner/doctor"), data("related", "Encounter/visit")])
def test_a_long_chart_is_asked_for_although_its_consent_names_records(chart: Chart, about: dict[str, Any]) -> None:
    """F-05: here for another purpose only. A request has no room for as many names as the chart has."""
    provision = permit(deny(**about, **purposes("HOPERAT")))
    (entry,) = chart.found("Observation/this")
    entries = tuple(
        dataclasses.replace(entry, ref=RecordRef(entry.ref.batch_id, number), authors=(name,), encounter=name)
        for number in range(257)
        for name in [number.to_bytes(16)]
    )
    card, index = chart.made(provision).cards[0], ChartIndex(PID, HOUSE, entries)
    request, _ = ask_for(READER, ChainId(hash32("chain")), index, "TREAT", 2**50, card=card)
    assert judge(chart.granted(provision), replace(request, actor_opening=None), None, 2**45) == Code.OK


def test_what_lasted_into_an_excluded_time_is_excluded_as_far_as_it_is_meant() -> None:
    """F-05: by author, class, label and record, as what began in it."""
    long = {"effectivePeriod": {"start": "2026-01-10", "end": "2026-06-20"}}
    chart = Chart(
        [
            observation("this", performer=[{"reference": "Practitioner/doctor"}], **long),
            observation("that", performer=[{"reference": "Practitioner/other"}], **long) | PSY,
            {"resourceType": "AllergyIntolerance", "id": "nuts", "onsetPeriod": long["effectivePeriod"]},
        ]
    )
    names, march = ("Observation/this", "Observation/that", "AllergyIntolerance/nuts"), during("2026-03", "2026-03")
    for meant, hidden in (
        (data("authoredby", "Practitioner/doctor"), names[:1]),
        (labels("PSY"), names[1:2]),
        ({"class": [{"system": "http://hl7.org/fhir/resource-types", "code": "AllergyIntolerance"}]}, names[2:]),
        (THIS, names[:1]),
        ({}, names),
    ):
        but = permit(deny(**meant, **march))
        assert [name for name in names if not chart.opens(but, name)] == list(hidden), meant


def test_times_are_excluded_one_by_one() -> None:
    """F-05: what lasted into one that somebody has excluded is open to whom another one is closed."""
    stay = observation("stay", effectivePeriod={"start": "2026-01-10", "end": "2026-02-20"})
    before = Chart([])
    february, july = (before.granted(permit(deny(**during(month, month)))) for month in ("2026-02", "2026-07"))
    after = Chart([stay], held=[february, july])
    (entry,) = after.found("Observation/stay")
    assert (after.decided(february, entry), after.decided(july, entry)) == (False, True)
    (manifest,) = after.manifests
    assert manifest.without([0]).root() == manifest.without([1]).root() == manifest.root()


def test_more_lasting_records_than_a_consent_can_name_are_refused_with_what_to_do() -> None:
    """F-05."""
    chart = Chart([observation("stay", effectivePeriod={"start": "2026-01-10"})])
    (stay,) = chart.names.lasting
    many = [dataclasses.replace(stay, record=number.to_bytes(16)) for number in range(897)]
    march = permit(deny(**during("2026-03", "2026-03")))
    chart.names = dataclasses.replace(chart.names, lasting=tuple(many[1:]))
    assert len(chart.granted(march).terms.exceptions) == 16
    chart.names = dataclasses.replace(chart.names, lasting=tuple(many))
    with pytest.raises(Rejected, match=r"E_UNENFORCEABLE.* 897 records .* 896.* 'p2pledger record reseal --excluding"):
        chart.granted(march)
    for marked in (202603, 0):  # for this time, or for every time
        prepared = tuple(dataclasses.replace(one, marked=(marked,)) for one in many)
        chart.names = dataclasses.replace(chart.names, lasting=prepared)
        assert len(chart.granted(march).terms.exceptions) == 2


def test_what_lasted_into_many_excluded_times_is_excluded_with_each() -> None:
    """F-05: a leaf has no room for as many marks."""
    stay = observation("stay", effectivePeriod={"start": "2020-01-10"})
    held = [Chart([]).granted(permit(deny(**during(f"{year}-02", f"{year}-02")))) for year in range(2021, 2036)]
    after = Chart([stay], held=held)
    (entry,) = after.found("Observation/stay")
    assert len(entry.compartments) == 2 and {after.decided(one, entry) for one in held} == {False}


def test_a_record_is_all_of_its_copies_and_versions() -> None:
    """F-05: next week's export has it again, changed or not."""
    chart = Chart(*([observation("this", status=status), observation("that")] for status in ("preliminary", "final")))
    named = data("instance", "Observation/this")
    assert chart.opens(permit(**named), "Observation/this") and not chart.opens(permit(**named), "Observation/that")
    but = permit(deny(**named))
    assert chart.opens(but, "Observation/that") and not chart.opens(but, "Observation/this")
    assert Names.load(chart.names.dump()) == chart.names


@pytest.mark.parametrize(
    "named",
    [THIS, data("authoredby", "Practitioner/7"), data("related", "Encounter/7")],
)
def test_a_permission_for_what_two_servers_call_alike_is_refused(named: dict[str, Any]) -> None:
    """F-05: a FHIR reference does not say which of them it means. An exclusion means both."""
    own = {"performer": [{"reference": "Practitioner/7"}], "encounter": {"reference": "Encounter/7"}}
    chart = Chart(*([observation("this", meta={"source": f"urn:{house}"}, **own)] for house in ("south", "north")))
    with pytest.raises(Rejected, match=r"E_UNENFORCEABLE.*/(this|7) from each of several servers"):
        chart.granted(permit(**named))
    assert not chart.opens(permit(deny(**named)), "Observation/this")


def test_an_id_that_is_drawn_means_the_same_everywhere() -> None:
    """F-05: so a permission for its author reaches what she wrote, whichever server sends it."""
    her = "Practitioner/6b9df4a8-9f04-4f58-9d0a-4ad4a1f6d0c7"
    own = {"performer": [{"reference": her}]}
    chart = Chart(*([observation("this", meta={"source": f"urn:{house}"}, **own)] for house in ("south", "north")))
    assert chart.opens(permit(**data("authoredby", her)), "Observation/this")


@pytest.mark.slow
def test_a_record_that_comes_every_night_is_excluded_with_all_copies() -> None:
    """F-05: one exception on the chain holds 64 records."""
    chart = Chart(*([observation("this", status=str(night))] for night in range(70)))
    granted = chart.granted(permit(deny(**THIS)))
    first, *_, last = chart.found("Observation/this")
    assert not chart.decided(granted, first) and not chart.decided(granted, last)
    assert [len(one.records) for one in granted.terms.exceptions] == [64, 6, 0]


def test_a_role_in_a_record_of_release_0_1_0_is_excluded_with_each_author() -> None:
    """F-05: that release kept the role's name alone, and nothing of records without an encounter."""
    chart = Chart([observation("this", performer=[{"reference": "Practitioner/doctor"}])])
    (manifest,) = chart.manifests
    role = HandleName(CUSTODIAN.handle(PID, "author", "PractitionerRole/1"), "author", "PractitionerRole/1")
    old = tuple(replace(entry, authors=("PractitionerRole/1",), encounter=None) for entry in manifest.entries)
    chart.manifests = [replace(manifest, entries=old, handles=(*manifest.handles, role))]
    chart.names = names_of(CUSTODIAN, PID, [manifest, *chart.manifests])
    assert not chart.opens(permit(deny(**data("authoredby", "Practitioner/doctor"))), "Observation/this")
    assert chart.opens(permit(), "Observation/this")


def test_a_copy_that_comes_after_the_consent_is_excluded_as_well() -> None:
    """F-05: the custodian knows from the chain which records to mark; others do not change."""
    files = [[observation("this", status=status), observation("that")] for status in ("preliminary", "final")]
    before = Chart(files[0])
    but, only = (before.granted(one) for one in (permit(deny(**THIS)), permit(**THIS)))
    after = Chart(*files, held=[but])
    assert {after.decided(but, entry) for entry in after.found("Observation/this")} == {False}
    assert {after.decided(but, entry) for entry in after.found("Observation/that")} == {True}
    assert {len(entry.compartments) for entry in after.found("Observation/that")} == {1}
    assert consents_missing_copies([but, only, after.granted(permit(**THIS))], after.manifests, 0) == [
        only.terms.consent_id
    ]
    assert consents_missing_copies([but, only], before.manifests, 0) == []
    assert consents_missing_copies([but], Chart(*files).manifests, 0) == [but.terms.consent_id], (
        "it was not known at the time"
    )


def test_erasing_a_copy_leaves_the_others_marked() -> None:
    """F-26: the batch still has its root."""
    held = [Chart([observation("this")]).granted(permit(deny(**THIS)))]
    made = {"meta": {"source": "urn:south"}}
    (manifest,) = Chart([observation("this", status="final", **made), observation("that")], held=held).manifests
    assert manifest.without([2]).root() == manifest.without([1]).root() == manifest.root()
    assert (manifest.without([2]).sources, manifest.without([1]).sources) == ({1: "from urn:south"}, {})
