"""A minimal case for each known or fixed fault, by the fault's name. `test_known_faults.py` runs them."""

from dataclasses import replace

from tests.privacy.oracle.consents import Consent, Merge, Selection
from tests.privacy.oracle.queries import Create, Everything, Ledger, Open, Query, Read, Search, Summary
from tests.privacy.oracle.readers import Caller, RoleLimits, Scope
from tests.privacy.oracle.records import OURS, THEIRS, Chart, Link, Record, record_id
from tests.privacy.oracle.state import Settings, State
from tests.privacy.oracle.steps import Ask, Case, Depart, Fail, Grant, Join, Part, Revoke, Step, Store, Wait

_DOCTOR = Caller("dr-weber")
_ANN, _TWIN, _THEIR_ANN = Chart("ann", OURS, "ann"), Chart("twin", OURS, "twin"), Chart("ann-at-lake", THEIRS, "ann")
_OVERLAY, _VAULT, _MERGED, _OPEN = Settings(), Settings("vault"), Settings("merged"), Settings(policy="basic-normal")


def _record(kind: str, number: int, *links: Link, **more: object) -> Record:
    return replace(Record(kind, record_id(number), "ann", day=f"2022-03-{number:02}", links=links), **more)


def _case(settings: Settings, records: list[Record], *steps: Step | Consent | Query, charts: tuple = (_ANN,)) -> Case:
    """A consent among the steps is granted, and a query is asked by a doctor."""
    patients = [Record("Patient", one.id, one.id, one.site) for one in charts]
    taken = (Grant(x) if isinstance(x, Consent) else Ask(_DOCTOR, x) if isinstance(x, Query) else x for x in steps)
    return Case(State(settings, charts, (*patients, *records)), tuple(taken))


def _merged(*steps: Step | Consent | Query) -> Case:
    return _case(_OVERLAY, [_RESULT], *steps, charts=(_ANN, _TWIN))


_NORMAL, _ALL = Consent(1, "ann", reader=OURS), Consent(1, "ann", reader=OURS, labels=None)
_RESULT, _SECRET = _record("Observation", 1, category="vital-signs"), _record("Observation", 2, label="PSY")
_RESULTS = Search("Observation", "ann")
_WITHOUT_RESULT = Consent(2, "ann", reader=OURS, excludes=Selection("record", _RESULT.name))
_OBJECTION, _LINKS = Consent(2, "twin", "objection"), Merge(3, "ann", "twin", "links")
_FILE = _record("Binary", 3, day=None)
_MEDICINE = _record("Medication", 3, day=None, chart=None, label="PSY")
_PRESCRIPTION = _record("MedicationRequest", 4, Link("medicationReference", _MEDICINE.name))
_VISIT = _record("Encounter", 3)
_AT_THE_VISIT = Link("encounter", _VISIT.name)
_ONE_YEAR = (("physician", RoleLimits(months=12)),)
_LABORATORY, _OTHER_TYPES = (
    Scope("user", "Observation", "s", "laboratory"),
    ("Patient", "MedicationRequest", "Medication"),
)
_THEIRS = {"site": THEIRS, "chart": _THEIR_ANN.id}

_GLASS, _UNSETTLED = replace(_DOCTOR, purpose="BTG"), replace(_ALL, number=2, is_signed_elsewhere=True)
_WITHOUT_VISIT, _AT_THE_DESK = Consent(4, "ann", excludes=Selection("visit", _VISIT.name)), Merge(3, "ann", "twin")
_SEPARATED = Join(_AT_THE_DESK), Part(_AT_THE_DESK.number), _WITHOUT_VISIT, Wait(2)
_OF_THE_VISIT = _record("Observation", 4, _AT_THE_VISIT, arrival=1)
_PANEL = _record("Observation", 5, Link("hasMember", _RESULT.name))
_REPORT = _record("DiagnosticReport", 6, _AT_THE_VISIT, Link("result", _PANEL.name))


def _open_vault(*fragile: Record) -> Settings:
    return Settings("vault", "basic-normal", fragile=tuple((one.id, 1) for one in fragile))


def _ingest(old: Record, *links: Link) -> Store:
    """Send a record again, with only these links."""
    return Store((replace(old, version=2),), (replace(old, version=2, links=links),))


FAULT_CASES = {
    "an ingest files a hidden record anew, without its protection, while the record's batch is lost": _case(
        _open_vault(_OF_THE_VISIT),
        [_VISIT, _OF_THE_VISIT, _record("Encounter", 7)],
        _WITHOUT_VISIT,
        Fail("lost batches"),
        replace(_ingest(_OF_THE_VISIT, Link("encounter", _record("Encounter", 7).name)), may_be_refused=True),
        Wait(2),
        _RESULTS,
    ),
    "a hidden record that was ingested anew while its batch was lost is shown after the repair": _case(
        _open_vault(_OF_THE_VISIT),
        [_VISIT, _OF_THE_VISIT, _record("Encounter", 7)],
        _WITHOUT_VISIT,
        Fail("lost batches"),
        _ingest(_OF_THE_VISIT),
        Fail(None),
        Wait(2),
        _RESULTS,
    ),
    "a hidden record whose visit is corrected no longer hides its parts in a former duplicate's chart": _case(
        _open_vault(),
        [_VISIT, _REPORT, replace(_PANEL, chart="twin", links=())],
        *_SEPARATED,
        _ingest(_REPORT, Link("result", _PANEL.name)),
        Search("Observation", "twin"),
        charts=(_ANN, _TWIN),
    ),
    "a former duplicate's records are shown while the hidden visit whose number they have is lost": _case(
        _open_vault(_VISIT),
        [replace(_VISIT, arrival=1), _record("Encounter", 7, Link("identifier", _VISIT.name, "number"), chart="twin")],
        *_SEPARATED,
        Fail("lost batches"),
        Everything("twin"),
        charts=(_ANN, _TWIN),
    ),
    "an ingest that replaces a damaged panel uncovers its member": _case(
        _open_vault(_PANEL),
        [_VISIT, _REPORT, _PANEL, _RESULT],
        _WITHOUT_VISIT,
        Fail("lost files"),
        _ingest(_PANEL),
        Fail(None),
        Wait(2),
        _RESULTS,
    ),
    "a refusal that cannot be journalled tells a closed chart from an unknown patient": _case(
        _OPEN,
        [_RESULT],
        Search("Observation", "twin"),
        Consent(1, "ann", "block", _DOCTOR.subject, ()),
        Wait(2),
        Fail("quorum", ("database",)),
        Wait(2),
        _RESULTS,
        _RESULTS,
        charts=(_TWIN, _ANN),
    ),
    "a consent that she has just signed closes her chart while the database takes no writes": _case(
        _OPEN, [_RESULT], _RESULTS, _UNSETTLED, Fail("custodian's database"), Ask(_GLASS, _RESULTS)
    ),
    "a command ignores an exclusion whose cards are still in its proposal": _case(
        replace(_VAULT, is_newest_protocol=False),
        [_SECRET],
        _ALL,
        _RESULTS,
        replace(_UNSETTLED, excludes=Selection("label", "PSY")),
        Wait(2),
        Ask(replace(_DOCTOR, purpose="TREAT"), Open("ann", "record get")),
    ),
    "a summary does not mention the emergency note of a duplicate whose link is new": _case(
        _OVERLAY,
        [],
        Join(_LINKS),
        Ask(_GLASS, Summary("ann")),
        charts=(_ANN, replace(_TWIN, has_emergency_summary=True)),
    ),
    "a file is served if the documents that the gateway happens to know are visible": _case(
        _OVERLAY,
        [
            _FILE,
            _record("DiagnosticReport", 4, Link("file", _FILE.name), label="HIV"),
            _record("DocumentReference", 5, Link("file", _FILE.name)),
        ],
        _NORMAL,
        Read(_FILE.name),
    ),
    "a labelled directory record is served to everybody": _case(
        _OVERLAY, [_MEDICINE, _PRESCRIPTION], Search("Medication", None)
    ),
    "a labelled directory record is in no log": _case(
        _OVERLAY, [_MEDICINE, _PRESCRIPTION], _ALL, Search("MedicationRequest", "ann", include="*")
    ),
    "another member's directory records are served from memory": _case(
        _MERGED,
        [replace(_MEDICINE, site=THEIRS), replace(_PRESCRIPTION, **_THEIRS)],
        replace(_ALL, chart=_THEIR_ANN.id),
        Search("MedicationRequest", "ann"),
        Revoke(1),
        Read(_MEDICINE.name),
        charts=(_ANN, _THEIR_ANN),
    ),
    "another member's directory records are left out in silence if a scope hides one of its results": _case(
        _MERGED,
        [replace(_MEDICINE, site=THEIRS, label=None), replace(_PRESCRIPTION, **_THEIRS), replace(_RESULT, **_THEIRS)],
        replace(_ALL, chart=_THEIR_ANN.id),
        Ask(replace(_DOCTOR, scopes=(_LABORATORY, *(Scope("user", one) for one in _OTHER_TYPES))), Everything("ann")),
        charts=(_ANN, _THEIR_ANN),
    ),
    "a role's limit in months does not hold for another member's records": _case(
        replace(_MERGED, limits=_ONE_YEAR),
        [replace(_RESULT, **_THEIRS)],
        replace(_NORMAL, chart=_THEIR_ANN.id),
        _RESULTS,
        charts=(_ANN, _THEIR_ANN),
    ),
    "a vault's answer rests on a list that is up to 15 minutes old": _case(
        _VAULT, [_RESULT], _NORMAL, _RESULTS, Store((_record("Observation", 3),)), _RESULTS
    ),
    "the ids of a vault's Provenance count the hidden records": _case(
        _VAULT, [_SECRET, _RESULT], _NORMAL, Everything("ann")
    ),
    "without a quorum, a vault says that no consent allows the access": _case(
        _VAULT, [_RESULT], _NORMAL, Search("Patient", "ann"), Fail("quorum"), _RESULTS
    ),
    "when the glass is broken, a vault's total counts the records beyond the role's limits": _case(
        replace(_VAULT, limits=_ONE_YEAR), [_RESULT], Ask(replace(_DOCTOR, purpose="BTG"), _RESULTS)
    ),
    "filters in scopes and limits in months do not hold for the log and for consents": _case(
        replace(_OVERLAY, limits=(("auditor", RoleLimits(months=12)),)),
        [],
        _NORMAL,
        Ask(Caller("auditor-berg"), Ledger("Consent", "ann")),
    ),
    "a read scope lifts the filter of a search scope, and the other way round": _case(
        _OVERLAY,
        [_RESULT],
        _NORMAL,
        Ask(replace(_DOCTOR, scopes=(_LABORATORY, Scope("user", "Observation", "r"))), _RESULTS),
    ),
    "a revocation during an outage hides what another permission allows": _case(
        _OVERLAY,
        [_RESULT, _record("Observation", 3)],
        Consent(1, "ann", only=Selection("record", _RESULT.name)),
        replace(_NORMAL, number=2),
        _RESULTS,
        Fail("custodian"),
        Revoke(1),
        _RESULTS,
    ),
    "a restriction yields to another permission or to the default policy": _case(
        _OPEN, [_RESULT], _WITHOUT_RESULT, _RESULTS
    ),
    "an excluded person reads under the hospital's name": _case(
        _OVERLAY, [_RESULT], replace(_NORMAL, excludes=Selection("person", _DOCTOR.subject)), _RESULTS
    ),
    "a consent for all readers ends the default policy for ever": _case(
        _OPEN, [_RESULT], Consent(1, "ann", purposes=("HRESCH",)), Revoke(1), _RESULTS
    ),
    "a later permission sets a paper or merged restriction aside without listing it": _case(
        _OVERLAY,
        [_RESULT],
        Consent(1, "ann", "objection", on_paper=True),
        replace(_NORMAL, number=2, on_paper=True),
        _RESULTS,
        charts=(replace(_ANN, has_wallet=False),),
    ),
    "whether a vault warns of withheld types depends on hidden records": _case(
        _VAULT,
        [_VISIT, replace(_RESULT, links=(_AT_THE_VISIT,)), replace(_RESULT, id=record_id(4))],
        replace(_ALL, only=Selection("visit", _VISIT.name)),
        Search("Flag", "ann"),
    ),
    "a search of a vault leaves out the records under a merged id": _case(
        replace(_VAULT, policy="basic-normal"),
        [_RESULT],
        Join(Merge(1, "twin", "ann")),
        Search("Observation", "twin"),
        charts=(_ANN, _TWIN),
    ),
    "an exclusion that is meant for other readers closes a merged identity to everybody": _merged(
        _NORMAL, Consent(2, "twin", reader=THEIRS, excludes=Selection("year", "2022")), Join(_LINKS), _RESULTS
    ),
    "a chart that an objection closes looks empty, if it is signed or stands beside a partial permission": _case(
        _OVERLAY, [_RESULT], replace(_OBJECTION, chart="ann"), _RESULTS
    ),
    "a permission for a single label opens no sensitive record of an upstream server": _case(
        _OVERLAY, [_SECRET], replace(_NORMAL, labels=("PSY",)), _RESULTS
    ),
    "restrictions end when the link of a merge vanishes": _merged(
        _NORMAL, _OBJECTION, Join(_LINKS), _RESULTS, Part(_LINKS.number), _RESULTS
    ),
    "a link on one Patient is not followed until that Patient is read": _merged(
        _NORMAL, _OBJECTION, Join(replace(_LINKS, how="duplicate's link")), _RESULTS
    ),
    "a link that names the duplicate by its number is ignored": _merged(
        _NORMAL, _OBJECTION, Join(replace(_LINKS, how="number")), _RESULTS
    ),
    "a link by number is not followed until the Patient that has it is read": _merged(
        _NORMAL, Consent(2, "twin", reader=OURS), Join(replace(_LINKS, how="number")), Search("Observation", "twin")
    ),
    "a restriction is lost if only the duplicate has a link, and that by number": _merged(
        _NORMAL, _OBJECTION, _RESULTS, Join(replace(_LINKS, how="survivor's number")), Wait(1.5), _RESULTS
    ),
    "a Patient whose link names the duplicate by its number is hidden": _merged(
        _NORMAL, Join(replace(_LINKS, how="number")), Search("Patient", "ann")
    ),
    "a status that the staff list does not know keeps access": _case(
        _OPEN, [_RESULT], Ask(Caller("dr-away"), _RESULTS)
    ),
    "FALSO in the staff list allows breaking the glass": _case(
        _OVERLAY, [_RESULT], Ask(Caller("dr-falso", purpose="BTG"), _RESULTS)
    ),
    "a diagnosis hides the ordinary prescriptions of its visit": _case(
        _OPEN,
        [
            _VISIT,
            _record("Condition", 4, _AT_THE_VISIT, label="PSY", labelled_by="code"),
            _record("MedicationRequest", 5, _AT_THE_VISIT),
        ],
        Search("MedicationRequest", "ann"),
    ),
    "a visit's security label does not reach its results, vaccinations and allergies": _case(
        _OPEN, [replace(_VISIT, label="PSY"), _record("Observation", 4, _AT_THE_VISIT)], _RESULTS
    ),
    "the order, specimen, study or booking of a sensitive record is shown": _case(
        _OPEN,
        [_record("ServiceRequest", 3), replace(_SECRET, links=(Link("basedOn", f"ServiceRequest/{record_id(3)}"),))],
        Search("ServiceRequest", "ann"),
    ),
    "product codes and the text of local codes are not recognised": _case(
        _OPEN, [_record("MedicationRequest", 1, label="HIV", labelled_by="product")], Search("MedicationRequest", "ann")
    ),
    "in a vault, a record that arrives later does not relabel earlier ones": _case(
        _VAULT,
        [_RESULT],
        _NORMAL,
        Store((_record("DiagnosticReport", 3, Link("result", _RESULT.name), label="PSY"),)),
        _RESULTS,
    ),
    "a reference that names no record hides the record that has it": _case(
        _OPEN, [replace(_RESULT, links=(Link("basedOn", f"ServiceRequest/{record_id(9)}", "number"),))], _RESULTS
    ),
    "a vault stores a result of a hidden visit, and does not show it": _case(
        _VAULT, [replace(_VISIT, label="PSY")], _NORMAL, Create(_record("Observation", 4, _AT_THE_VISIT)), _RESULTS
    ),
    **{
        f"{name} only at the gateway": _case(
            replace(_VAULT, limits=limits),
            [_RESULT, _record("Invoice", 2), _record("Flag", 3)],
            consent,
            Search("Flag", "ann"),
            *(Ask(replace(_DOCTOR, purpose="TREAT"), Open("ann", way)) for way in ("console", "record get")),
        )
        for name, limits, consent in [
            ("related classes count", (), replace(_ALL, excludes=Selection("class", "AllergyIntolerance"))),
            ("role limits apply", (("physician", RoleLimits(("Flag",))),), _ALL),
        ]
    },
    "somebody who has left reads on if the vault service fails before their next request": _case(
        _OPEN, [_RESULT], _RESULTS, Depart("dr-weber"), Wait(3), Fail("custodian"), Wait(2), _RESULTS
    ),
    "an answer does not say that the permission leaves out sensitive records": _case(_OPEN, [_RESULT], _RESULTS),
    **{
        f"a summary has no advance directive, in mode {settings.mode}": _case(
            settings,
            [
                _record("Consent", 1),
                _record("Consent", 2, label="PSY"),
                _record("Flag", 3),
                _record("Flag", 4, label="R"),
            ],
            _NORMAL,
            Summary("ann"),
            Everything("ann", ("Consent",)),
            Everything("ann"),
        )
        for settings in (_OVERLAY, _VAULT)
    },
}
