"""Read the settings in a `labels` folder, which a gateway and a vault's custodian interpret alike."""

from pathlib import Path
from typing import Annotated, Literal

import msgspec

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.text import text_of

SETTINGS = "settings.toml"
DEFAULTS = "label-defaults.toml"
"""The file beside the folder that gives a new hospital another default `inheritance`.

`settings.toml` cannot hold that, because operators' scripts create the folder and replace that file.
"""
NEW_DEFAULTS = b'# The default for labels/settings.toml, which overrides it.\ninheritance = "narrow"\n'
_BYTES_MAX = 1024 * 1024


class LabelSettings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The contents of `labels/settings.toml`."""

    inheritance: Literal["narrow", "standard", "wide"] | None = None
    """How far the diagnoses of a visit reach (`fhir.inheritance`). If no file says, it is `standard`."""
    unexamined_files: Literal["normal", "restricted"] = "normal"
    """How a file counts if its content cannot be examined, as that of a scan cannot. It has its records' labels too."""
    unclassified_percent_max: Annotated[float, msgspec.Meta(ge=0, le=100)] = 10
    """The share of records without a classified code that the hospital accepts. Above it, `doctor` fails."""

    @staticmethod
    def parse(data: bytes, path: Path) -> "LabelSettings":
        """Return the settings in the content of the file at `path`. Raise InvalidInput if it is malformed."""
        try:
            return msgspec.toml.decode(text_of(data, str(path), _BYTES_MAX), type=LabelSettings)
        except msgspec.DecodeError as error:
            known = 'inheritance = "narrow", "standard" or "wide", unexamined_files = "normal" or "restricted", '
            known += "and unclassified_percent_max = 0 to 100"
            raise InvalidInput(f"{path}: {error}; the settings are {known}") from error
