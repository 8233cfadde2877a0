"""Generate lists across patients, chains, iterated includes, and reads of records of no patient or of several.

They come at the end of a case, so that the earlier steps stay the same as in a case without them.
"""

from collections.abc import Iterator
from dataclasses import replace

from tests.privacy.generators import consents
from tests.privacy.generators.charts import LABELS
from tests.privacy.generators.script import Script
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.consents import Consent
from tests.privacy.oracle.queries import INCLUDES, Join, Query, Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import FURTHER_DIRECTORY, OURS, Chart, Link, Record
from tests.privacy.oracle.state import MODES

_AFTER_A_LEASE_S, _FIRST_CONSENT = 1.05, 900
_SHAPES = ((), (), (("_count", "1"),), (("_summary", "count"),), (("_offset", "1"), ("_count", "1")))
_REFUSED = (
    ("GET", "Patient/ann/Observation"),
    *((method, path) for method in ("GET", "POST") for path in ("ValueSet/$expand", "ValueSet/none/$expand")),
)


def add_lists(script: Script) -> None:
    """Put two patients on a ward, open their charts as far as chance has it, and ask about both."""
    random, state = script.random, script.state
    if script.mode == "at":
        script.steps.append(steps.Ask(script.main, queries.Everything(state.charts[0].id, method="POST")))
        return
    charts = [one for one in state.charts if one.site == OURS and one.person != "twin"]
    has_upstream = MODES[script.mode][OURS] == "upstream"
    stays = {chart: [*_stay(script, chart)] for chart in charts}
    groups = [*stays.values(), *([_shared(script, charts)] if has_upstream else [])]
    stored = [one for records in groups for one in records]
    for records in groups:
        script.change(steps.Store(tuple(records)))
    _open_charts(script, charts)
    visit, *_, letter = stays[charts[0]]
    asked = [
        queries.Around(visit.name, "$everything", random.choice(["GET", "POST"])),
        queries.Around(letter.name, "$document"),
        queries.Everything(charts[0].id, ("Encounter",), method="POST"),
        queries.Plain(*random.choice(_REFUSED)),
        *_related(script, stored, has_upstream=has_upstream),
        *(_across_charts(script, stored) if has_upstream else ()),
    ]
    doctor = script.main if script.mode == "wallet" else Caller("dr-klein")
    script.steps.append(steps.Ask(doctor, Search("Composition", charts[0].id)))  # A vault must know where the ids are.
    script.steps += [steps.Ask(doctor if random.random() < 0.7 else script.caller(), one) for one in asked]


def _stay(script: Script, chart: Chart) -> Iterator[Record]:
    """Yield a visit, its results with their report, and last its letter. One of them may be sensitive."""
    new, random = script.builder.new, script.random
    labels = iter(random.sample([random.choice(LABELS), None, None, None, None], 5))
    visit = new("Encounter", chart)
    at_visit = Link("encounter", visit.name)
    part, single = (new("Observation", chart, next(labels), at_visit) for _ in range(2))
    panel = new("Observation", chart, next(labels), Link("hasMember", part.name))
    yield from (visit, part, single, panel, new("DiagnosticReport", chart, next(labels), Link("result", panel.name)))
    yield new("Composition", chart, next(labels), at_visit)


def _shared(script: Script, charts: list[Chart]) -> list[Record]:
    """Return a joint appointment, equipment with a result that it has measured, and one more directory record."""
    new, random, chart = script.builder.new, script.random, charts[0]
    labels = (random.choice([None, None, *LABELS[:1]]) for _ in range(3))
    kinds = "Appointment", "Device", random.choice(FURTHER_DIRECTORY)
    joint, device, other = (replace(new(x, chart, y), chart=None, day=None) for x, y in zip(kinds, labels, strict=True))
    members = tuple(one.id for one in charts)
    return [
        replace(joint, members=members),
        device,
        other,
        new("Observation", chart, None, Link("device", device.name)),
    ]


def _open_charts(script: Script, charts: list[Chart]) -> None:
    for number, chart in enumerate(charts, _FIRST_CONSENT):
        if script.mode != "wallet" and consents.may_change(script.state, chart.id) and script.random.random() < 0.75:
            on_paper = consents.is_on_paper(script.random, script.state, chart)
            labels = script.random.choice([(), (), None])
            script.change(steps.Grant(Consent(number, chart.id, reader=OURS, labels=labels, on_paper=on_paper)))
    script.change(steps.Wait(_AFTER_A_LEASE_S))


def _related(script: Script, stored: list[Record], *, has_upstream: bool) -> Iterator[Query]:
    """Yield chains and `_has` along some references, and includes that follow several."""
    random, current = script.random, script.state.current
    pairs = [(one, link) for one in stored for link in one.links if (one.type, link.element) in INCLUDES]
    pairs.sort(key=lambda pair: random.random() - bool(pair[0].label or current[pair[1].target].label))
    for source, link in pairs[:3]:
        target, patient = current[link.target], None if has_upstream and random.random() < 0.5 else source.chart
        if target.chart is None or random.random() < 0.5:
            join = Join(source.type, link.element, target.type, False, (("identifier", target.number),))
            yield Search(source.type, patient, join=join, shape=random.choice(_SHAPES))
        else:
            join = Join(source.type, link.element, source.type, True, (("identifier", source.number),))
            yield Search(target.type, patient, join=join, shape=random.choice(_SHAPES))
    patient = None if has_upstream and random.random() < 0.5 else stored[0].chart
    report = next(one for one in stored if one.type == "DiagnosticReport")
    yield Search(report.type, patient, (("_id", report.id),), include="*", iterates=True)
    yield Search("Encounter", patient, (("_id", stored[0].id),), revinclude=("Observation", "*"))


def _across_charts(script: Script, stored: list[Record]) -> Iterator[Query]:
    random, (joint, device, other, _) = script.random, stored[-4:]
    yield Search("Observation", None, (("date", "ge2022"),), shape=(*random.choice(_SHAPES), ("_sort", "-date")))
    yield Search("Encounter", None, revinclude=("Observation", "encounter"), shape=random.choice(_SHAPES[:3]))
    yield Search(joint.type, random.choice([None, *joint.members]), shape=random.choice(_SHAPES))
    yield queries.Read(joint.name)
    for record in (device, other):
        yield random.choice([queries.Read(record.name), Search(record.type, None)])
    yield Search("Observation", stored[0].chart, include="device")
