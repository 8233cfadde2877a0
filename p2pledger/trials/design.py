"""What a study says that it will do, as its sponsor writes it in `study.json`:

    {"title": "…", "protocol": "protocol.pdf", "plan": "analysis-plan.pdf", "outcomes": [
        {"id": "pain", "role": "primary", "measure": "…", "time": "12 weeks", "population": "all randomised"}]}

The chain gets salted commitments. A `DesignPaper` has the texts, the documents' hashes and the salts: whoever has it
can check that this was said on that day.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import blake2b, sha256
from pathlib import Path
from typing import Any, get_args

from p2pledger.health.trials import OUTCOMES_MAX, Design, Endpoint, OutcomeRole
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Bytes32
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/study-design/1"
DESIGN_CHARACTERS_MAX = 4 * 1024 * 1024
TEXT_MAX = 10_000
_TEXTS = ("measure", "time", "population")
ROLES: tuple[OutcomeRole, ...] = get_args(OutcomeRole)


@dataclass(frozen=True, slots=True)
class Measured:
    """One outcome in words."""

    name: str
    """The same in design, amendments and report."""
    role: OutcomeRole
    measure: str
    time: str
    population: str

    def as_json(self) -> dict[str, str]:
        return {"id": self.name, "role": self.role, **{name: getattr(self, name) for name in _TEXTS}}


@dataclass(frozen=True, slots=True)
class DesignPaper:
    """A design in the open."""

    title: str
    protocol: str
    """SHA-256 of the document, as the next one."""
    plan: str
    outcomes: tuple[Measured, ...]
    salt: str
    reason: str | None = None
    """Why it was amended."""
    approval: str | None = None
    """SHA-256 of the ethics committee's."""

    def committed(self, study: bytes) -> Design:
        """What the chain knows it by."""
        endpoints = (
            Endpoint(outcome_handle(study, one.name), one.role, self.commitment(f"outcome {one.name}", one.as_json()))
            for one in self.outcomes
        )
        return Design(
            self.commitment("protocol", self.protocol),
            self.commitment("plan", self.plan),
            tuple(sorted(endpoints, key=lambda one: one.outcome)),
        )

    def commitment(self, what: str, value: object) -> Bytes32:
        """Of one part, with a salt of its own: parts can be shown alone."""
        salt = blake2b(what.encode(), key=bytes.fromhex(self.salt), digest_size=32, person=b"p2pl/trial/1").digest()
        return Bytes32(tagged_hash(Domain.TRIAL, salt + canonical(value)))

    def dump(self) -> str:
        """The paper as JSON, always spelled the same."""
        parts = {name: getattr(self, name) for name in self.__slots__ if name != "outcomes"}
        return json.dumps({"format": FORMAT, **parts, "outcomes": [one.as_json() for one in self.outcomes]}, indent=1)

    @staticmethod
    def load(text: str) -> "DesignPaper":
        """Raises InvalidInput that names the element."""
        parts = _object(text, "the paper of a design")
        if parts.get("format") != FORMAT:
            raise InvalidInput(f"not the paper of a design: format {parts.get('format')!r}, not {FORMAT!r}")
        reason, approval = (parts.get(name) and _text(parts, name) for name in ("reason", "approval"))
        title, protocol, plan, salt = (_text(parts, name) for name in ("title", "protocol", "plan", "salt"))
        return DesignPaper(title, protocol, plan, _outcomes(parts), salt, reason, approval)


def canonical(value: object) -> bytes:
    """JSON in one spelling."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True).encode()


def outcome_handle(study: bytes, name: str) -> Handle:
    """Of an outcome in all versions of a study; its name cannot be read from it without trying."""
    return Handle(blake2b(name.encode(), key=study, digest_size=16, person=b"p2pl/trial/1").digest())


def read_design(folder: Path, text: str, salt: bytes) -> DesignPaper:
    """The design in a study's folder, with its documents hashed; raises InvalidInput that names the element."""
    parts = _object(text, "study.json")
    return DesignPaper(
        title=_text(parts, "title"),
        protocol=document_hash(folder / _text(parts, "protocol")),
        plan=document_hash(folder / _text(parts, "plan")),
        outcomes=_outcomes(parts),
        salt=salt.hex(),
    )


def document_hash(path: Path) -> str:
    """SHA-256 of a file; raises InvalidInput where there is none."""
    try:
        with path.open("rb") as file:
            hashed = sha256()
            while piece := file.read(1024 * 1024):
                hashed.update(piece)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    return hashed.hexdigest()


def check_design(paper: DesignPaper, study: bytes, design: Design) -> None:
    """Raises ProofError that names the part which the chain did not have on that day."""
    said = paper.committed(study)
    for what in ("protocol", "plan"):
        if getattr(said, what) != getattr(design, what):
            raise ProofError(f"{what}: it is not what the chain was told")
    registered = {one.outcome: one for one in design.endpoints}
    for one in paper.outcomes:
        handle = outcome_handle(study, one.name)
        if registered.pop(handle, None) not in said.endpoints:
            raise ProofError(f"outcome {one.name!r}: it is not what the chain was told")
    if registered:
        raise ProofError(f"outcomes: the chain was told of {len(registered)} more than the paper shows")


def _outcomes(parts: Mapping[str, Any]) -> tuple[Measured, ...]:
    rows = parts.get("outcomes")
    if not isinstance(rows, list) or not 1 <= len(rows) <= OUTCOMES_MAX:
        raise InvalidInput(f"outcomes: a list of 1 to {OUTCOMES_MAX}")
    found = [read_outcome(number, row) for number, row in enumerate(rows, start=1)]
    if len({one.name for one in found}) != len(found):
        raise InvalidInput("outcomes: two have the same id")
    return tuple(found)


def read_outcome(number: int, row: Any) -> Measured:
    """One outcome of a design or report; raises InvalidInput that names the element."""
    if not isinstance(row, dict):
        raise InvalidInput(f"outcome {number}: an object with id, role, measure, time and population")
    where = f"outcome {number}: "
    if row.get("role") not in ROLES:
        raise InvalidInput(f"{where}role is one of {', '.join(ROLES)}")
    measure, time, population = (_text(row, name, where) for name in _TEXTS)
    return Measured(_text(row, "id", where), row["role"], measure, time, population)


def _object(text: str, what: str) -> Mapping[str, Any]:
    if len(text) > DESIGN_CHARACTERS_MAX:
        raise InvalidInput(f"{what} has {len(text)} characters, the limit is {DESIGN_CHARACTERS_MAX}")
    parts = read_json(text, what)
    if not isinstance(parts, dict):
        raise InvalidInput(f"{what} is no JSON object")
    return parts


def _text(parts: Mapping[str, Any], name: str, where: str = "") -> str:
    value = parts.get(name)
    if not isinstance(value, str) or not 1 <= len(value) <= TEXT_MAX:
        raise InvalidInput(f"{where}{name} is missing, or no text of 1 to {TEXT_MAX} characters")
    return value
