"""Turn docstrings and help texts into Markdown."""

import inspect
import re
from collections.abc import Iterable, Sequence


def escape(text: str) -> str:
    """Keep characters outside of code spans from being read as markup."""
    parts = re.split(r"(`[^`]*`)", text)
    return "".join(part if part.startswith("`") else re.sub(r"([<*\[\\]|(?<!\w)_)", r"\\\1", part) for part in parts)


def one_line(text: str | None) -> str:
    """Return the text as a single line, for a table cell."""
    return escape(" ".join((text or "").replace("\b", "").split()))


def paragraphs(docstring: str | None) -> str:
    """Return a docstring as Markdown. Indented paragraphs, and those that click does not wrap, become code blocks."""
    blocks = []
    for block in re.split(r"\n\s*\n", inspect.cleandoc(docstring or "")):
        if block.startswith(("\b", "  ")) or re.search(r"\n {4}|\n\| ", block):
            blocks.append(code(block.removeprefix("\b\n")))
        else:
            blocks.append(escape(block))
    return "\n\n".join(blocks)


def code(text: str, language: str = "text") -> str:
    """Return a fenced code block."""
    return f"```{language}\n{text}\n```"


def table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, or nothing if there are no rows."""
    body = [[cell.replace("|", "\\|") for cell in row] for row in rows]
    lines = [headings, ["---"] * len(headings), *body] if body else []
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
