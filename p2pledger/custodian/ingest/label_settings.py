"""Read the settings in a `labels` folder, which a gateway and a vault's custodian interpret alike."""

from pathlib import Path
from typing import Literal

import msgspec

from p2pledger.primitives.errors import InvalidInput

SETTINGS = "settings.toml"


class LabelSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `labels/settings.toml`."""

    inheritance: Literal["standard", "wide"] = "standard"
    """With `wide`, the diagnoses of a visit also label its medicines, its reports and their results."""
    unexamined_files: Literal["normal", "restricted"] = "normal"
    """How a file counts if its content cannot be examined, as that of a scan cannot. It has its records' labels too."""

    @staticmethod
    def parse(data: bytes, path: Path) -> "LabelSettings":
        """Return the settings in the content of the file at `path`. Raise InvalidInput if it is malformed."""
        try:
            return msgspec.toml.decode(data, type=LabelSettings)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            known = 'inheritance = "standard" or "wide", and unexamined_files = "normal" or "restricted"'
            raise InvalidInput(f"{path}: {error}; the settings are {known}") from error
