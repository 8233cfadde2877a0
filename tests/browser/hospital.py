"""The reference hospital with a vault, as the tests of joining and of carers see it."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from p2pledger.demo.participants import A
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.records import bundle_of
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.browsing import approving_devices, cluster_of
from p2pledger.demo.reference.patients import resources_of
from p2pledger.demo.reference.region import Plan, Region, open_region
from p2pledger.wallet.enrolment import custodial_persona
from tests.browser.world import World, stage_of

_numbers = count(2001)


@dataclass
class Hospital:
    region: Region
    world: World
    sign_ins: dict[str, str]
    """A sign-in URL for each role. An operator approves every new browser at once."""
    witness_sign_ins: dict[str, str] = field(default_factory=dict)
    """The same for a second hospital, which is a partner of the first one's vault."""

    @property
    def portal(self) -> str:
        return self.world.address

    def admits(self, bundle: str | None = None) -> str:
        """Enrol a patient as the hospital's own systems would, perhaps with a sample chart. Return the number."""
        stage, city, number = self.world.stage, self.region.city, str(next(_numbers))
        if bundle is None:
            city.admit(charts.plain(number)[0])
        else:
            patient, *records = resources_of(bundle_of(bundle))
            city.keep([patient | {"identifier": [{"value": number}]}, *records])
        stage.patient[A] = custodial_persona(stage.organisations[A].custodian, bytes.fromhex(city.pid(number)))
        return number


@contextmanager
def hospital_in(folder: Path, rules: int = 3, *, has_witness: bool = False) -> Iterator[Hospital]:
    modes, parameters = ["vault"] * (1 + has_witness), PARAMETERS | {"default_policy": "deny"}
    with ExitStack() as stack:
        region = stack.enter_context(
            open_region(
                folder, Plan(modes=modes, validators=4, rules=rules, parameters=parameters, settings={"notices": None})
            )
        )
        world = World(stage_of(cluster_of(region), folder), {"patients": f"{region.city.portal}/"})
        yield Hospital(
            region, world, *(stack.enter_context(approving_devices(one)) for one in region.hospitals.values())
        )
