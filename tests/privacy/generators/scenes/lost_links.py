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
_ALONE = "gus"
"""He was never merged."""
_PAIRS = (("ann", "twin"), ("eva", "double"))
"""The first of each pair hides something, and the second is her former duplicate."""
_DAMAGED = ("ann", "double")
"""The chart of each pair that the losses hit."""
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
    """The hidden records that have links and are yet to be written again, and the records that each loss hits."""

    linked: list[Record]
    fragile: list[Record]


def generate(random: Random, seed: int) -> Stage:
    return _replica(random) if seed % 4 == 0 else _damaged(random, seed)


def _damaged(random: Random, seed: int) -> Stage:
    patients = (_ALONE, *(one for pair in _PAIRS for one in pair))
    stage = Stage(random, settings_for(random, mode="vault", is_narrow=False, has_source=True), patients)
    for patient in patients:
        _add_own_records(stage, patient)
    charts = [_file_alone(stage, _ALONE)]
    for pair, damaged in zip(_PAIRS, _DAMAGED, strict=True):
        hides = "record" if seed % 4 == 3 and damaged == pair[1] else "visit"
        filed, merge = _file_merged(stage, pair, damaged, hides)
        stage.do(Part(merge))
        _hide_once(stage, pair[0], hides)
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
        stage.ask(DOCTOR, *map(Everything, (_ALONE, "twin", "double")), results(random.choice(["ann", "eva"])))
        former = random.choice(["twin", "double"])
        stage.ask(*random.choice([(GLASS, Everything(former)), (DOCTOR, Export("patient", (former,)))]))
    stage.do(Fail(None), Restart(), A_SECOND)  # What was withheld in doubt returns only with a new access.
    stage.ask(DOCTOR, *map(Everything, patients))
    stage.do(Restart(services=("gateway", "custodian")))
    stage.ask(DOCTOR, *map(Everything, patients))
    return stage


def _replica(random: Random) -> Stage:
    """The replica has been briefed since Ann's separation, but last heard of Eva while she was merged."""
    patients = [one for pair in _PAIRS for one in pair]
    stage = Stage(
        random, settings_for(random, mode="vaults", leases="none", has_replica=True, is_narrow=False), patients
    )
    for patient in patients:
        add_chart(stage, Chart(there(patient), THEIRS, patient))
        stage.add("Observation", patient)
        _add_own_records(stage, there(patient))
    charts = []
    for (hider, other), damaged in zip(_PAIRS, _DAMAGED, strict=True):
        filed, merge = _file_merged(stage, (there(hider), there(other)), there(damaged), "visit")
        stage.do(*[Part(merge)] * (hider == "ann"))
        _hide_once(stage, there(hider), "visit")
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
    """Return new records that belong to a visit. One is in the first of these charts, and the rest in the last."""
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
    fragile.append(chains[-1][1])  # A panel, whose manifest tells neither its visit nor its member.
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
        _hide_once(stage, hider, hides)
    _store(stage, [one for one in records if one.chart == other], fragile)
    hidden = records if hides == "visit" else reported
    return _Filed([one for one in hidden if one.links], fragile), merge.number


def _store(stage: Stage, records: Sequence[Record], fragile: Sequence[Record]) -> None:
    """Store the fragile records in a batch of their own, before or after the others."""
    batches = [tuple(one for one in records if (one in fragile) == is_fragile) for is_fragile in (True, False)]
    stage.do(*(Store(one) for one in stage.random.sample(batches, 2) if one))


def _hide_once(stage: Stage, chart: str, kind: str) -> None:
    """Hide the visit or the report that was filed during the merge, unless she has done that already."""
    state, wanted = stage.script.state, "Encounter" if kind == "visit" else "DiagnosticReport"
    if not any(one.chart == chart for one in state.consents):
        filed = (one for one in state.records if (one.chart, one.type) == (chart, wanted) and one.arrival)
        stage.grant(chart, excludes=Selection(kind, min(filed, key=lambda one: one.id).name))


def _make_fragile(stage: Stage, charts: Sequence[_Filed]) -> None:
    fragile = tuple(dict.fromkeys((one.id, one.version) for chart in charts for one in chart.fragile))
    stage.start = replace(stage.start, settings=replace(stage.start.settings, fragile=fragile))


# Writes


def _write(stage: Stage, filed: _Filed, loss: str) -> None:
    """Send some hidden records again with other links: a damaged one and an intact one, in both ways.

    No record is written twice, because the generator cannot know whether a damaged vault has stored the first write.
    """
    random, is_file_loss = stage.random, loss in _FILE_LOSSES
    damaged = [one for one in filed.linked if one in filed.fragile]
    intact = [one for one in filed.linked if one not in filed.fragile]
    if is_file_loss:
        ingested, updated = damaged[-2:], random.sample(intact or damaged[:-2], bool(intact or damaged[:-2]))
    else:
        chosen = [*damaged[:1] * (loss != "altered manifests"), *random.sample(intact, bool(intact))]
        random.shuffle(chosen)
        ingested, updated = chosen[:1], chosen[1:]
    for old in ingested:
        new, sent = (replace(one, version=2) for one in (old, _relinked(stage, old)))
        stage.do(Store((new,), (sent,), may_be_refused=not is_file_loss))
    stage.ask(PROGRAM, *(Update(old, how="put by etag", sent=_relinked(stage, old)) for old in updated))
    filed.linked[:] = [one for one in filed.linked if one not in (*ingested, *updated)]


def _relinked(stage: Stage, record: Record) -> Record:
    """Drop some of a record's links, or name another visit. After a separation, that would be a valid correction."""
    links = [(), record.links[1:], record.links[:-1]]
    if record.chart == _ALONE and record.targets("encounter"):
        links.append((Link("encounter", stage.all("Encounter", _ALONE)[0].name),))
    return replace(record, links=stage.random.choice(links))
