"""One chart that takes several pages, with hidden records all through it and in one run that is longer than a page.

It is longer than the largest page (200), the names in one lookup (40) and a vault's export batch (50). The limits that
are settings are lowered instead, so that the gateway reads it in parts, stops counting, and searches for labels.
"""

from dataclasses import replace
from datetime import date, timedelta
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle import steps
from tests.privacy.oracle.consents import Selection
from tests.privacy.oracle.queries import Everything, Export, NextPage, Search
from tests.privacy.oracle.records import Link


def generate(random: Random, seed: int) -> Stage:
    mode, length = ("vault", 130) if seed % 3 == 2 else ("overlay", 380)
    settings = settings_for(random, mode=mode, is_chart_long=random.random() < 0.5, page=random.choice([70, 200]))
    stage = Stage(random, replace(settings, records_max=220 if seed % 3 == 1 else 0), ["ann"])
    visit, run = stage.add("Encounter", "ann", is_stay=True), random.randrange(length - 55)
    for place in range(length):
        label = "PSY" if run <= place < run + 55 or 1 < length - place < 9 or random.random() < 0.04 else None
        links = [Link("encounter", visit.name)] * (random.random() < 0.04)
        result = stage.add("Observation", "ann", label, *links, day=str(date(2023, 1, 1) + timedelta(place)))
        if random.random() < 0.03:
            stage.add("DiagnosticReport", "ann", "ETH", Link("result", result.name), day=result.day)
    first = Search("Observation", "ann", shape=(("_count", "60"),), all_pages=False)
    newest = Search("Observation", "ann", shape=(("_sort", "-date"), ("_total", "none")))
    latest = Search("Observation", "ann", (("category", "laboratory"),), latest=2)
    stage.ask(DOCTOR, newest, *[latest] * (seed % 3 > 0), first)
    stage.grant("ann", excludes=Selection("visit", visit.name))
    stage.do(steps.Store((stage.new("DiagnosticReport", "ann", "ETH", Link("result", result.name)),)), A_SECOND)
    whole = [Everything("ann", shape=(("_count", "200"),)), Export("patient", ("ann",), types=("Observation",))]
    stage.ask(DOCTOR, NextPage(first), *(whole if mode == "vault" else [whole[seed // 3 % 2]]))
    return stage
