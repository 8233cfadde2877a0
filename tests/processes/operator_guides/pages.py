"""The code blocks of the guides, and the register of which function follows which section."""

import inspect
from dataclasses import dataclass
from functools import partial

from tests.support.guide import Guide

SET_UP, BACKUP = "operate/set-up.md", "operate/back-up.md"
WHOLE_PAGES = (SET_UP, BACKUP)
"""Every code block of these pages must be used."""

FOLLOWED: dict[tuple[str, str], list[str]] = {}
"""For each page and heading, the names that its function gives to its blocks."""
USED = set()


@dataclass(frozen=True)
class Block:
    page: str
    heading: str
    name: str

    def read(self, language):
        """Return the block's text, and note that it was used."""
        names = FOLLOWED[self.page, self.heading]
        kind, text = dict(zip(names, Guide(self.page).fenced(self.heading), strict=True))[self.name]
        assert kind == language, f"{self} is not in {language}"
        USED.add(self)
        return text


def follows(page, heading):
    """Decorate the function that follows a section. Its keyword-only parameters receive the blocks, in their order."""

    def bind(function):
        names = FOLLOWED[page, heading] = inspect.getfullargspec(function).kwonlyargs
        return partial(function, **{name: Block(page, heading, name) for name in names})

    return bind


def unused_blocks():
    return {Block(*section, name) for section, names in FOLLOWED.items() for name in names} - USED
