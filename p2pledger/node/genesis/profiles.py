"""Starting profiles for a consortium, since a first project rarely needs every feature.

A profile chooses the members of a demonstration, and whether the validators generate a threshold key at once. All
profiles have the same contracts, so a consortium can adopt the other features later without a new chain.
"""

from dataclasses import dataclass
from typing import Literal, TypeAlias, get_args

from p2pledger.node.genesis.ceremony import DEFAULT_MEMBERS

ProfileName: TypeAlias = Literal["full", "audit", "trial", "drug"]
PROFILES: tuple[ProfileName, ...] = get_args(ProfileName)


@dataclass(frozen=True, slots=True)
class Profile:
    """The initial members and features of a consortium."""

    members: tuple[tuple[str, str], ...]
    """Each member's name and kind."""
    has_records: bool
    """Whether the consortium stores encrypted records, and so needs a threshold key."""
    rules_min: int = 1
    """The lowest protocol version that has the profile's features."""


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
