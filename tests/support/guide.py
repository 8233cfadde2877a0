"""The commands and settings that a guide shows, so that tests use exactly those."""

import re
import shlex
from pathlib import Path
from textwrap import dedent

_FENCED = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)


class Guide:
    def __init__(self, name):
        text = (Path(__file__).parents[2] / "docs" / name).read_text()
        self._text = re.sub(r"\\\n\s+", "", text)

    def section(self, heading):
        (text,) = re.findall(rf"^##+ (?:\d\. )?{heading}\n(.*?)(?=^##|\Z)", self._text, re.MULTILINE | re.DOTALL)
        return text

    def blocks(self, heading, language):
        """Return the fenced code blocks under a heading."""
        return [text for kind, text in self.fenced(heading) if kind == language]

    def fenced(self, heading):
        """Return the language and the text of each fenced code block under a heading, also of those in lists."""
        return [(kind, dedent(text)) for kind, text in _FENCED.findall(self.section(heading))]

    def count_blocks(self):
        """Count the code blocks of the whole page, fenced or indented."""
        prose, fenced = _FENCED.subn("", self._text)
        return fenced + len(re.findall(r"\n\n {4}", prose))

    def commands(self, heading):
        """Return the arguments of the p2pledger commands under a heading, up to any pipe."""
        lines = re.findall(r"^    p2pledger ([^|\n]+)", self.section(heading), re.MULTILINE)
        assert lines, heading
        return [shlex.split(line, comments=True) for line in lines]
