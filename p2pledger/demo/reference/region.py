"""Found a consortium, and set up its hospitals as the guide does."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from itertools import permutations
from pathlib import Path

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.demo.participants import MEMBERS, A, B
from p2pledger.demo.reference.hospital import Hospital, Mode, RunningMember
from p2pledger.demo.reference.launcher import Launcher


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """What a test may vary. Less of everything starts faster."""

    modes: Sequence[Mode] = ("overlay", "vault")
    """Where City Hospital, and Lakeside Hospital if there is one, keep their records."""
    validators: int = 0
    """With 4, the chain survives the loss of a node. By default, only the hospitals are members."""
    rules: int = PROTOCOL_VERSION
    """The protocol version, 3 or later."""
    has_pages: bool = True
    """Whether to run portal, consoles and notices, which need `make pages`."""
    upstream: str | None = None
    """The base URL of an empty FHIR server for City Hospital, instead of the demo's."""
    parameters: Mapping[str, object] = field(default_factory=dict)
    """Genesis parameters. Unless they say otherwise, clinical staff may read normal records without a consent."""
    settings: Mapping[str, object] = field(default_factory=dict)
    """Further settings for each hospital's config.toml, by dotted name."""


@dataclass(frozen=True, slots=True)
class Region:
    """The running members, by name."""

    members: Mapping[str, RunningMember]
    hospitals: Mapping[str, Hospital]

    @property
    def city(self) -> Hospital:
        """The reference hospital."""
        return self.hospitals[A]

    @property
    def lakeside(self) -> Hospital:
        """Its partner."""
        return self.hospitals[B]


@contextmanager
def open_region(folder: Path, plan: Plan | None = None) -> Iterator[Region]:
    """Run the hospitals, without patients, for the duration of the block. Raises ProcessFailed."""
    plan = plan or Plan()
    with ExitStack() as resources, closing(Launcher()) as launcher:
        homes = _found(launcher, folder.absolute() / "consortium", plan)
        hospitals = {name: Hospital(launcher, name, homes[name], resources) for name in (A, B)[: len(plan.modes)]}
        members = {
            name: hospitals.get(name) or RunningMember(launcher, name, home, resources) for name, home in homes.items()
        }
        for member in members.values():
            member.start("node")
        for name in members.keys() - hospitals.keys():
            members[name].run("member", "publish", "--host", "127.0.0.1")
        for hospital, mode in zip(hospitals.values(), plan.modes, strict=True):
            hospital.install(
                mode, plan.upstream if hospital.name == A else None, plan.settings, has_pages=plan.has_pages
            )
        _set_up(list(hospitals.values()))
        for hospital in hospitals.values():
            hospital.start()
        yield Region(members, hospitals)


def _found(launcher: Launcher, folder: Path, plan: Plan) -> dict[str, Path]:
    parameters = {"heartbeat_ms": 2_000, "default_policy": "all-normal", **plan.parameters}
    options = [f"--member={name}:{kind}" for name, kind in MEMBERS[: max(plan.validators, len(plan.modes))]]
    options += [f"--param={name}={value}" for name, value in parameters.items()]
    options += [f"--rules={plan.rules}"]
    created = launcher.run("genesis", "create-local", folder, "--name=Demo consortium", "--base-port=0", *options)
    return {name: Path(one["home"]) for (name, _), one in zip(MEMBERS, created.checked().json, strict=False)}


def _set_up(hospitals: Sequence[Hospital]) -> None:
    """Run `member setup`, and again once each hospital has listed the other as its partner."""
    keys = {one.name: one.run("member", "setup")["keys for partners"] for one in hospitals}
    for own, other in permutations(hospitals, 2):
        gateway = {"gateway": other.gateway} if other.mode == "overlay" else {}
        own.configure({f"partners.{other.name}": {"keys": keys[other.name], "portal": other.portal, **gateway}})
        own.run("member", "setup")
