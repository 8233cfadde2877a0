"""Whoever starts or joins a vote hears which programs of earlier releases it will stop."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.genesis import Parameters
from p2pledger.cli.governance.vote_warnings import warn_of_change, warn_of_deployment
from p2pledger.execution.proposals import ExtendedParametersChange, ParametersChange, RulesChange, SeatsChange
from tests.support.ledger.ledger import founding_of

PLAIN = Parameters()
NO_LEASES = replace(PLAIN.extended, lease_ms=0)


@pytest.mark.parametrize(
    ("parameters", "change", "warning"),
    [
        (PLAIN, RulesChange(3), "expired accesses"),
        (PLAIN, ExtendedParametersChange(NO_LEASES), "'members' and 'proposals' commands stop"),
        (NO_LEASES, SeatsChange((), ()), "cannot follow a change of validators"),
        (PLAIN, RulesChange(4), ""),
        (PLAIN, SeatsChange((), ()), ""),
        (PLAIN, ParametersChange(replace(PLAIN, refusals_max=9)), ""),
    ],
)
def test_a_change_warns_only_on_a_chain_that_the_second_release_can_join(parameters, change, warning, capsys) -> None:
    present = NextEpochConfig(3, 1, 10, (), parameters)
    warn_of_change(founding_of(["Berg"], rules=3), present, change)
    assert capsys.readouterr().err == ""
    warn_of_change(founding_of(["Berg"], rules=2), present, change)
    said = " ".join(capsys.readouterr().err.split())
    assert warning in said and bool(said) == bool(warning)


@pytest.mark.parametrize(("use", "rules", "warns"), [("policy", 2, True), ("contract", 2, False), ("policy", 3, False)])
def test_a_policy_warns_about_old_gateways(use: str, rules: int, warns: bool, capsys) -> None:
    warn_of_deployment(founding_of(["Berg"], rules=rules), use)
    assert ("gateways" in capsys.readouterr().err) == warns
