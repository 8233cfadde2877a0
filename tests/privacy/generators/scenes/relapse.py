"""Nodes fail, return and fail again while services are stopped. Whatever was executed in between must bind them."""

from itertools import product
from random import Random

from tests.privacy.generators.scenes.stage import A_SECOND, DOCTOR, Stage, settings_for
from tests.privacy.oracle.queries import Search
from tests.privacy.oracle.records import OURS
from tests.privacy.oracle.steps import Fail, Restart, Stop, Wait

_STOPPED = (("gateway", "custodian"), ("gateway",), ("custodian",))
_BEFORE = (Fail("all nodes"), Fail("gateway's nodes"), Fail("node", ("quorum",)), Fail(None))
_AFTER = (Fail("all nodes"), Fail("node", ("quorum",)), Fail("gateway's nodes", ("custodian",)), Fail("node"))


def generate(random: Random, seed: int) -> Stage:
    """Each chart has one combination of stopped services and of the outage that they last saw.

    In each seed, every set of services restarts in every outage. Four seeds have all combinations of the three.
    """
    turns = {f"bed-{number}": one for number, one in enumerate(product(_STOPPED, _BEFORE))}
    stage = Stage(random, settings_for(random, has_spool=True), turns)
    for chart in turns:
        stage.admit(chart)
    for number, (chart, (services, before)) in enumerate(turns.items()):
        results = Search("Observation", chart)
        stage.ask(DOCTOR, results)
        stage.do(before, Wait(5), Stop(services), Fail(None))
        stage.grant(chart, "block", random.choice([DOCTOR.subject, OURS]), ())
        stage.do(A_SECOND, _AFTER[(seed + number + number // 4) % 4], Restart(), Wait(2))
        stage.ask(DOCTOR, results)
        stage.do(Fail(None))
    return stage
