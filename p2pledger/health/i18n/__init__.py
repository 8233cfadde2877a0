"""The catalogue of all text that patients read in the portal, in commands and in documents.

A language model made the translations. Each directory is one area, with one JSON file per language. `{name}` is a
placeholder. A group with exactly the keys `one` and `other` gives the plural forms for `{count}`. `web/i18n.ts`
compiles the same files for browsers.

Do not change the English text of `terms`, `accounting` or `common.count`: it appears in JSON, CSV and FHIR output.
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
    """One language's sentences, looked up by paths like `may.stop`. Raises InvalidInput for an unknown language."""

    code: str

    def __post_init__(self) -> None:
        if self.code not in LANGUAGES:
            raise InvalidInput(f"no language {self.code!r}; there are {', '.join(LANGUAGES)}")

    def say(self, path: str, /, **values: object) -> str:
        """Return a sentence with its placeholders filled in. Raises KeyError if the sentence or a value is missing."""
        found = self._at(path)
        if not isinstance(found, str):
            is_one = values["count"] == 1 or (self.code == "fr" and values["count"] == 0)
            found = found["one" if is_one else "other"]
        return str(found).format_map(values)

    def group(self, path: str) -> Mapping[str, str]:
        """Return a group of sentences without placeholders, by key."""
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
