"""A vault cannot read the links by which records are hidden: within one chart, and between two that were separated.

Seed 0 reads through a failover replica. The other seeds damage our vault in each way, write to it while it is
damaged, and read again after the repair. No write may uncover a record, so the oracle keeps the earlier links.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from random import Random

from tests.privacy.generators.scenes.partners import GLASS, add_chart, results, there
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Everything, Export, Read, Update
from tests.privacy.oracle.records import THEIRS, Chart, Link, Record
from tests.privacy.oracle.steps import Fail, Join, Part, Restart, Store, Wait

_FILE_LOSSES = ("lost files", "altered files")
_LOSSES = (*_FILE_LOSSES, "lost batches", "unchecked restore", "altered manifests")
_PAIRS = (("ann", "twin"), ("eva", "double"))
"""The first of each pair hides something. Ann's chart is damaged, and so is that of Eva's former duplicate."""
_BRIEFING = Wait(6)

_Chain = Sequence[tuple[str, str]]
_CHAINS: tuple[_Chain, ...] = (
    (("DiagnosticReport", "encounter"), ("Observation", "<result"), ("Observation", "<hasMember")),
    (("Encounter", "partOf"), ("Observation", "encounter"), ("Specimen", "<specimen")),
    (("MedicationRequest", "encounter"), ("MedicationAdministration", "request")),
    (("Procedure", "encounter"), ("Observation", "partOf"), ("Observation", "derivedFrom")),
    (("Observation", "encounter"), ("Observation", "<hasMember")),
)
"""Records that belong to a visit, each by way of the one before it. With `<`, that one holds the link."""


@dataclass(frozen=True)
class _Filed:
    """A chart's hidden records that have links, and those of its records that each loss hits."""

    linked: list[Record]
    fragile: list[Record]


def generate(random: Random, seed: int) -> Stage:
    return _replica(random) if seed % 4 == 0 else _damaged(random, seed)


def _damaged(random: Random, seed: int) -> Stage:
    patients = ("gus", *(one for pair in _PAIRS for one in pair))
    stage = Stage(random, settings_for(random, mode="vault", is_narrow=False, has_source=True), patients)
    for patient in patients:
        _add_own_records(stage, patient)
    charts = [_file_alone(stage, "gus")]
    for pair, damaged, hides in zip(_PAIRS, ("ann", "double"), ("visit", "record" if seed % 4 == 3 else "visit")):
        filed, merge = _file_merged(stage, pair, damaged, hides)
        stage.do(Part(merge))
        _hide_at_last(stage, pair[0], hides)
        charts.append(filed)
    _make_fragile(stage, charts)
    stage.do(A_SECOND)
    stage.ask(DOCTOR, *map(Everything, patients))
    for loss in random.sample(_LOSSES, len(_LOSSES)):
        if seed % 4 != 2 or random.random() < 0.5:  # Otherwise the vault service still knows the links.
            stage.do(Restart(services=("gateway", "custodian")))
        stage.do(Fail(loss), A_SECOND)
        for chart in charts:
            _write(stage, chart, loss)
        stage.ask(DOCTOR, *map(Everything, ("gus", "twin", "double")), results(random.choice(["ann", "eva"])))
        former = random.choice(["twin", "double"])
        stage.ask(*random.choice([(GLASS, Everything(former)), (DOCTOR, Export("patient", (former,)))]))
    stage.do(Fail(None), A_SECOND)
    stage.ask(DOCTOR, *map(Everything, patients))
    stage.do(Restart(services=("gateway", "custodian")))
    stage.ask(DOCTOR, *map(Everything, patients))
    return stage


def _replica(random: Random) -> Stage:
    """The replica has been briefed since Ann's separation, but last heard of Eva while she was merged."""
    patients = [one for pair in _PAIRS for one in pair]
    stage = Stage(random, settings_for(random, mode="vaults", leases="none", has_replica=True, is_narrow=False), patients)
    for patient in patients:
        add_chart(stage, Chart(there(patient), THEIRS, patient))
        stage.add("Observation", patient)
        _add_own_records(stage, there(patient))
    charts = []
    for (hider, other), damaged in zip(_PAIRS, ("ann", "double"), strict=True):
        filed, merge = _file_merged(stage, (there(hider), there(other)), there(damaged), "visit")
        stage.do(*[Part(merge)] * (hider == "ann"))
        _hide_at_last(stage, there(hider), "visit")
        charts.append(filed)
    _make_fragile(stage, charts)
    stage.do(_BRIEFING)
    stage.ask(DOCTOR, Everything("twin"))
    stage.do(Part(merge))
    for loss in ((), (random.choice(_FILE_LOSSES),), ("lost batches",), ("altered manifests",)):
        stage.do(Fail("other member", loss), A_SECOND)
        stage.ask(DOCTOR, Everything("twin"), Everything("double"), results("ann"))
        stage.ask(GLASS, Everything(random.choice(["twin", "double"])))
        stage.ask(DOCTOR, Read(random.choice(charts[0].linked).name))
    stage.do(Fail(None), A_SECOND)
    stage.ask(DOCTOR, Everything("twin"), Everything("double"))
    return stage


# Records


def _add_own_records(stage: Stage, chart: str) -> None:
    """Add what has nothing to do with any hidden visit."""
    stage.add("Observation", chart, None, Link("encounter", stage.add("Encounter", chart).name))
    stage.add("Observation", chart)
    stage.add("AllergyIntolerance", chart)


def _chain(stage: Stage, chain: _Chain, visit: Record, charts: Sequence[str], by: str = "id") -> list[Record]:
    """Return new records that belong to a visit. The first is in the first of these charts, and the rest in the last."""
    records = [visit]
    for kind, element in chain:
        new = stage.new(kind, charts[0] if len(records) == 1 else charts[-1])
        if element.startswith("<"):
            records[-1] = replace(records[-1], links=(*records[-1].links, Link(element[1:], new.name)))
        else:
            new = replace(new, links=(Link(element, records[-1].name, by if len(records) == 1 else "id"),))
        records.append(new)
    return records[1:]


def _file_alone(stage: Stage, chart: str) -> _Filed:
    """File every chain under a visit that she hides. Each loses a record that holds a link."""
    random, visit = stage.random, stage.new("Encounter", chart)
    chains = [_chain(stage, one, visit, [chart]) for one in (*_CHAINS, _CHAINS[0])]
    fragile = [random.choice([one for one in chain if one.links]) for chain in chains[:-1]]
    fragile.append(chains[-1][1])  # A panel is the one record that neither names the visit nor is the end of a chain.
    records = [visit, *(one for chain in chains for one in chain)]
    _store(stage, records, fragile)
    stage.grant(chart, excludes=Selection("visit", visit.name))
    return _Filed([one for one in records if one.links], fragile)


def _file_merged(stage: Stage, pair: tuple[str, str], damaged: str, hides: str) -> tuple[_Filed, int]:
    """Merge two charts, and file records in the second that belong to a visit in the first. Return the merge too."""
    random, (hider, other) = stage.random, pair
    stage.do(Join(merge := Merge(next(stage.numbers), *random.sample(pair, 2))))
    visit = stage.new("Encounter", hider)
    refiled = stage.new("Encounter", other, None, Link("identifier", visit.name, "number"))
    reported = _chain(stage, _CHAINS[0], visit, pair)
    tied = [refiled, *_chain(stage, random.choice(_CHAINS), refiled, [other], random.choice(["id", "number"]))]
    for by in ("id", "number"):
        tied += _chain(stage, random.choice(_CHAINS), visit, [other], by)
    tied += _chain(stage, random.choice(_CHAINS[1:]), visit, pair)
    records = [visit, *reported, *tied]
    linked = [one for one in records if one.links and one.chart == damaged]
    fragile = [visit if damaged == hider else reported[1], *random.sample(linked, 1 if damaged == hider else 3)]
    _store(stage, [one for one in records if one.chart == hider], fragile)
    if random.random() < 0.3:
        _hide_at_last(stage, hider, hides)
    _store(stage, [one for one in records if one.chart == other], fragile)
    hidden = records if hides == "visit" else reported
    return _Filed([one for one in hidden if one.links and one.chart == other], fragile), merge.number


def _store(stage: Stage, records: Sequence[Record], fragile: Sequence[Record]) -> None:
    """Store the fragile records in a batch of their own, before or after the others."""
    batches = [tuple(one for one in records if (one in fragile) == is_fragile) for is_fragile in (True, False)]
    stage.do(*(Store(one) for one in stage.random.sample(batches, 2) if one))


def _hide_at_last(stage: Stage, chart: str, kind: str) -> None:
    """Hide the visit or the report that was filed during the merge, unless she has done that already."""
    state, wanted = stage.script.state, "Encounter" if kind == "visit" else "DiagnosticReport"
    if not any(one.chart == chart for one in state.consents):
        filed = (one for one in state.records if (one.chart, one.type) == (chart, wanted) and one.arrival)
        stage.grant(chart, excludes=Selection(kind, min(filed, key=lambda one: one.id).name))


def _make_fragile(stage: Stage, charts: Sequence[_Filed]) -> None:
    fragile = tuple(dict.fromkeys((one.id, one.version) for chart in charts for one in chart.fragile))
    stage.start = replace(stage.start, settings=replace(stage.start.settings, fragile=fragile))


# Writes


def _write(stage: Stage, chart: _Filed, loss: str) -> None:
    """Send a damaged record and an intact one again, with other links. One is ingested, and a source updates the other."""
    random = stage.random
    damaged = [one for one in chart.linked if one in chart.fragile]
    intact = [one for one in chart.linked if one not in chart.fragile]
    chosen = [*damaged[-1:], *random.sample(intact, min(1, len(intact)))]
    if loss not in _FILE_LOSSES:
        random.shuffle(chosen)
    for old, is_ingested in zip(chosen, (True, False), strict=False):
        sent = _relinked(stage, old)
        if is_ingested:
            chart.linked.remove(old)  # The generator cannot know whether the next version is stored.
            stage.do(Store((replace(old, version=2),), (replace(sent, version=2),), may_be_refused=True))
        else:
            chart.linked.remove(old)
            stage.ask(PROGRAM, Update(old, how="put by etag", sent=sent))


def _relinked(stage: Stage, record: Record) -> Record:
    """Drop a record's links or one of them, or name her other visit. A former duplicate's may really be refiled so."""
    links = [(), record.links[1:], record.links[:-1]]
    if record.chart == "gus" and record.targets("encounter"):
        links.append((Link("encounter", stage.all("Encounter", "gus")[0].name),))
    return replace(record, links=stage.random.choice(links))
