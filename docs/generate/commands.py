"""The command reference, from click's definitions."""

from collections.abc import Iterator

import click

from docs.generate.markdown import code, one_line, paragraphs, table
from p2pledger.cli.commands import ALIASES, SECTIONS
from p2pledger.cli.main import root

_SHARED = ("--home", "--organisation-keys", "--output", "--help")
"""Nearly every command has these options, so they are described once."""


def page() -> list[str]:
    """Describe every visible command, and list the hidden aliases."""
    top = click.Context(root, info_name="p2pledger")
    blocks = [
        "# Commands",
        "`p2pledger COMMAND --help` prints the same text. [Codes and exit statuses](codes.md) have their own page.",
        table(
            ["Topic", "Commands"],
            [[topic, ", ".join(f"[`{one.name}`](#{one.name})" for one in found)] for topic, found in SECTIONS.items()],
        ),
        "These options can be given before any command. Most commands also accept `--home`, `--organisation-keys` and "
        "`--output` after their name.",
        _options(top, ()),
    ]
    for section in SECTIONS.values():
        for command in section:
            blocks += _describe(top, command.name, "##")
    return [
        *blocks,
        "## Names of earlier releases",
        "These names still work, with the same output and exit status, but `--help` does not list them.",
        table(["Earlier name", "Current name"], [[f"`{old}`", f"`{new}`"] for old, new in sorted(ALIASES.items())]),
    ]


def _describe(parent: click.Context, name: str, level: str) -> Iterator[str]:
    assert isinstance(parent.command, click.Group)
    command = parent.command.get_command(parent, name)
    if command is None or command.hidden:
        return
    context = click.Context(command, info_name=name, parent=parent)
    yield f"{level} {context.command_path.removeprefix('p2pledger ')}"
    if not isinstance(command, click.Group) or command.invoke_without_command:
        yield code(" ".join([context.command_path, *command.collect_usage_pieces(context)]))
    yield paragraphs(command.help)
    yield _options(context, _SHARED)
    yield paragraphs(command.epilog)
    if isinstance(command, click.Group):
        for word in command.list_commands(context):
            yield from _describe(context, word, "###")


def _options(context: click.Context, without: tuple[str, ...]) -> str:
    options = [one for one in context.command.params if isinstance(one, click.Option) and one.opts[0] not in without]
    records = filter(None, (option.get_help_record(context) for option in options))
    return table(["Option", "Meaning"], [[f"`{usage}`", one_line(text)] for usage, text in records])
