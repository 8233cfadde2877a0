"""Each kind of change comes just before an outage or during it, in a chart of its own that the gateway has cached."""

from collections.abc import Callable
from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.messages import by_patient_number, numbered
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, NURSE, PROGRAM, Stage, settings_for
from tests.privacy.oracle.consents import Merge, Selection
from tests.privacy.oracle.queries import Create, Message, Read, Search
from tests.privacy.oracle.readers import Employee
from tests.privacy.oracle.steps import Employ, Fail, Join, Part, Relabel, Revoke, Wait

_GLASS = replace(DOCTOR, purpose="BTG")
_OUTAGES = (
    [Fail("custodian", ("all nodes",))],
    [Fail("custodian"), Fail("quorum")],
    [Fail("gateway's nodes")],
    [Fail("node", ("database",))],
)
"""A gateway learns nothing while the vault service is down, so its caches are still old in the outage that follows."""
_CHANGES_DURING = ("node", "gateway's nodes")
"""In these outages the desk and the chain still work, so the changes come after they have begun."""
_PAIRS = ("merged", "merged-unseen", "objecting", "excluding", "linked", "separated", "widened")
_SINGLES = ("person", "visit", "record", "year", "revoked", "relabelled", "role", "unchanged", "unseen")
_TOTALS = [
    Search("Observation", "merged", shape=(one,), all_pages=False) for one in (("_summary", "count"), ("_count", "1"))
]
_LISTS = [
    Search("Observation", None, (("patient", charts),), shape=shape)
    for charts, shape in (
        ("merged,unchanged", ()),
        ("merged,unchanged", (("_summary", "count"),)),
        ("separated,objecting,person,unchanged", ()),
    )
]
"""These are asked before the changes too, because a cache may be keyed by a whole request."""


def generate(random: Random, seed: int) -> Stage:
    duplicates = [_twin(one) for one in _PAIRS]
    settings = settings_for(random, has_spool=True, has_source=True, leases=("none", "trusting", "asking")[seed % 3])
    stage = Stage(random, settings, [*_PAIRS, *duplicates, *_SINGLES, "widened-third"])
    for chart in (one.id for one in stage.start.charts):
        if chart in _SINGLES:
            stage.admit(chart)
        else:
            stage.add("Observation", chart)
    changes = [*_merges(stage), *_choices(stage)]
    opened = [*_PAIRS, *_SINGLES[:-1], _twin("merged"), _twin("excluding")]
    stage.do(A_SECOND)
    stage.ask(DOCTOR, *map(_results, opened))
    stage.ask(DOCTOR, *_TOTALS, *_LISTS)
    stage.ask(NURSE, _results("role"))
    stage.ask(PROGRAM, _results("unchanged"))
    failures = _OUTAGES[seed % 4]
    stage.do(*(one for one in failures if one.outage in _CHANGES_DURING))
    for change in changes:
        change()
    stage.do(Wait(2.2))
    for failure in failures:
        stage.do(failure, A_SECOND)
        _ask_all(stage)
    return stage


def _twin(chart: str) -> str:
    return f"{chart}-twin"


def _results(chart: str) -> Search:
    return Search("Observation", chart)


def _merges(stage: Stage) -> list[Callable[[], object]]:
    """Make the earlier merges and the duplicates' choices, and return the later changes."""

    def merge(chart: str, how: str = "desk", duplicate: str = "") -> Merge:
        return Merge(next(stage.numbers), chart, duplicate or _twin(chart), how)

    stage.grant(_twin("objecting"), "objection", purposes=("TREAT",))
    stage.grant(_twin("excluding"), excludes=Selection("person", DOCTOR.subject))
    stage.grant(_twin("linked"), "block", DOCTOR.subject, ())
    stage.do(Join(mistake := merge("separated")), Part(mistake.number), A_SECOND)
    stage.ask(DOCTOR, _results("separated"), _results(_twin("separated")))  # Now each chart knows the other's id.
    earlier = [merge(one) for one in ("separated", "widened")]
    later = [merge(one) for one in ("merged", "merged-unseen", "objecting", "excluding")]
    later += [merge("linked", stage.random.choice(["links", "duplicate's link"]))]
    later += [merge("widened", duplicate="widened-third")]
    stage.do(*map(Join, earlier))
    return [lambda: stage.do(*map(Join, later), Part(earlier[0].number))]


def _choices(stage: Stage) -> list[Callable[[], object]]:
    """Return restrictions whose cards only the vault service has, and the changes that need none."""
    permission, result = stage.open_all("revoked"), stage.all("Observation", "year")[0]
    stage.grant("role", "block", "pharmacist", ())
    excluded = {
        "person": DOCTOR.subject,
        "visit": stage.all("Encounter", "visit")[0].name,
        "record": stage.all("Observation", "record")[0].name,
        "year": result.day[:4],
    }
    return [
        lambda: [stage.grant(kind, excludes=Selection(kind, value)) for kind, value in excluded.items()],
        lambda: stage.grant("unseen", excludes=Selection("person", DOCTOR.subject)),
        lambda: stage.do(Revoke(permission), Relabel(stage.all("Encounter", "relabelled")[0].name, "HIV")),
        lambda: stage.do(Employ(NURSE.subject, Employee("pharmacist"))),
    ]


def _filings(stage: Stage) -> list[Message]:
    """Return each way to file a new result in a recent chart."""
    new = stage.new("Observation", "unchanged")
    post = Message("POST", new.type, new, "c")
    ways = [post, replace(post, headers=(("if-none-exist", numbered(new)),))]
    ways.append(replace(post, method="PUT", target=f"{new.type}?{numbered(new)}"))
    return [*ways, *map(by_patient_number, ways)]


def _ask_all(stage: Stage) -> None:
    for chart in (*_PAIRS, *_SINGLES):
        stage.ask(DOCTOR, _results(chart))
        if "custodian" in stage.script.state.outages:
            stage.ask(DOCTOR, Read(stage.all("Observation", chart)[chart == "revoked"].name))
    stage.ask(DOCTOR, *_TOTALS, *(_results(_twin(one)) for one in ("merged", "separated")))
    stage.ask(DOCTOR, *_LISTS)
    for shape in ((), (("_summary", "count"),)):
        stage.ask(DOCTOR, Search("Observation", None, (("patient", "merged-unseen-twin,unchanged"),), shape=shape))
    stage.ask(DOCTOR, Search("Encounter", None))
    stage.ask(DOCTOR, Read(stage.all("Observation", "unchanged")[0].name), Create(stage.new("Observation", "role")))
    stage.ask(PROGRAM, *_filings(stage))
    stage.ask(NURSE, _results("role"))
    stage.ask(_GLASS, _results("objecting"), _results("merged"))
