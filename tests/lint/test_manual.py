"""The pages that people read point to what exists: files, headings, commands and their flags."""

import re
import shlex
import sys
import tomllib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from textwrap import dedent, indent

import click
import pytest

from p2pledger.cli.commands import COMMANDS
from p2pledger.cli.main import root
from p2pledger.extras import how_to_install

ROOT = Path(__file__).parents[2]
FOLDERS = ("docs", "configs", "bench", "examples", "tests")
PAGES = [
    *sorted(ROOT.glob("*.md")),
    ROOT / "web" / "README.md",
    *(path for folder in FOLDERS for path in sorted(ROOT.glob(f"{folder}/**/*.md"))),
]
LINK = re.compile(r"\]\((?!https?:|\w+=)([^)#\s]*)(?:#([^)\s]+))?\)")
"""`Table[K, V](public=True)` is code, not a link."""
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
    word = word.replace("$", "").replace("CHAIN_ID", "a1" * 32).replace("ADDRESS", "a1" * 32)
    return re.sub(r"\b(?!TREAT\b|BTG\b)[A-Z]{2,}\b", "a1" * 16, word.replace("INDEX", "1"))


def flags(command: click.Command) -> set[str]:
    """The options of one command."""
    return {name for parameter in command.params for name in parameter.opts}


def test_the_contents_list_every_page():
    """A page that is missing there is in no menu of the site either."""
    contents = ROOT / "docs" / "README.md"
    listed = {(contents.parent / path).resolve() for path, _ in LINK.findall(contents.read_text())}
    pages = {page.resolve() for page in contents.parent.rglob("*.md")} - REDIRECTS
    assert pages - listed == {contents.resolve()}


REDIRECTS = {
    page.resolve()
    for pattern in ("guides/*.md", "gateway.md", "operations.md", "running.md")
    for page in (ROOT / "docs").glob(pattern)
}
RELEASED_LINKS = [
    "consents.md",
    "decisions.md",
    "gateway.md",
    "guides/access-log.md",
    "guides/adt.md",
    "guides/application.md",
    "guides/backup.md",
    "guides/containers.md",
    "guides/documents.md#large-files",
    "guides/gateway-export.md",
    "guides/gateway-writes.md#the-directory",
    "guides/gateway.md",
    "guides/install.md",
    "guides/monitoring.md",
    "guides/policies.md",
    "guides/portal.md",
    "guides/scim.md",
    "guides/standby.md",
    "guides/test-your-contract.md",
    "guides/typescript.md",
    "guides/upgrade.md",
    "guides/upstream-servers.md",
    "guides/upstream-servers.md#profiles",
    "guides/vault.md",
    "guides/vitals.md",
    "leases.md",
    "operations.md",
    "protocol.md",
    "records.md",
    "reference/codes.md",
    "reference/formats.md",
    "reference/gateway-settings.md",
    "reference/http-api.md",
    "running.md",
    "threats.md",
    "tutorial.md",
]
"""What the code, alerting rules and systemd units of release 0.4.0 point to, and the messages of earlier releases."""


@pytest.mark.parametrize("link", RELEASED_LINKS)
def test_a_released_link_leads_somewhere(link):
    path, _, anchor = link.partition("#")
    page = ROOT / "docs" / path
    assert page.exists()
    assert not anchor or anchor in anchors(page)
    assert page.resolve() not in REDIRECTS or LINK.search(page.read_text())


def test_no_page_links_to_a_redirect():
    targets = {(page.parent / path).resolve() for page in PAGES for path, _ in LINK.findall(page.read_text())}
    assert targets & REDIRECTS == set()


SIBLINGS = [
    ("member backup", "node backup"),
    ("member backup", "vault backup create"),
    ("keys rotate", "member rekey"),
    ("keys rotate", "node new-consensus-key"),
    ("keys rotate", "chain threshold-key refresh"),
    ("node new-consensus-key", "chain threshold-key refresh"),
    ("wallet log", "audit log"),
    ("wallet revoke", "consent revoke"),
    ("proposal agree", "contract agree"),
    ("proposal agree", "chain paper-consents vote"),
    ("record handover", "member hand-over"),
]


def help_of(name: str) -> str:
    """Return a command's help text on one line."""
    command = root
    for word in name.split():
        command = command.get_command(click.Context(command), word)
    return " ".join(command.help.split())


@pytest.mark.parametrize(("one", "other"), SIBLINGS)
def test_commands_that_are_easily_confused_name_each_other(one, other):
    assert f"'{other}'" in help_of(one)
    assert f"'{one}'" in help_of(other)


BY_NAME = re.compile(
    r"""(?<![\w/.-])p2pledger\[|\b(?:pip3?|pipx|tool) install(?: +-[\w-]+)* +['"]?p2pledger(?![\w/-])"""
)


@pytest.mark.parametrize(
    ("line", "is_by_name"),
    [
        ("pip install p2pledger", True),
        ("python -m pip install --upgrade 'p2pledger>=0.3'", True),
        ("add the extra `p2pledger[hsm]`", True),
        ("pip install --no-deps p2pledger-0.3.0-py3-none-any.whl", False),
        ("pip install './p2pledger[gateway]'", False),
    ],
)
def test_an_installation_by_name_is_recognised(line, is_by_name):
    assert bool(BY_NAME.search(line)) == is_by_name


def test_nothing_tells_readers_to_install_the_package_by_its_name():
    """It is not on PyPI, so pip would fetch nothing, or somebody else's package."""
    files = [*PAGES, *ROOT.glob("p2pledger/**/*.py"), *ROOT.glob("bench/**/*.py")]
    assert {name_of(path) for path in files if installs_by_name(path.read_text())} == set()


def installs_by_name(text: str) -> bool:
    return any(BY_NAME.search(line) for line in text.splitlines() if "p2pledger[" in line or " install " in line)


def test_the_advice_on_a_missing_library_installs_it():
    """Each extra that an error message names exists, and the file that it names pins all of that extra's libraries."""
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    source = "".join(path.read_text() for path in ROOT.glob("p2pledger/**/*.py"))
    named = set(re.findall(r"how_to_install\(['\"](\w+)", source))
    assert len(named) >= 7
    for extra in named:
        commands = [shlex.split(one) for one in re.findall(r"`(.+?)`", how_to_install(extra))]
        assert [one[:4] for one in commands] == [[sys.executable, "-m", "pip", "install"]] * 2
        file = commands[0][-1]
        pinned = set(re.findall(r"^([\w-]+)(?:\[\w+\])?==", (ROOT / file).read_text(), re.MULTILINE))
        assert {re.match(r"[\w-]+", library)[0] for library in extras[extra]} - pinned <= {"p2pledger"}, extra
