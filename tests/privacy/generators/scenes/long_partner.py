"""The other hospital has more results than it lists at once, so the order of a merged chart is found in parts.

With seed 0 they are in the patient's own chart there, and with seed 1 in her duplicate's.
"""

from datetime import date, timedelta
from random import Random

from tests.privacy.generators.scenes.partners import merge_there, there, two_hospitals
from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.queries import Search

_LENGTH = 290


def generate(random: Random, seed: int) -> Stage:
    settings = settings_for(random, mode="merged", leases="trusting", page=100, records_max=220)
    stage = two_hospitals(random, settings, ("ann",), ("ann",))
    short, long = (there("ann"), there("ann-twin"))[:: 1 if seed % 2 else -1]
    for place in range(_LENGTH):
        chart = {0: "ann", 1: short}.get(place % 20, long)
        label = "PSY" if place % 50 == 7 else None
        stage.add("Observation", chart, label, day=str(date(2023, 1, 1) + timedelta(place)))
    merge_there(stage, "ann")
    stage.do(A_SECOND)
    stage.ask(DOCTOR, Search("Observation", "ann", shape=(("_count", "60"), ("_sort", "-date"), ("_total", "none"))))
    return stage
