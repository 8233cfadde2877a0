"""The messages with which a gateway fetches its hospital's label tables and role limits. 0.4.0 refuses them."""

from typing import TypeAlias

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64

PART_BYTES = 1024 * 1024


class DescribeRules(Record, frozen=True, tag=342):
    """Ask for the role limits, and which label files there are. Reply: RulesReply."""


class RulesReply(Record, frozen=True, tag=342):
    """The rules in force."""

    role_limits: bytes = b"{}"
    """A `RoleLimitTable` in JSON."""
    files: tuple[tuple[str, bytes], ...] = ()
    """The name and the SHA-256 of each label file."""
    problem: str = ""
    """Why the label files cannot be read."""


class GetLabelFile(Record, frozen=True, tag=343):
    """Fetch up to PART_BYTES of a label file. Reply: LabelFilePart."""

    name: str
    offset: U64


class LabelFilePart(Record, frozen=True, tag=343):
    """A part of a file. Only the last one is shorter than PART_BYTES."""

    data: bytes


RulesRequest: TypeAlias = DescribeRules | GetLabelFile
RulesAnswer: TypeAlias = RulesReply | LabelFilePart
