"""Read a study's design from `study.json`, and compute the commitments to it.

    {"title": "…", "protocol": "protocol.pdf", "plan": "analysis-plan.pdf", "outcomes": [
        {"id": "pain", "role": "primary", "measure": "…", "time": "12 weeks", "population": "all randomised"}]}

Additional members, of the study or of an outcome, are committed too. The chain stores only salted commitments. A
`DesignVersion` holds the texts, the documents' hashes and the salt, so anybody who has it can check it against the
chain.
"""

import json
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from hashlib import blake2b, sha256
from pathlib import Path
from typing import Any, get_args

from p2pledger.applications.trials.equivalence import plain_text
from p2pledger.health.trials import OUTCOMES_MAX, Design, Endpoint, OutcomeRole
from p2pledger.health.vocabulary import Handle
from p2pledger.primitives.crypto import Domain, tagged_hash
from p2pledger.primitives.errors import InvalidInput, ProofError
from p2pledger.primitives.ids import Bytes32
from p2pledger.primitives.json_text import read_json

FORMAT = "p2pledger/study-design/1"
"""The study design format of release 0.2.0, which commits only to the documents and the outcomes."""
FORMAT_2 = "p2pledger/study-design/2"
"""The current study design format, which also commits to the title and all other members of study.json."""
DESIGN_CHARACTERS_MAX = 4 * 1024 * 1024
_FILE_CHARACTERS_MAX = 16 * DESIGN_CHARACTERS_MAX
"""A saved design is longer than its study.json, because it is indented and escapes everything but ASCII."""
TEXT_MAX = 10_000
_DEPTH_MAX = 100
_TEXTS = ("measure", "time", "population")
ROLES: tuple[OutcomeRole, ...] = get_args(OutcomeRole)


@dataclass(frozen=True, slots=True)
class OutcomeDefinition:
    """The definition of one outcome."""

    name: str
    """The outcome's id, which links it across the design, its amendments and the report."""
    role: OutcomeRole
    measure: str
    time: str
    population: str
    details: Mapping[str, Any] = field(default_factory=dict, hash=False)
    """Any other members of the outcome's JSON object, such as a unit or a threshold."""

    def as_json(self) -> dict[str, Any]:
        """Return the outcome as it is written in study.json, which is also what is committed."""
        return {"id": self.name, "role": self.role, **{name: getattr(self, name) for name in _TEXTS}, **self.details}


@dataclass(frozen=True, slots=True)
class DesignVersion:
    """One version of a study's design in plain text, with the salt needed to check its on-chain commitments."""

    title: str
    protocol: str
    """The SHA-256 hash of the protocol document."""
    plan: str
    """The SHA-256 hash of the analysis plan."""
    outcomes: tuple[OutcomeDefinition, ...]
    salt: str
    reason: str | None = None
    """The reason for the amendment. None in the first version."""
    approval: str | None = None
    """The SHA-256 hash of the ethics committee's approval of the amendment."""
    details: Mapping[str, Any] | None = field(default=None, hash=False)
    """Any other members of study.json. None in the format of release 0.2.0, which does not commit to the title."""

    def committed(self, study: bytes) -> Design:
        """Return the commitments that the chain stores for this design."""
        endpoints = (
            Endpoint(outcome_handle(study, one.name), one.role, self.commitment(f"outcome {one.name}", one.as_json()))
            for one in self.outcomes
        )
        # The chain has no separate field for the title and the details, so the protocol's commitment covers them.
        protocol = self.protocol if self.details is None else [self.protocol, self.title, self.details]
        return Design(
            self.commitment("protocol", protocol),
            self.commitment("plan", self.plan),
            tuple(sorted(endpoints, key=lambda one: one.outcome)),
        )

    def commitment(self, what: str, value: object) -> Bytes32:
        """Return the commitment to one part of the design, such as the protocol or the analysis plan.

        Each part has its own salt, so it can be disclosed separately.
        """
        salt = blake2b(what.encode(), key=bytes.fromhex(self.salt), digest_size=32, person=b"p2pl/trial/1").digest()
        return Bytes32(tagged_hash(Domain.TRIAL, salt + canonical(value)))

    def dump(self) -> str:
        """Return the design as JSON. The same design always gives the same text."""
        parts = {name: getattr(self, name) for name in self.__slots__ if name != "outcomes"}
        if self.details is None:
            del parts["details"]
        outcomes = [one.as_json() for one in self.outcomes]
        form = FORMAT if self.details is None else FORMAT_2
        return json.dumps({"format": form, **parts, "outcomes": outcomes}, indent=1)

    @staticmethod
    def load(text: str) -> "DesignVersion":
        """Parse a study design from the JSON that `dump` wrote. Raise InvalidInput, naming any malformed
        JSON member.
        """
        parts = read_object(text, "a design file", _FILE_CHARACTERS_MAX, _DEPTH_MAX + 1)
        if parts.get("format") not in (FORMAT, FORMAT_2):
            raise InvalidInput(f"not a design file: its format is {parts.get('format')!r}, not {FORMAT_2!r}")
        details = parts.get("details") if parts["format"] == FORMAT_2 else None
        if parts["format"] == FORMAT_2 and not isinstance(details, dict):
            raise InvalidInput("not a design file: details is not an object")
        reason, approval = (parts.get(name) and _text(parts, name) for name in ("reason", "approval"))
        title, protocol, plan, salt = (_text(parts, name) for name in ("title", "protocol", "plan", "salt"))
        if not re.fullmatch(r"(?:[0-9a-fA-F]{2}){1,64}", salt):
            raise InvalidInput("not a design file: salt is not a hexadecimal string of up to 64 bytes")
        return DesignVersion(title, protocol, plan, _outcomes(parts), salt, reason, approval, details)


def canonical(value: object) -> bytes:
    """Encode a value as canonical JSON: UTF-8, sorted keys and no white space."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), sort_keys=True).encode()


def outcome_handle(study: bytes, name: str) -> Handle:
    """Return the identifier of an outcome on the chain. It reveals the name only to somebody who guesses it."""
    return Handle(blake2b(name.encode(), key=study, digest_size=16, person=b"p2pl/trial/1").digest())


def read_design(folder: Path, text: str, salt: bytes) -> DesignVersion:
    """Parse study.json and hash the documents that it names in `folder`. Raises InvalidInput."""
    parts = read_object(text, "a valid study.json")
    return DesignVersion(
        title=_text(parts, "title"),
        protocol=document_hash(folder / _text(parts, "protocol")),
        plan=document_hash(folder / _text(parts, "plan")),
        outcomes=_outcomes(parts),
        salt=salt.hex(),
        details={name: value for name, value in parts.items() if name not in ("title", "protocol", "plan", "outcomes")},
    )


def document_hash(path: Path) -> str:
    """Return the SHA-256 hash of a file, in hex. Raise InvalidInput if the file cannot be read."""
    try:
        with path.open("rb") as file:
            hashed = sha256()
            while piece := file.read(1024 * 1024):
                hashed.update(piece)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
    return hashed.hexdigest()


def check_design(paper: DesignVersion, study: bytes, design: Design) -> None:
    """Check a design against its commitments on the chain. Raise ProofError, naming the part that differs."""
    said = paper.committed(study)
    for what in ("protocol", "plan"):
        if getattr(said, what) != getattr(design, what):
            part = "protocol, title or details" if what == "protocol" and paper.details is not None else what
            raise ProofError(f"{part}: does not match the commitment on the chain")
    registered = {one.outcome: one for one in design.endpoints}
    for one in paper.outcomes:
        handle = outcome_handle(study, one.name)
        if registered.pop(handle, None) not in said.endpoints:
            raise ProofError(f"outcome {one.name!r}: does not match the commitment on the chain")
    if registered:
        raise ProofError(
            f"outcomes: the chain has {len(registered)} more than the design file, so the file is incomplete"
        )


def _outcomes(parts: Mapping[str, Any]) -> tuple[OutcomeDefinition, ...]:
    rows = parts.get("outcomes")
    if not isinstance(rows, list) or not 1 <= len(rows) <= OUTCOMES_MAX:
        raise InvalidInput(f"outcomes must be a list of 1 to {OUTCOMES_MAX} outcomes")
    found = [read_outcome(number, row) for number, row in enumerate(rows, start=1)]
    if len({one.name for one in found}) != len(found):
        repeated = Counter(one.name for one in found).most_common(1)[0][0]
        raise InvalidInput(f"outcomes: several have the same id {repeated!r}; give each outcome its own id")
    return tuple(found)


def read_outcome(number: int, row: Any) -> OutcomeDefinition:
    """Parse one outcome of a design or report. Raise InvalidInput, naming the member, if it is malformed."""
    if not isinstance(row, dict):
        raise InvalidInput(f"outcome {number}: expected an object with id, role, measure, time and population")
    where = f"outcome {number}: "
    role = next((one for one in ROLES if one == plain_text(str(row.get("role"))).lower()), None)
    if role is None:
        raise InvalidInput(f"{where}role must be one of {', '.join(ROLES)}")
    measure, time, population = (_text(row, name, where) for name in _TEXTS)
    details = {name: value for name, value in row.items() if name not in ("id", "role", *_TEXTS)}
    return OutcomeDefinition(_text(row, "id", where), role, measure, time, population, details)


def read_object(
    text: str, what: str, characters_max: int = DESIGN_CHARACTERS_MAX, depth_max: int = _DEPTH_MAX
) -> Mapping[str, Any]:
    """Parse a JSON object. Raise InvalidInput, mentioning `what`, if it is invalid, too long or nested too deeply."""
    if len(text) > characters_max:
        raise InvalidInput(f"{what} has {len(text)} characters, but the limit is {characters_max}")
    parts = read_json(text, what)
    if not isinstance(parts, dict):
        raise InvalidInput(f"{what} must be a JSON object")
    level: list[Any] = [parts]
    for _ in range(depth_max):
        containers = (one.values() if isinstance(one, dict) else one for one in level)
        level = [value for values in containers for value in values if isinstance(value, dict | list)]
    if level:
        raise InvalidInput(f"{what} is nested more than {depth_max} levels deep")
    return parts


def _text(parts: Mapping[str, Any], name: str, where: str = "") -> str:
    value = parts.get(name)
    if not isinstance(value, str) or not 1 <= len(value) <= TEXT_MAX:
        raise InvalidInput(f"{where}{name} is missing, or is not a text of 1 to {TEXT_MAX} characters")
    return value
