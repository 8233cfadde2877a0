"""F-42, F-50, F-60, F-61: cheating members get nowhere in unkind worlds, and the judges would notice if they did."""

from collections import Counter
from dataclasses import replace

import pytest

from p2pledger.health import trials, vitals
from p2pledger.health.medicines import contracts as medicines_contracts
from p2pledger.health.medicines import stock
from p2pledger.sim import InvariantBroken, draw, run_plan
from tests.simulation.cheats import Cheats, Dispensers, LyingGateway, SwitchingSponsor
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow


def reached(kind: type[Cheats], profile: str, seed: int) -> Counter[str]:
    workload = kind()
    run_plan(replace(draw(seed, 4, profile, 16), rounds=48), workload, demands=workload.judge)
    return +workload.reached


@pytest.mark.parametrize(
    ("kind", "wanted"),
    one_in(
        3,
        [
            (Dispensers, {"two at once", "replayed scan", "copy elsewhere"}),
            (LyingGateway, {"gap", "E_DUP", "E_STATE", "E_NOT_YET", "E_ROLE"}),
            (SwitchingSponsor, {"design when unblinded", "E_ROLE", "E_STATE"}),
        ],
    ),
)
def test_every_cheat_is_tried_and_fails(kind: type[Cheats], wanted: set[str]) -> None:
    worlds = [("calm", 0), ("nasty", 1), ("nasty", 2)]
    assert wanted <= {name for profile, seed in worlds for name in reached(kind, profile, seed)}


@pytest.mark.parametrize(
    ("kind", "heedless", "noticed"),
    [
        (Dispensers, (medicines_contracts, "_there", stock.unit_of), "dispensed twice"),
        (LyingGateway, (vitals, "_organisation_of_sender", lambda call, state: bytes(16)), "another house"),
        (SwitchingSponsor, (trials, "_own_study", lambda study, _, state: trials.study_of(study, state)), "a rival"),
    ],
)
def test_a_contract_that_forgets_a_rule_is_caught(kind, heedless, noticed, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*heedless)
    with pytest.raises(InvariantBroken, match=noticed):
        for seed in range(10):
            reached(kind, "calm", seed)
