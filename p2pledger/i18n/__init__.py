"""Every sentence that patients read, for the pages, the commands and documents. A language model translated them.

A folder is an area, with one JSON file per language. `{name}` is a placeholder. A group with exactly the keys `one` and
`other` is a plural of `{count}`. `web/i18n.ts` compiles the same files for browsers.

The English of `terms`, `accounting` and `common.count` also stands in JSON, CSV and FHIR that programs read: keep it.
"""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from importlib.resources import files
from typing import Any

from p2pledger.primitives.errors import InvalidInput

LANGUAGES = ("en", "de", "fr", "it", "es")


@dataclass(frozen=True, slots=True)
class Language:
    """The sentences of one language, by paths like `may.stop`. Raises InvalidInput for an unknown one."""

    code: str

    def __post_init__(self) -> None:
        if self.code not in LANGUAGES:
            raise InvalidInput(f"no language {self.code!r}; there are {', '.join(LANGUAGES)}")

    def say(self, path: str, /, **values: object) -> str:
        """The sentence with its values. Raises KeyError where the sentence or a value is missing."""
        found = self._at(path)
        if not isinstance(found, str):
            is_one = values["count"] == 1 or (self.code == "fr" and values["count"] == 0)
            found = found["one" if is_one else "other"]
        return str(found).format_map(values)

    def group(self, path: str) -> Mapping[str, str]:
        """Sentences without placeholders by their keys, for example by the codes that they explain."""
        return dict(self._at(path))

    def _at(self, path: str) -> Any:
        area, *keys = path.split(".")
        found = _area(area, self.code)
        for key in keys:
            found = found[key]
        return found


ENGLISH = Language("en")


@cache
def _area(name: str, language: str) -> Any:
    return json.loads((files(__name__) / name / f"{language}.json").read_text(encoding="utf-8"))
