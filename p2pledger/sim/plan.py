"""The plan of a simulation run, as plain data that can be drawn from a seed, saved as a scenario, and shrunk."""

import json
import random
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from pathlib import Path
from typing import Any, get_args

import msgspec

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.engine.retention import Retention
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.sim import members
from p2pledger.sim.adversaries import BY_NAME, Fabricator
from p2pledger.sim.eclipse import Sync
from p2pledger.sim.faults import AIMS, Faults
from p2pledger.sim.machine_faults import (
    ALL,
    KINDS,
    LIVES,
    LONG_HEIGHTS,
    RELAYS_REMEMBERED,
    Mishap,
    draw_changes,
    draw_mishaps,
)
from p2pledger.sim.members import Members
from p2pledger.sim.references import BUILT_IN, build_workload
from p2pledger.sim.script import Instruction, describe
from p2pledger.sim.script_runner import check_script
from p2pledger.sim.spelling import refuse_unknown_keys, unknown
from p2pledger.sim.steps import CHOICE_BITS, Choices, Step
from p2pledger.sim.workload import Workload
from p2pledger.sim.world import World

AMNESIAC = "Amnesiac"
"""The name of a faulty node that runs honest code but loses its disk in every crash."""
LIES = "lies"
"""The profile with generated lies."""
DRAWN_LIARS = (*sorted(BY_NAME.keys() - {Fabricator.__name__}), AMNESIAC)
"""The liars of the other profiles and of `fault_plans`. A further one would change what every seed means."""
PROFILES = ("calm", "lossy", "crashing", "byzantine", "swarm", "nasty", *LIVES, members.PROFILE, LIES)
_NEWEST = "newest"
"""How a scenario file says that it names no protocol version."""


@dataclass(frozen=True, slots=True)
class Plan:
    """Everything that determines a simulation run. Equal plans give identical event logs."""

    seed: int
    nodes: int = 4
    heights: int = 20
    """The height that the chain must reach, at the latest after all faults have ended."""
    rounds: int = 400
    """The maximum number of submissions while faults are active."""
    faults: Faults = field(default_factory=Faults)
    liars: Mapping[int, str] = field(default_factory=dict)
    """The faulty nodes, at most f: each index maps to an adversary's name or to `Amnesiac`."""
    parameters: Parameters = field(default_factory=lambda: Parameters(timeout_ms=300, timeout_cap_ms=2_400))
    cut: tuple[tuple[int, int], ...] = ()
    """The pairs of nodes that never have a link. All other pairs are linked."""
    mishaps: tuple[Mishap, ...] = ()
    """Machine faults, injected one at a time before the main phase of the run."""
    candidates: int = 0
    """The number of extra nodes that may become validators."""
    changes: tuple[Members, ...] = ()
    """The validator sets to adopt, in order, while `faults` are active."""
    tidy: tuple[int, ...] = ()
    """Nodes that archive old blocks as early as they can. Only scenario files set this; `draw` never does."""
    rules: int | None = None
    """The protocol version of the genesis. By default it is the newest, unless the workload needs an earlier one.

    A scenario file without it is older than this field, and means version 1.
    """
    script: Sequence[Instruction] = ()
    """Faults and submissions at chosen moments (`p2pledger.sim.script`)."""
    steps: tuple[Step, ...] | None = None
    """The workload's rounds, spelt out so that they can be shrunk. With None, `rounds` of them are drawn at random."""
    probes: tuple[Choices, ...] = ()
    """With `steps`: the numbers for the transactions that check progress after healing. The default is zeros."""
    workload: str = ""
    """The workload as `FILE.py:NAME` or `module:NAME`, unless `run_plan` is given one. The default is `Registers`."""
    application: str = ""
    """The application with which the class `workload` is called, if it takes one."""
    steps_include_setup: bool = False
    """Whether `steps` were recorded from a run that deployed its contracts amid the faults, as a drawn plan does.

    Otherwise, a plan with steps or a script begins after the workload's `prepare_chain`. A scenario file with steps but
    without this field is older than the field, and means True.
    """
    eclipse: Sync = ""
    """After healing, the last candidate loses its disk and gets this kind of data from a liar alone."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "script", tuple(self.script))

    def check(self) -> None:
        """Raise InvalidInput if any part of the plan could not happen as it is written."""
        for name, kind in (("faults", Faults), ("parameters", Parameters)):
            if not isinstance(given := getattr(self, name), kind):
                raise InvalidInput(f"a plan's {name} must be given as {kind.__name__}(...), not as {given!r}")
        problem = next(_problems(self), None)
        if problem is not None:
            raise InvalidInput(problem)
        _parameters_from(msgspec.structs.asdict(self.parameters))
        check_script(self.script, self.nodes + self.candidates)

    def world(self, log: list[str] | None = None, workload: Workload | None = None) -> World:
        """Create the world for this plan. Raises InvalidInput if the plan is invalid."""
        self.check()
        missing = {frozenset(pair) for pair in self.cut}
        pairs = {frozenset((a, b)) for a in range(self.nodes) for b in range(a)}
        workload = workload or build_workload(self.workload, self.application)
        return World(
            self.seed,
            self.nodes,
            self.faults,
            {index: BY_NAME[name]() for index, name in self.liars.items() if name != AMNESIAC},
            frozenset(index for index, name in self.liars.items() if name == AMNESIAC),
            workload.chain_parameters(self.parameters),
            workload,
            frozenset(pairs - missing) if missing else None,
            log,
            RELAYS_REMEMBERED if self.mishaps else None,
            self.candidates,
            dict.fromkeys(self.tidy, Retention(bytes_max=0)),
            self.rules,
            self.script,
            prepares_chain=self.begins_after_setup,
        )

    @property
    def begins_after_setup(self) -> bool:
        """Whether the workload's contracts are deployed before the plan's faults and submissions begin."""
        return bool(self.script) if self.steps is None else not self.steps_include_setup

    def describe(self) -> list[str]:
        """Return the plan in words, a line for each part."""
        version = "" if self.rules is None else f", protocol version {self.rules}"
        rounds = f"up to {self.rounds}" if self.steps is None else f"{len(self.steps)} recorded"
        faults = ", ".join(f"{name} {_rounded(value)}" for name, value in _changed(self.faults, Faults()).items())
        parameters = _changed(self.parameters, Plan(0).parameters)
        return [
            f"seed {self.seed}, {self.nodes} nodes{version}",
            f"rounds of submissions: {rounds}",
            f"random faults: {faults or 'none'}",
            *(f"parameter {name}: {value}" for name, value in parameters.items()),
            *(f"node {index} is faulty: {name}" for index, name in sorted(self.liars.items())),
            *(f"nodes {a} and {b} have no link" for a, b in self.cut),
            *(f"machine fault: {mishap.kind}, on nodes {list(mishap.nodes)}" for mishap in self.mishaps),
            *(f"the validators change to {list(change)}" for change in self.changes),
            *([f"the last node syncs its {self.eclipse} from a liar"] if self.eclipse else []),
            *(f"script: {line}" for line in describe(self.script)),
        ]

    def arguments(self, scenario: Path) -> str:
        """Return the arguments with which `p2pledger sim replay` runs this plan from a scenario file."""
        is_named = not self.workload or ":" in self.workload or self.workload in BUILT_IN
        return shlex.quote(str(scenario)) + ("" if is_named else " --workload FILE.py:NAME")

    def to_json(self) -> str:
        """Return the plan as a scenario file, with sorted keys and without most default values."""
        return json.dumps(_plain(self), indent=2, sort_keys=True) + "\n"

    @classmethod
    def from_json(cls, text: str) -> "Plan":
        """Parse a scenario file. Raises InvalidInput, saying what is wrong with it."""
        try:
            content = read_json(text, "a scenario", bits=CHOICE_BITS)
            if not isinstance(content, dict):
                raise InvalidInput("not a scenario: expected a JSON object")
            refuse_unknown_keys(content, cls)
            parameters = _parameters_from(content.pop("parameters", {}))
            content.setdefault("steps_include_setup", content.get("steps") is not None)
            rules = content.get("rules", 1)
            content["rules"] = None if rules == _NEWEST else rules
            plan = replace(msgspec.convert(content, cls, strict=False), parameters=parameters)
        except (ValueError, TypeError, AttributeError) as error:
            raise InvalidInput(f"not a scenario: {error}") from error
        # Only recorded random numbers may be wider than usual.
        bare = replace(plan, probes=(), steps=plan.steps and tuple(replace(step, choices=()) for step in plan.steps))
        read_json(bare.to_json(), "a scenario")
        plan.check()
        return plan


def _problems(plan: Plan) -> Iterator[str]:
    faults: object = plan.faults  # Callers need not be type-checked.
    if not isinstance(faults, Faults):
        yield f"a plan's faults must be a Faults, not {plan.faults!r}"
    if plan.nodes not in range(1, limits.VALIDATORS_MAX + 1):
        yield f"cannot simulate {plan.nodes!r} nodes: a consortium has 1 to {limits.VALIDATORS_MAX}"
    for name in ("heights", "rounds", "candidates"):
        if not isinstance(value := getattr(plan, name), int) or value < 0:
            yield f"a plan's {name} must be a whole number from 0, but is {value!r}"
    if plan.rules is not None and plan.rules not in range(1, PROTOCOL_VERSION + 1):
        yield f"cannot simulate protocol version {plan.rules!r}; choose from 1 to {PROTOCOL_VERSION}"
    for name in plan.liars.values():
        if name not in (*BY_NAME, AMNESIAC):
            yield unknown("adversary", name, [*sorted(BY_NAME), AMNESIAC])
    for mishap in plan.mishaps:
        if mishap.kind not in KINDS:
            yield unknown("kind of machine fault", mishap.kind, KINDS)
    if plan.eclipse not in get_args(Sync):
        yield unknown("eclipse", plan.eclipse, get_args(Sync)[1:])
    if plan.eclipse and not (plan.candidates and Fabricator.__name__ in plan.liars.values()):
        yield "an eclipse needs a candidate and a Fabricator"
    if any(a == b for a, b in plan.cut):
        yield "cut: a node has no link to itself that could be cut"
    count = plan.nodes + plan.candidates
    for name, groups in (
        ("liars", [plan.liars]),
        ("cut", plan.cut),
        ("mishaps", [(*mishap.nodes, *mishap.away) for mishap in plan.mishaps]),
        ("changes", plan.changes),
        ("tidy", [plan.tidy]),
    ):
        for index in (index for group in groups for index in group if index not in range(count)):
            yield f"{name}: there is no node {index!r}; the nodes are 0 to {count - 1}"


def _parameters_from(given: Mapping[str, object]) -> Parameters:
    """Return the simulator's default parameters with these changes. Raises InvalidInput if one is out of range."""
    values = {**msgspec.structs.asdict(Plan(0).parameters), **given}
    for item in msgspec.structs.fields(Parameters):
        try:
            values[item.name] = msgspec.convert(values[item.name], item.type)
        except msgspec.ValidationError as error:
            raise InvalidInput(f"the parameter {item.name} cannot be {values[item.name]!r}: {error}") from error
    parameters = Parameters(**values)
    if parameters.timeout_cap_ms < parameters.timeout_ms:
        raise InvalidInput(
            f"timeout_cap_ms ({parameters.timeout_cap_ms}) is below timeout_ms ({parameters.timeout_ms})"
        )
    return parameters


def _changed(value: Faults | Parameters, standard: Faults | Parameters) -> dict[str, object]:
    names = value.__struct_fields__ if isinstance(value, Parameters) else [item.name for item in fields(value)]
    return {name: getattr(value, name) for name in names if getattr(value, name) != getattr(standard, name)}


def _rounded(value: object) -> str:
    return f"{value:.2g}" if isinstance(value, float) else str(value)


def _plain(plan: Plan) -> dict[str, Any]:
    everything = asdict(plan) | {"parameters": msgspec.structs.asdict(plan.parameters)}
    standard = asdict(Plan(0))
    faults = {key: value for key, value in everything["faults"].items() if value != standard["faults"][key]}
    kept = {key: value for key, value in everything.items() if key in ("seed", "nodes") or value != standard[key]}
    if plan.steps is not None:
        kept["steps_include_setup"] = plan.steps_include_setup
    if plan.script:
        kept["script"] = msgspec.to_builtins(plan.script)
    liars = {str(index): name for index, name in plan.liars.items()}
    return kept | {"faults": faults, "liars": liars, "rules": plan.rules or _NEWEST}


def draw(seed: int, n: int, profile: str = "swarm", heights: int = 20, byzantine: int | None = None) -> Plan:
    """Draw the plan for a seed, with `n` nodes of which `byzantine` are faulty (by default a random number up to f).

    Each kind of fault is switched on or off at random, with a random intensity (swarm testing: Groce et al., ISSTA
    2012). The profile `nasty` switches on more of them, and `calm` none; `lossy`, `crashing` and `byzantine` each have
    one family of faults. Raises InvalidInput for an unknown profile, or if `byzantine` exceeds f = (n - 1) // 3.
    """
    if profile not in PROFILES:
        raise InvalidInput(f"unknown profile {profile!r}; choose from {', '.join(PROFILES)}")
    if byzantine is not None and not 0 <= byzantine <= (n - 1) // 3:
        raise InvalidInput(
            f"cannot simulate {byzantine} Byzantine validators: {n} nodes tolerate at most {(n - 1) // 3}"
        )
    chance = random.Random(f"draw {seed} {n} {profile}")
    if profile == members.PROFILE:
        return _draw_members(chance, seed, n, heights, byzantine)
    if profile == LIES:
        return _draw_lies(chance, seed, n, heights, byzantine)
    if profile in LIVES:
        return _draw_machine_faults(chance, seed, n, profile, heights, byzantine)
    likely = _FaultDrawer(chance, {"nasty": 1.6}.get(profile, 1.0))
    has_network = profile in ("lossy", "swarm", "nasty")
    has_crashes = profile in ("crashing", "swarm", "nasty")
    has_liars = profile in ("byzantine", "swarm", "nasty")
    faults = Faults(
        **(_network(likely) if has_network else {}),
        **(_crashes(likely) if has_crashes else {}),
        **(_clients(likely) if profile != "calm" else {}),
    )
    count = chance.randint(1, max(1, (n - 1) // 3)) if has_liars and n >= 4 and chance.random() < 0.7 else 0
    liars = _liars(chance, n, count if byzantine is None else byzantine)
    parameters = Parameters(
        window=chance.choice([1, 2, 4, 4, 8]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        checkpoint_interval=chance.choice([5, 10, 100]),
        term_heights=chance.choice([7, 20, 10_000]),
        heartbeat_ms=chance.choice([0, 1_000, 60_000]),
    )
    cut = _cut(chance, n, liars) if has_network and chance.random() < 0.15 else ()
    return Plan(seed, n, heights, 400, faults, liars, parameters, cut)


def _draw_machine_faults(
    chance: random.Random, seed: int, n: int, profile: str, heights: int, byzantine: int | None
) -> Plan:
    """Draw a plan with a reliable network, machine faults, and sometimes a Byzantine validator."""
    count = chance.choice([0, 0, 0, 1]) if n >= (4 if profile in (ALL, "clocks", "pauses") else 7) else 0
    liars = _liars(chance, n, count if byzantine is None else byzantine)
    parameters = Parameters(
        window=chance.choice([1, 4, 8]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        checkpoint_interval=chance.choice([10, 100]),
        term_heights=chance.choice([15, 60, 10_000, 10_000]),
        heartbeat_ms=chance.choice([1_000, 60_000]),
    )
    faults = Faults(delay_ms=(1, chance.choice([5, 20, 60])), skew_ms=chance.choice([0, 50]))
    return Plan(seed, n, heights, 10, faults, liars, parameters, (), draw_mishaps(chance, n, profile, liars))


def _draw_members(chance: random.Random, seed: int, n: int, heights: int, byzantine: int | None) -> Plan:
    """Draw a plan whose validator set changes, either during random faults or between machine faults."""
    everybody = n + members.CANDIDATES
    liars = _liars(chance, n, chance.choice([0, 0, 1]) * (n >= 4) if byzantine is None else byzantine)
    likely, parameters = (
        _FaultDrawer(chance, 0.6),
        Parameters(
            window=chance.choice([1, 2, 4]),
            timeout_ms=300,
            timeout_cap_ms=2_400,
            checkpoint_interval=chance.choice([5, 10, 100]),
            term_heights=chance.choice([7, 60, 10_000]),
            heartbeat_ms=chance.choice([1_000, 60_000]),
        ),
    )
    is_wild = chance.random() < 0.6
    faults = Faults(**_network(likely), **_crashes(likely), **_clients(likely)) if is_wild else Faults()
    changes = tuple(members.draw_members(chance, everybody, liars) for _ in range(chance.randint(1, 3) * is_wild))
    mishaps = () if is_wild else draw_changes(chance, n, everybody, liars)
    plan = Plan(seed, n, heights, 400 if is_wild else 10, faults, liars, parameters, (), mishaps)
    # Every second change upgrades the protocol, so these chains start with the first version.
    return replace(plan, candidates=members.CANDIDATES, changes=changes, rules=1)


def _draw_lies(chance: random.Random, seed: int, n: int, heights: int, byzantine: int | None) -> Plan:
    """Draw a plan with generated lies, and with what gives them an occasion: short terms, restarts, epochs and sync."""
    if n < 4 or byzantine == 0:
        raise InvalidInput(f"the profile {LIES!r} needs at least four nodes and one Byzantine validator")
    liars = dict.fromkeys(chance.sample(range(n), byzantine or chance.randint(1, (n - 1) // 3)), Fabricator.__name__)
    parameters = Parameters(
        window=chance.choice([1, 2, 4]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        checkpoint_interval=chance.choice([2, 5, 10]),
        term_heights=chance.choice([2, 3, 5]),
    )
    likely = _FaultDrawer(chance, 1.0)
    faults = Faults(
        loss=likely(0.4, 0.1),
        delay_ms=(1, chance.choice([10, 10, 50])),
        isolate_at=chance.choice(AIMS),
        isolate=likely(0.4, 0.05),
        crash=likely(0.5, 0.002),
    )
    plan, same = Plan(seed, n, heights, 2 * heights, faults, liars, parameters), (tuple(range(n)),)
    match seed % 10:
        case 0 | 5:
            return replace(plan, cut=_cut(chance, n, liars))
        case 1 | 6:
            return replace(
                plan, changes=same * 4, faults=replace(faults, isolate_at="NewView", isolate=0.3, isolate_ms=400)
            )
        case 2 | 7:
            return replace(plan, heights=heights // 2, rounds=heights, candidates=1, changes=same, eclipse="blocks")
        case 3 | 8:
            return replace(
                plan, heights=heights // 2, rounds=heights, candidates=1, changes=same * (seed % 2), eclipse="state"
            )
        case 4:
            return replace(plan, rounds=3 * heights, candidates=1, eclipse="lines", workload="leases")
    return Plan(seed, n, max(heights, LONG_HEIGHTS), 10, Faults(), liars, candidates=1, eclipse="certificates")


class _FaultDrawer:
    """A callable that draws a fault's intensity: 0 if the fault is off, and otherwise up to `most`."""

    def __init__(self, chance: random.Random, eagerness: float) -> None:
        self.chance = chance
        self._eagerness = eagerness

    def __call__(self, share: float, most: float) -> float:
        is_on = self.chance.random() < share * self._eagerness
        intensity = self.chance.random() * most
        return intensity if is_on else 0.0


def _network(likely: _FaultDrawer) -> dict[str, Any]:
    return {
        "loss": likely(0.6, 0.2),
        "duplicate": likely(0.4, 0.2),
        "delay_ms": (1, likely.chance.choice([10, 50, 200])),
        "heavy_tail": likely(0.2, 0.1),
        "slow": likely(0.4, 0.05),
        "partition": likely(0.4, 0.3),
        "one_way": likely(0.5, 1.0),
        "isolate_at": likely.chance.choice(AIMS),
        "isolate": likely(0.3, 0.1),
    }


def _crashes(likely: _FaultDrawer) -> dict[str, Any]:
    return {
        "crash": likely(0.6, 0.004),
        "crash_at": likely.chance.choice(AIMS),
        "crash_aimed": likely(0.3, 0.03),
        "disk": likely(0.2, 0.005),
        "disk_full": likely(0.15, 0.003),
        "stall": likely(0.2, 0.02),
        "slow_nodes": int(likely(0.2, 3)),
        "skew_ms": likely.chance.choice([0, 50, 2_000]),
        "clock_jump": likely(0.15, 0.2),
    }


def _clients(likely: _FaultDrawer) -> dict[str, Any]:
    return {"retries": likely(0.4, 0.5), "flood": likely(0.15, 0.02)}


def _liars(chance: random.Random, n: int, count: int) -> dict[int, str]:
    names = [*DRAWN_LIARS, "Equivocator", "Deceiver"]
    return {index: chance.choice(names) for index in chance.sample(range(n), count)}


def _cut(chance: random.Random, n: int, liars: Mapping[int, str]) -> tuple[tuple[int, int], ...]:
    """Draw links to remove, such that the honest nodes stay connected through honest nodes."""
    honest = [index for index in range(n) if index not in liars]
    pairs = [(a, b) for a in range(n) for b in range(a + 1, n)]
    cut: list[tuple[int, int]] = []
    for pair in chance.sample(pairs, min(len(pairs), chance.randint(1, max(1, n // 2)))):
        if _is_connected(honest, set(pairs) - {*cut, pair}):
            cut.append(pair)
    return tuple(sorted(cut))


def _is_connected(nodes: list[int], pairs: set[tuple[int, int]]) -> bool:
    reached, edge = {nodes[0]}, [nodes[0]]
    while edge:
        here = edge.pop()
        for a, b in pairs:
            for there, origin in ((a, b), (b, a)):
                if origin == here and there in nodes and there not in reached:
                    reached.add(there)
                    edge.append(there)
    return len(reached) == len(nodes)
