"""Every language has every sentence, with the same placeholders."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from p2pledger.health import i18n
from p2pledger.health.i18n import LANGUAGES, Language
from p2pledger.primitives.errors import InvalidInput

AREAS = sorted({file.parent for file in Path(i18n.__file__).parent.glob("*/*.json")})
PLACEHOLDER = re.compile(r"\{([A-Za-z]\w*)\}")


def flat(group: Any, path: str) -> Iterator[tuple[str, str]]:
    for key, value in group.items():
        yield from [(f"{path}.{key}", value)] if isinstance(value, str) else flat(value, f"{path}.{key}")


def sentences(language: str) -> dict[str, str]:
    texts = {area.name: (area / f"{language}.json").read_text(encoding="utf-8") for area in AREAS}
    return {path: text for name in texts for path, text in flat(json.loads(texts[name]), name)}


@pytest.mark.parametrize("language", LANGUAGES)
def test_a_language_has_the_sentences_and_placeholders_of_english(language: str) -> None:
    own, english = sentences(language), sentences("en")
    assert len(english) > 100
    assert own.keys() == english.keys()
    for path, text in own.items():
        assert set(PLACEHOLDER.findall(text)) == set(PLACEHOLDER.findall(english[path])), path
        assert text or not english[path], path
        assert not {"{", "}"} & set(PLACEHOLDER.sub("", text)), path


@pytest.mark.slow
def test_every_sentence_that_the_python_code_names_exists() -> None:
    """The portal's type check does this for TypeScript. A sentence with plurals is a group of them."""
    known = {name for path in sentences("en") for name in (path, path.rpartition(".")[0])}
    areas = "|".join(area.name for area in AREAS)
    named = re.compile(rf"""say\(\s*["']((?:{areas})\.[\w.-]+)["']""")
    sources = (file.read_text(encoding="utf-8") for file in Path(i18n.__file__).parents[2].rglob("*.py"))
    used = {name for source in sources for name in named.findall(source)}
    assert len(used) > 20 and used - known == set()


def test_each_language_has_its_own_plurals() -> None:
    counted = {code: [Language(code).say("common.count", count=count) for count in range(3)] for code in ("de", "fr")}
    assert counted == {
        "de": ["0 Einträge", "1 Eintrag", "2 Einträge"],
        "fr": ["0 document", "1 document", "2 documents"],
    }


def test_a_value_stays_text() -> None:
    assert Language("en").say("looked.somebody", house="{house} {0}") == "Somebody at {house} {0}"


def test_an_unknown_language_is_refused() -> None:
    with pytest.raises(InvalidInput, match="there are en, de, fr, it, es"):
        Language("../en")
