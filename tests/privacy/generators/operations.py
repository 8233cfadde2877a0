"""Generate `$lastn` and `$meta` over results of which the latest may be hidden, and the rarer forms of other reads.

They come at the end of a case, so that the earlier steps stay the same as in a case without them.
"""

from dataclasses import replace

from tests.privacy.generators.charts import CODES, LABELS
from tests.privacy.generators.script import Script
from tests.privacy.oracle import queries, steps
from tests.privacy.oracle.records import DIRECTORY, OURS, Link

_PULSE, _METHODS = "8867-4", ("GET", "POST")


def add_operations(script: Script) -> None:
    """Store three pulses, and ask for the latest ones and for the labels of each."""
    random, chart = script.random, next(one for one in script.state.charts if one.site == OURS)
    labels = {"2024-04-29": None, "2024-04-30": None, "2024-05-01": random.choice(LABELS)}
    series = [
        replace(
            script.builder.new("Observation", chart, label),
            code=_PULSE,
            category=CODES[_PULSE],
            day=day,
            last_day=None,
            labelled_by="security",
        )
        for day, label in labels.items()
    ]
    visit = script.builder.new("Encounter", chart, random.choice([None, *LABELS]))
    letter = script.builder.new("Composition", chart, None, Link("encounter", visit.name))
    script.change(steps.Store((*series, visit, letter)))
    directory = [one for one in script.state.current.values() if one.type in DIRECTORY and one.site == OURS][:3]
    search = queries.Search("Observation", chart.id, (("code", _PULSE),))
    asked: list[queries.Query] = [
        queries.Search("Composition", chart.id),  # A vault must know where the id is.
        replace(search, latest=1, method=random.choice(_METHODS)),
        replace(search, latest=100, shape=random.choice([(), (("_count", "2"),)])),
        *(queries.Read(one.name, meta_by=random.choice(_METHODS)) for one in series[1:]),
        queries.Around(letter.name, "$document", "POST"),
        *(queries.History(one.name) for one in directory if script.mode == "overlay"),
        queries.Plain("GET", random.choice(["", "/"])),
    ]
    script.steps += [steps.Ask(script.main if random.random() < 0.7 else script.caller(), one) for one in asked]
