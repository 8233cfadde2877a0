"""The reference hospital, as the tests of joining and of carers see it."""

import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path

from p2pledger.demo.participants import A
from p2pledger.demo.portal import PARAMETERS
from p2pledger.demo.records import bundle_of
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.browsing import approving_devices
from p2pledger.demo.reference.hospital import Mode
from p2pledger.demo.reference.patients import resources_of
from p2pledger.demo.reference.region import Plan, Region
from p2pledger.wallet.enrolment import custodial_persona
from tests.processes.browser.world import World, world_in

_numbers = count(2001)
_UUID_START = re.compile(rb"[0-9a-f]{8}(?=(-[0-9a-f]{4}){3}-)")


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
            # Each patient's records need their own ids on a FHIR server.
            patient, *records = resources_of(_UUID_START.sub(number.zfill(8).encode(), bundle_of(bundle)))
            city.keep([patient | {"identifier": [{"value": number}]}, *records])
        stage.patient[A] = custodial_persona(stage.organisations[A].custodian, bytes.fromhex(city.pid(number)))
        return number


@contextmanager
def hospital_in(
    folder: Path, rules: int = 3, modes: Sequence[Mode] = ("vault",), validators: int = 4
) -> Iterator[Hospital]:
    parameters = PARAMETERS | {"default_policy": "deny"}
    settings = {"notices": None, "gateway.limits": {"request_s": 80, "decision_s": 20, "upstream_s": 60}}
    plan = Plan(modes=modes, validators=validators, rules=rules, parameters=parameters, settings=settings)
    with world_in(folder, plan) as world, ExitStack() as stack:
        region = world.region
        yield Hospital(
            region, world, *(stack.enter_context(approving_devices(one)) for one in region.hospitals.values())
        )
