"""The pages that people read point to what exists: files, headings, commands and their flags."""

import re
import shlex
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from textwrap import dedent, indent

import click
import pytest

from p2pledger.cli.commands import COMMANDS
from p2pledger.cli.main import root

ROOT = Path(__file__).parents[2]
FOLDERS = ("docs", "configs", "bench", "examples", "tests")
PAGES = [
    *sorted(ROOT.glob("*.md")),
    *(path for folder in FOLDERS for path in sorted(ROOT.glob(f"{folder}/**/*.md"))),
]
LINK = re.compile(r"\]\((?!https?:)([^)#\s]*)(?:#([^)\s]+))?\)")
SHELL_BLOCK = re.compile(r"^ *```(?:sh|bash|shell|console)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
CITED = re.compile(r"\b(?:docs|configs)/[\w/-]+\.(?:md|toml|yml|json)\b")


def name_of(page: Path) -> str:
    """Its path from the root."""
    return str(page.relative_to(ROOT))


@cache
def anchors(page: Path) -> frozenset[str]:
    """The headings of a page, as links name them."""
    headings = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return frozenset(re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings)


@pytest.mark.parametrize("page", PAGES, ids=name_of)
def test_every_link_leads_somewhere(page):
    """To a file that exists, and to a heading in it."""
    for path, anchor in LINK.findall(page.read_text()):
        target = page.parent / path if path else page
        assert target.exists(), path
        assert not anchor or anchor in anchors(target), f"{path}#{anchor}"


def test_pages_that_code_names_exist():
    """Comments, messages and settings send readers to the manual."""
    files = [
        ROOT / "pyproject.toml",
        *(path for folder in ("p2pledger", *FOLDERS) for path in (ROOT / folder).rglob("*")),
    ]
    texts = [path for path in files if path.suffix in {".py", ".toml", ".yml", ".md"}]
    missing = {
        (name_of(path), page)
        for path in texts
        for page in CITED.findall(path.read_text())
        if not (ROOT / page).exists()
    }
    assert missing == set()


def examples(page: Path) -> Iterator[list[str]]:
    """Yield the arguments of each command in an indented or fenced code block, up to a redirection or a pipe."""
    text = re.sub(r"\\\n\s+", " ", page.read_text())
    text = SHELL_BLOCK.sub(lambda block: indent(dedent(block[1]), "    "), text)
    for line in re.findall(r"^    (?:\$ )?(?:\S+/)?p2pledger (.+)$", text, re.MULTILINE):
        yield shlex.split(re.split(r" 2?>>? | [&|] | &$", line)[0], comments=True)


def commands(page: Path) -> Iterator[list[str]]:
    """The words of each command in an example or a span of code; in a span `p2pledger` may be left out."""
    yield from examples(page)
    for span in re.findall(r"`([^`]+)`", page.read_text()):
        words = span.removeprefix("p2pledger ").split()
        if len(words) > 1 and words[0] in COMMANDS:
            yield words


@pytest.mark.parametrize("page", [page for page in PAGES if any(commands(page))], ids=name_of)
def test_every_command_exists_and_has_the_flags_that_are_shown(page):
    """Lines of the manual can be typed as they stand."""
    for words in commands(page):
        command, context, known = root, click.Context(root), flags(root)
        for word in words:
            if word.startswith("--"):
                assert word.partition("=")[0] in known, f"{word} in: {' '.join(words)}"
            elif isinstance(command, click.Group):
                command = command.get_command(context, word)
                assert command is not None, f"{word} in: {' '.join(words)}"
                context = click.Context(command, context, word)
                known |= flags(command)


@pytest.mark.parametrize("page", [page for page in PAGES if any(examples(page))], ids=name_of)
def test_examples_are_complete(page, tmp_path, monkeypatch):
    """They have everything that their command needs, in a form that it takes."""
    monkeypatch.chdir(tmp_path)
    for words in examples(page):
        for folder in filter(re.compile(r"[\w-]+/").fullmatch, words):  # Some commands require that it exists.
            Path(folder).mkdir(exist_ok=True)
        command, context, given = root, click.Context(root), [filled_in(word) for word in words]
        while isinstance(command, click.Group):
            name = given.pop(0)
            command = command.get_command(context, name)
            context = click.Context(command, context, name)
        command.make_context(command.name, given).close()


def filled_in(word: str) -> str:
    """Replace each shell variable and each word in capitals, other than a purpose, with an id."""
    word = word.replace("$", "").replace("CHAIN_ID", "a1" * 32)
    return re.sub(r"\b(?!TREAT\b|BTG\b)[A-Z]{2,}\b", "a1" * 16, word.replace("INDEX", "1"))


def flags(command: click.Command) -> set[str]:
    """The options of one command."""
    return {name for parameter in command.params for name in parameter.opts}
