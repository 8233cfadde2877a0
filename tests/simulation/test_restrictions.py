"""The chain decides as the checker's model of consents does, and the model sees a defect that all nodes share."""

from collections import Counter
from dataclasses import replace
from itertools import product

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.contracts.checker import check
from p2pledger.health.consent import purposes
from p2pledger.health.consent.proxies import DeceasedMark
from p2pledger.health.identity.credentials import Credential
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.errors import Code
from p2pledger.sim import InvariantBroken, Plan, draw, run_plan
from p2pledger.sim.checker.consents import UNJUDGED, codes, policies, scopes
from p2pledger.sim.consent_story import ConsentStory
from p2pledger.sim.restrictions.programs import deployments

OFTEN = Parameters(timeout_ms=300, timeout_cap_ms=2_400, checkpoint_interval=10, window=1)
SITUATIONS = (
    *(f"request allowed {how}" for how in ("by default", "by a permission", "past a restriction", "to a proxy")),
    *(f"request denied by a {what}" for what in ("restriction", "condition", "policy")),
    *("request denied without a credential", "request denied to a limited proxy"),
    *("request in a block that is half full", "policy result expired"),
)


def calm(seed: int, workload: str = "restrictions", rules: int | None = None) -> Counter[str]:
    """Run a workload with two members, who are enough to appoint a parent."""
    return run_plan(Plan(seed, nodes=2, heights=0, parameters=OFTEN, workload=workload, rules=rules)).reached


def test_the_model_has_the_chains_numbers_purposes_and_prices() -> None:
    tags = {operation.__name__: operation.__struct_config__.tag for operation in four.CONTRACTS}
    assert {tag.name: tag.value for tag in codes.Tag}.items() <= tags.items()
    assert all(Code[code.name] == code.value for code in codes.Code)
    for granted, asked in product(scopes.PURPOSES, repeat=2):
        assert scopes.serves([granted], asked) == purposes.covers(granted, asked)
    programs = {name: check(one.program) for name, one in deployments().items()}
    assert {name: sum(hook.steps for hook in one.hooks.values()) for name, one in programs.items()} == policies.STEPS


@pytest.mark.slow
def test_a_run_meets_the_main_situations_and_every_request_is_judged() -> None:
    reached = Counter[str]()
    for seed in range(6):
        reached += calm(seed)
        if all(reached[situation] for situation in SITUATIONS):
            break
    assert [situation for situation in SITUATIONS if not reached[situation]] == []
    assert not reached[UNJUDGED]


@pytest.mark.slow
def test_the_simulator_notices_a_revoked_credential_that_still_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Credential, "is_valid", lambda self, time_ms: time_ms < self.valid_to_ms)
    with pytest.raises(InvariantBroken, match=r"I20: .* should be denied without a credential"):
        for seed in range(6):
            calm(seed)


@pytest.mark.slow
def test_the_model_stops_judging_after_an_operation_that_it_does_not_know() -> None:
    """It would otherwise blame the chain for denying a dead patient's own request."""
    with ConsentStory(nodes=2) as story:
        patient, (first, second) = story.patient(), story.world.consortium.accounts
        story.perform(first, DeceasedMark(patient.did, True, b"\1" * 32), cosigners=[second])
        assert story.read(patient, patient, purpose="PATRQT") == Code.E_DECEASED
        for _ in range(story.world.parameters.checkpoint_interval):
            story.patient()
    assert story.world.observer.reached[UNJUDGED] == 1


@pytest.mark.long
def test_an_upgraded_chain_keeps_the_default_off_until_she_restores_it() -> None:
    reached = calm(0, "restrictions-upgrade")
    assert reached["new rules"] == 1 and reached["DefaultRestore executed"] and not reached[UNJUDGED]


@pytest.mark.long
@pytest.mark.parametrize("rules", [1, 2, 3])
def test_the_workload_runs_on_released_versions(rules: int) -> None:
    assert calm(0, rules=rules)["request allowed before protocol version 4"]


@pytest.mark.long
@pytest.mark.parametrize(("workload", "seed"), list(product(("restrictions", "restrictions-upgrade"), range(2))))
def test_the_rules_hold_in_unkind_worlds(workload: str, seed: int) -> None:
    assert not run_plan(replace(draw(seed, 4, "nasty", 5), workload=workload)).reached[UNJUDGED]
