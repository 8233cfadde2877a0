"""The commands and settings that a guide shows, so that tests use exactly those."""

import re
import shlex
from pathlib import Path


class Guide:
    def __init__(self, name):
        text = (Path(__file__).parents[1] / "docs" / "guides" / name).read_text()
        self._text = re.sub(r"\\\n\s+", "", text)

    def section(self, heading):
        (text,) = re.findall(rf"^##+ (?:\d\. )?{heading}\n(.*?)(?=^##|\Z)", self._text, re.MULTILINE | re.DOTALL)
        return text

    def blocks(self, heading, language):
        """Return the fenced code blocks under a heading."""
        return re.findall(rf"^```{language}\n(.*?)^```", self.section(heading), re.MULTILINE | re.DOTALL)

    def commands(self, heading):
        """Return the arguments of the p2pledger commands under a heading, up to any pipe."""
        lines = re.findall(r"^    p2pledger ([^|\n]+)", self.section(heading), re.MULTILINE)
        assert lines, heading
        return [shlex.split(line, comments=True) for line in lines]
