"""The contracts and policies of one workload, and the names by which the workload refers to their parts."""

from collections.abc import Mapping
from typing import TypeVar

from p2pledger.contracts.checker import check
from p2pledger.contracts.faults import Source
from p2pledger.contracts.limits import LANGUAGE
from p2pledger.contracts.parser import translate
from p2pledger.contracts.program import Function, Program, TableSchema
from p2pledger.health.deployed import catalogue, changes, keys
from p2pledger.health.deployed.changes import Deploy
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.spelling import unknown
from p2pledger.state.view import Values

T = TypeVar("T")
DEFAULT_NAME = "simulated"


class Programs:
    """Programs by name, in the order of their deployment.

    Checked programs are not stored here, because the simulator compares and copies workloads.
    """

    def __init__(self, main: str) -> None:
        self.main = main
        """The program under test. Actions and tables of the others are written `name.action` and `name.table`."""
        self.deploys: dict[str, Deploy] = {}
        self.sources: dict[bytes, Source] = {}
        """The source of each program, by its hash."""
        self._versions: dict[str, list[bytes]] = {}
        """The hashes of each program's known versions, oldest first."""
        self._state: dict[bytes, bytes | None] = {}
        """The state of a chain that has these programs."""

    def add(self, name: str, text: str, bytes_max: int) -> None:
        """Add a contract or, if it has hooks, a policy. Raise InvalidInput if the members could not deploy it."""
        catalogue.check_name(name)
        if name in self.deploys:
            raise InvalidInput(f"two programs of this workload have the name {name}")
        source = Source(text) if name == DEFAULT_NAME else Source(text, name)
        data = translate(*source)
        deploy = self.deploys[name] = Deploy("policy" if check(data).hooks else "contract", data, bytes_max)
        changes.check_change(name, deploy, self._state, LANGUAGE)
        self._state.update(changes.apply(name, deploy, (), self._state).writes)
        self.learn(name, data)
        self.sources[self.digest(name)] = source

    def learn(self, name: str, data: bytes) -> None:
        """Remember a valid program, such as an upgrade that the workload proposes by itself."""
        digest, versions = catalogue.program_hash(data), self._versions.setdefault(name, [])
        self._state[keys.program(digest)] = data
        if digest not in versions:
            versions.append(digest)

    def digest(self, name: str) -> bytes:
        """Return the hash of the version with which a program is deployed first."""
        return _look_up("program", name, self._versions)[0]

    def by_hash(self, digest: bytes) -> Program | None:
        """Return a known program, or None."""
        return catalogue.program_of(digest, self._state) if keys.program(digest) in self._state else None

    def named(self, name: str) -> Program:
        """Return the version with which a program is deployed first."""
        return catalogue.program_of(self.digest(name), self._state)

    def versions(self, name: str) -> list[Program]:
        """Return the known versions of a program, oldest first."""
        return [catalogue.program_of(digest, self._state) for digest in self._versions.get(name, ())]

    def action(self, label: str) -> tuple[str, str, Function]:
        """Return the program's name, the action's name and the action. Raise InvalidInput if there is none."""
        name, action = self._split(label)
        return name, action, _look_up("action", action, self.named(name).actions)

    def table(self, label: str) -> tuple[str, TableSchema]:
        """Return the program's name and the table. Raise InvalidInput if there is none."""
        name, table = self._split(label)
        return name, _look_up("table", table, self.named(name).tables)

    def label(self, name: str, part: str) -> str:
        """Return how the workload writes an action or a table of a program."""
        return part if name == self.main else f"{name}.{part}"

    def action_labels(self) -> list[str]:
        """Return the actions of all programs."""
        return [self.label(name, action) for name in self.deploys for action in self.named(name).actions]

    @property
    def has_policy(self) -> bool:
        return any(deploy.use == "policy" for deploy in self.deploys.values())

    def next_to_deploy(self, state: Values) -> str | None:
        """Return the first program that is not deployed yet, or None."""
        return next((name for name in self.deploys if catalogue.deployment_of(name, state) is None), None)

    def _split(self, label: str) -> tuple[str, str]:
        name, _, part = label.rpartition(".")
        return name or self.main, part


def _look_up(what: str, name: str, known: Mapping[str, T]) -> T:
    if name not in known:
        raise InvalidInput(unknown(what, name, known))
    return known[name]
