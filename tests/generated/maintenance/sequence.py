"""Found a consortium, and take it through one sequence of steps, with the checks after each procedure."""

import signal
from dataclasses import dataclass, field
from random import Random

from tests.generated.maintenance import checks, patients, procedures
from tests.generated.maintenance.consortium import CUSTODIAN, FOUNDERS, Consortium
from tests.generated.maintenance.failures import FAILURES, POSSIBLE_FAILURES
from tests.generated.maintenance.gateway import Gateway
from tests.generated.maintenance.patients import CHANGES
from tests.generated.maintenance.procedures import PROCEDURES
from tests.generated.maintenance.processes import Failure, archive_early, note, until
from tests.generated.maintenance.shared_stores import SharedStores
from tests.generated.maintenance.world import Refusal, World


@dataclass
class Outcome:
    """What happened in a sequence."""

    seed: int
    steps: list[str] = field(default_factory=list)
    """The procedures and changes that were begun, each as WHAT:WHO."""
    refusals: list[tuple[int, str]] = field(default_factory=list)
    """The position in `steps` and the reason of each refusal."""
    failure: str | None = None
    cpu_s: float = 0
    wall_s: float = 0


def first_version(seed):
    """Return the protocol version with which a seed's chain is founded."""
    return 4 if seed % 3 == 2 else 3


def has_shared_stores(seed):
    """Return whether a seed's custodian uses PostgreSQL, a bucket and leases, and erases by itself."""
    return seed >= 50


def found(version, has_leases):
    """Found a consortium in the working directory, with a patient and a backup of each member, and stop it."""
    consortium = Consortium({}, version)
    consortium.found(**({"lease_ms": 300_000} if has_leases else {}))
    world = World(consortium, Gateway(consortium.custodian))
    world.gateway.create()
    try:
        consortium.start()
        for member in consortium.validators:
            until(lambda one=member: one.metric("sharing_holds_share") == 1, f"{member.name} has a key share")
            member.publish()
        patients.hire_doctors(world)
        patients.arrive(world, "p1")
        for name in consortium.members:
            procedures.back_up(world, name)
    finally:
        consortium.stop(signal.SIGTERM)
    return world


def run_sequence(world, outcome, length, given=None):
    """Start what `found` has left, and run `length` procedures or the `given` steps. Raise Failure."""
    if outcome.seed % 2:
        archive_early()
    stores = SharedStores()
    try:
        if has_shared_stores(outcome.seed):
            world.stores = stores
            stores.move_into(world)
        world.consortium.start()
        world.gateway.restart()
        if world.stores is not None:
            checks.read_charts(world)
            for member in (world.consortium.custodian, world.consortium.holder):
                procedures.start_backups_anew(world, member)
        for step in _drawn(world, Random(outcome.seed), length) if given is None else given:
            _take(world, step, outcome)
        _finish(world)
    finally:
        world.consortium.stop(signal.SIGKILL)
        world.gateway.kill()
        stores.close()


def _drawn(world, random, length):
    """Yield steps, each of which is possible after those before it.

    Most concern the custodian or one other member, because faults hide between two procedures at the same member.
    """
    favourites = [CUSTODIAN, random.choice([name for name in FOUNDERS if name != CUSTODIAN])] * 2
    for _ in range(length):
        if random.random() < 0.5:
            yield ":".join(random.choice(patients.possible_changes(world)))
        possible = {what: names for what, names in procedures.possible_procedures(world).items() if names}
        is_short = len(world.consortium.validators) < 4  # Most procedures are then refused, or too dangerous.
        likelier = ["admit"] * 6 * is_short
        if world.stores is not None:
            possible |= POSSIBLE_FAILURES
            likelier += [*FAILURES, *["erase"] * 3 * ("erase" in possible)]
        what = random.choice([*possible, *likelier])
        yield f"{what}:{random.choice([*possible[what], *(name for name in favourites if name in possible[what])])}"


def _take(world, step, outcome):
    what, _, who = step.partition(":")
    note(f"=== {step}")
    outcome.steps.append(step)
    try:
        (CHANGES | PROCEDURES | FAILURES)[what](world, who)
    except Refusal as refusal:
        outcome.refusals.append((len(outcome.steps) - 1, str(refusal)))
    if what not in CHANGES:
        note("--- checks")
        member = world.consortium.members.get(who)
        checks.check(world, member if member is not None and member.is_running else world.consortium.custodian)


def _finish(world):
    """Require that the advice of `doctor` leads back to a consortium in which all is well."""
    note("=== the end")
    procedures.restore_lost(world)
    procedures.settle(world, *world.consortium.running)
    for member in world.consortium.running:
        if not member.succeed("node", "lines", "check").json["holds_all"]:
            raise Failure(f"doctor passes at {member.name}, whose node lacks log lines")
    checks.check_denials(world)
    for patient in world.patients.values():
        patient.access = None
    checks.check(world, world.consortium.custodian)
