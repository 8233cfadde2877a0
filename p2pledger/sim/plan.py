"""The plan of a simulation run, as plain data that can be drawn from a seed, saved as a scenario, and shrunk."""

import json
import random
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

import msgspec

from p2pledger.chain.genesis import Parameters
from p2pledger.engine.retention import Retention
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.sim import members
from p2pledger.sim.adversaries import BY_NAME
from p2pledger.sim.faults import AIMS, Faults
from p2pledger.sim.machine_faults import ALL, LIVES, RELAYS_REMEMBERED, Mishap, draw_changes, draw_mishaps
from p2pledger.sim.members import Members
from p2pledger.sim.workload import Registers, Workload
from p2pledger.sim.world import World

AMNESIAC = "Amnesiac"
"""The name of a faulty node that runs honest code but loses its disk in every crash."""
PROFILES = ("calm", "lossy", "crashing", "byzantine", "swarm", "nasty", *LIVES, members.PROFILE)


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

    def world(self, log: list[str] | None = None, workload: Workload | None = None) -> World:
        """Create the world for this plan. Raises InvalidInput for an unknown adversary or an invalid number
        of nodes.
        """
        unknown = sorted(set(self.liars.values()) - set(BY_NAME) - {AMNESIAC})
        if unknown:
            known = ", ".join([*sorted(BY_NAME), AMNESIAC])
            raise InvalidInput(f"unknown adversary {unknown[0]}; choose from {known}")
        if not 1 <= self.nodes <= limits.VALIDATORS_MAX:
            raise InvalidInput(f"cannot simulate {self.nodes} nodes: a consortium has 1 to {limits.VALIDATORS_MAX}")
        missing = {frozenset(pair) for pair in self.cut}
        pairs = {frozenset((a, b)) for a in range(self.nodes) for b in range(a)}
        return World(
            self.seed,
            self.nodes,
            self.faults,
            {index: BY_NAME[name]() for index, name in self.liars.items() if name != AMNESIAC},
            frozenset(index for index, name in self.liars.items() if name == AMNESIAC),
            self.parameters,
            workload or Registers(),
            frozenset(pairs - missing) if missing else None,
            log,
            RELAYS_REMEMBERED if self.mishaps else None,
            self.candidates,
            dict.fromkeys(self.tidy, Retention(bytes_max=0)),
        )

    def to_json(self) -> str:
        """Return the plan as a scenario file, with sorted keys and without most default values."""
        return json.dumps(_plain(self), indent=2, sort_keys=True) + "\n"

    @classmethod
    def from_json(cls, text: str) -> "Plan":
        """Parse a scenario file. Raises InvalidInput, saying what is wrong with it."""
        try:
            content = read_json(text, "a scenario")
            unknown = sorted(set(content) - {item.name for item in fields(cls)})
            if unknown:
                raise InvalidInput(f"not a scenario: unknown key {unknown[0]!r}")
            given = {**msgspec.structs.asdict(cls(0).parameters), **content.pop("parameters", {})}
            parameters = msgspec.convert([given[name] for name in Parameters.__struct_fields__], Parameters)
            return replace(msgspec.convert(content, cls, strict=False), parameters=parameters)
        except (ValueError, TypeError, AttributeError) as error:
            raise InvalidInput(f"not a scenario: {error}") from error


def _plain(plan: Plan) -> dict[str, Any]:
    everything = asdict(plan) | {"parameters": msgspec.structs.asdict(plan.parameters)}
    standard = asdict(Plan(0))
    faults = {key: value for key, value in everything["faults"].items() if value != standard["faults"][key]}
    kept = {key: value for key, value in everything.items() if key in ("seed", "nodes") or value != standard[key]}
    return kept | {"faults": faults, "liars": {str(index): name for index, name in plan.liars.items()}}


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
    return replace(plan, candidates=members.CANDIDATES, changes=changes)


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
    names = [*sorted(BY_NAME), AMNESIAC, "Equivocator", "Deceiver"]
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
