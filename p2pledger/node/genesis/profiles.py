"""What a consortium begins with: a first project rarely needs everything (F-74).

A profile is the members of a demonstration, and whether validators make a joint key for records at once. Contracts are
the same in all: whoever began with one can have the others' at any time, without a new chain.
"""

from dataclasses import dataclass
from typing import Literal, TypeAlias, get_args

from p2pledger.node.genesis.ceremony import DEFAULT_MEMBERS

ProfileName: TypeAlias = Literal["full", "audit", "trial", "drug"]
PROFILES: tuple[ProfileName, ...] = get_args(ProfileName)


@dataclass(frozen=True, slots=True)
class Profile:
    """Where a consortium starts."""

    members: tuple[tuple[str, str], ...]
    """Name and kind."""
    has_records: bool
    """Sealed records in vaults, whose keys the validators hold together."""
    rules_min: int = 1


BY_NAME: dict[ProfileName, Profile] = {
    "full": Profile(DEFAULT_MEMBERS, has_records=True),
    "audit": Profile(DEFAULT_MEMBERS, has_records=False),
    "trial": Profile(
        (*DEFAULT_MEMBERS[:2], ("Research Institute", "research"), DEFAULT_MEMBERS[3]),
        has_records=False,
        rules_min=2,
    ),
    "drug": Profile(
        (
            ("Alpine Pharma", "manufacturer"),
            ("City Hospital", "hospital"),
            ("Corner Pharmacy", "pharmacy"),
            ("Medicines Agency", "agency"),
        ),
        has_records=False,
        rules_min=2,
    ),
}
