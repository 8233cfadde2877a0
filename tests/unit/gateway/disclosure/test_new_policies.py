"""A new policy spares the accesses that the chain has already allowed, but not the download of an export."""

import pytest

from tests.privacy.harness.play import play
from tests.privacy.oracle.queries import Download, Export, Search
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import OURS, Chart, Record
from tests.privacy.oracle.state import Policy, Settings, State
from tests.privacy.oracle.steps import Adopt, Ask, Case, Wait

pytestmark = pytest.mark.slow
_RECORDS = Record("Patient", "ann", "ann"), Record("Observation", "rec001x", "ann", day="2024-06-01")


@pytest.mark.parametrize(("mode", "leases"), [("overlay", "trusting"), ("overlay", "asking"), ("vault", "none")])
def test_an_open_access_does_not_carry_a_download_past_a_new_policy(mode: str, leases: str) -> None:
    start = State(Settings(mode, "basic-normal", leases), (Chart("ann", OURS, "ann"),), _RECORDS)
    export = Export("patient", ("ann",), types=("Observation",), downloads=False)
    begin, search, download = (
        Ask(Caller("nurse-ito"), one) for one in (export, Search("Observation", "ann"), Download(export))
    )
    steps = begin, search, download, Adopt(Policy("no nurses")), Wait(2), search, download, Wait(960), search
    shown = [bool(one.shown) for one in play(Case(start, steps)).exchanges[1:]]
    assert shown[:2] == [True, True] and shown[3:] == [False, False]
    assert shown[2] or mode == "vault"
