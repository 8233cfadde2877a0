"""The visible commands are easy to find and hard to confuse, and every released command still works."""

import re
import shlex
from itertools import combinations
from pathlib import Path

import click
import pytest
from click.shell_completion import ShellComplete
from click.testing import CliRunner

from p2pledger.cli.commands import ALIASES, COMMANDS, SECTIONS
from p2pledger.cli.main import root

RELEASED = dict(
    line.rsplit(" ", 1) for line in Path(__file__).with_name("released_commands.txt").read_text().splitlines()
)
"""Every command line of releases 0.1.0 to 0.5.0, and whether it is a "group" or a "command"."""


def find(path):
    """Return the context that typing `path` leads to."""
    context = click.Context(root, info_name="p2pledger", terminal_width=80)
    for word in path.split():
        command = context.command.get_command(context, word)
        assert command is not None, f"there is no command {path!r}"
        context = click.Context(command, info_name=word, parent=context)
    return context


def visible(path=""):
    """Yield the path and context of every visible command and group, starting with `path` itself."""
    context = find(path)
    yield path, context
    if isinstance(context.command, click.Group):
        for name in context.command.list_commands(context):
            yield from visible(f"{path} {name}".strip())


def invoke(line):
    return CliRunner().invoke(root, line.split(), prog_name="p2pledger")


def differ_by_one_letter(a, b):
    short, long = sorted((a, b), key=len)
    if len(short) == len(long):
        return sum(x != y for x, y in zip(a, b, strict=True)) == 1
    return any(long[:i] + long[i + 1 :] == short for i in range(len(long)))


def test_help_lists_the_commands_under_headings():
    text = invoke("--help").stdout
    for heading, commands in SECTIONS.items():
        section = text.partition(f"\n{heading}:\n")[2].partition("\n\n")[0]
        assert re.findall(r"^  (\S+)", section, re.MULTILINE) == [command.name for command in commands]


def test_no_summary_of_a_command_is_cut_off():
    for path, context in visible():
        if isinstance(context.command, click.Group):
            assert re.findall(r"\w+\.\.\.", context.get_help()) == [], path


def test_every_command_and_option_has_help():
    for path, context in visible():
        assert context.command.help, path
        options = [parameter for parameter in context.command.params if isinstance(parameter, click.Option)]
        assert [option.opts for option in options if not option.help] == [], path


def examples(command):
    """Return the command lines in a command's help as lists of words, with an id in place of each shell variable."""
    text = re.sub(r"\$[A-Z]+", "a1" * 16, f"{command.help}\n{command.epilog or ''}".replace("\\\n", " "))
    return [shlex.split(line) for line in re.findall(r"^ +p2pledger (.+)$", text.partition("Example")[2], re.MULTILINE)]


@pytest.mark.parametrize("name", [name for name in COMMANDS if name not in ("version", "completion")])
def test_the_examples_in_the_help_are_valid_command_lines(name, tmp_path, monkeypatch):
    """Each top-level command has at least one example, in its own help or in that of a subcommand."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "my-study").mkdir()  # The parser checks that a study's folder exists.
    found = [(path, words) for path, context in visible(name) for words in examples(context.command)]
    assert found
    commands = dict(visible(name))
    for path, words in found:
        assert " ".join(words).startswith(path)
        typed = max((one for one in commands if words[: len(one.split())] == one.split()), key=len)
        commands[typed].command.make_context(typed, words[len(typed.split()) :]).close()


def test_no_two_names_in_a_group_differ_by_one_letter():
    assert differ_by_one_letter("member", "members")
    assert differ_by_one_letter("get", "set")
    for path, context in visible():
        if isinstance(context.command, click.Group):
            pairs = combinations(context.command.list_commands(context), 2)
            assert [pair for pair in pairs if differ_by_one_letter(*pair)] == [], path


def test_every_released_command_still_exists():
    for path, kind in RELEASED.items():
        assert isinstance(find(path).command, click.Group) == (kind == "group"), path


def test_an_alias_is_the_same_command_under_a_hidden_name():
    """The same object has the same options, output and exit status."""
    commands = {path: context.command for path, context in visible()}
    for old, new in ALIASES.items():
        assert RELEASED[old] == "command"
        assert old not in commands
        assert find(old).command is commands[new], old


def test_members_suspend_still_removes_the_validator():
    assert find("members suspend").command is find("member remove").command
    assert find("members suspend").command is not find("member suspend").command


def test_an_alias_has_the_same_output_and_exit_status(tmp_path):
    assert invoke(f"consortium create {tmp_path} --members 1 --output json").exit_code == 0
    (home,) = (card.parent for card in tmp_path.glob("*/config.toml"))
    old, new = (invoke(f"--home {home} {path}") for path in ("member card", "node card"))
    assert (old.exit_code, old.stdout) == (new.exit_code, new.stdout)
    assert old.exit_code == 0
    assert old.stdout.startswith("{")


@pytest.mark.parametrize("path", ["members suspend", "member init", "compact", "pages notices end", "pages notices"])
def test_the_usage_line_of_an_alias_shows_what_was_typed(path):
    assert invoke(f"{path} --help").stdout.startswith(f"Usage: p2pledger {path} [OPTIONS]")


def test_the_help_of_a_former_group_gives_the_current_names():
    assert re.search(r"begin +p2pledger chain threshold-key create\n", invoke("sharing --help").stdout)


@pytest.mark.parametrize(
    ("typed", "incomplete", "offered"),
    [
        ("", "mem", ["member"]),
        ("", "s", ["sim", "start", "status", "store"]),
        ("member", "re", ["register", "rekey", "remove", "replace", "restore", "resume"]),
        ("member", "i", []),
        ("medicine", "k", []),
        ("members", "", []),
        ("compact", "--any", ["--anyway"]),
    ],
)
def test_completion_offers_only_visible_names(typed, incomplete, offered):
    items = ShellComplete(root, {}, "p2pledger", "_").get_completions(typed.split(), incomplete)
    assert [item.value for item in items] == offered


@pytest.mark.parametrize(
    ("typo", "suggested"), [("memberss", ["member"]), ("access reviewss", ["review", "unreviewed"])]
)
def test_a_typo_gets_only_visible_names_as_suggestions(typo, suggested):
    result = invoke(typo)
    assert result.exit_code == 2
    assert sorted(re.findall(r"'([\w-]+)'", result.stderr.partition("Did you mean")[2])) == suggested


def test_help_begins_with_a_few_valid_command_lines_for_a_newcomer():
    first_screen = "\n".join(invoke("--help").stdout.splitlines()[:15])
    lines = re.findall(r"^ +p2pledger (.+?)  ", first_screen, re.MULTILINE)
    assert (lines[0], len(lines)) == ("demo", 6)
    for line in lines:
        path = re.split(r" (?=--|[A-Z])", line)[0]
        find(path).command.make_context(path, line.removeprefix(path).split()).close()
