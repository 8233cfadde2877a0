"""Nodes and the vault service hang instead of refusing connections, and send their late answers afterwards."""

from dataclasses import replace
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.queries import Create, Search, Summary
from tests.privacy.oracle.steps import Fail

_FAILURES = (Fail("node"), Fail("custodian"), Fail("all nodes"), Fail("node", ("custodian",)))
_REFUSING = ("eva", "fay", "gus")


def generate(random: Random, seed: int) -> Stage:
    """One patient refuses before the outage, one during it, and one just before its end."""
    stage = Stage(random, settings_for(random, has_spool=True, do_parts_hang=True), ["ann", "bob", *_REFUSING])
    for chart in ("ann", "bob", *_REFUSING):
        stage.admit(chart)
        stage.open_all(chart)
    _ask_all(stage)
    stage.refusals()[0]("eva")
    stage.do(A_SECOND, _FAILURES[seed % 4], A_SECOND)
    _ask_all(stage)
    for chart, changes in (("fay", []), ("gus", [Fail(None)])):
        stage.grant(chart, "block", DOCTOR.subject, ())
        stage.do(*changes, A_SECOND)
        _ask_all(stage)
    return stage


def _ask_all(stage: Stage) -> None:
    stage.ask(DOCTOR, *(Search("Observation", one) for one in (*_REFUSING, "bob", None)))
    stage.ask(DOCTOR, Create(stage.new("Observation", "bob")))
    stage.ask(replace(DOCTOR, purpose="BTG"), Summary("ann"), Search("Observation", "bob"))
