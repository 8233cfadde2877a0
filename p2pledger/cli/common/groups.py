"""Command groups that load their commands lazily, resolve hidden aliases and print complete summaries."""

from collections.abc import Iterable, Iterator, Mapping, MutableMapping
from importlib import import_module

import click
from click.shell_completion import CompletionItem

from p2pledger.cli.commands import ALIASES, COMMANDS, SECTIONS

SUMMARY_CHARACTERS_MAX = 400
"""The length limit for a command's summary in the help. It is longer than any command's first sentence, which click
would otherwise cut off at the end of the line.
"""


class LazyCommands(MutableMapping[str, click.Command]):
    """A group's subcommands. Those in other modules are given as `module:attribute`, and imported on first use."""

    def __init__(self, targets: Mapping[str, str]) -> None:
        self._commands: dict[str, click.Command | str] = {**targets}

    def __getitem__(self, name: str) -> click.Command:
        found = self._commands[name]
        return _load(found) if isinstance(found, str) else found

    def __setitem__(self, name: str, command: click.Command) -> None:
        self._commands[name] = command

    def __delitem__(self, name: str) -> None:
        del self._commands[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._commands)

    def __len__(self) -> int:
        return len(self._commands)


class CommandGroup(click.Group):
    """A group of related commands, which also accepts their aliases from earlier releases."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the subcommand with this name or alias, or None if there is none."""
        return self._visible_command(cmd_name) or _aliased_command(ctx, " ".join([*_typed_words(ctx), cmd_name]))

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Find the subcommand that `args` starts with. If there is none, suggest similar visible names."""
        try:
            return super().resolve_command(ctx, args)
        except click.NoSuchCommand as error:
            raise click.NoSuchCommand(error.command_name, possibilities=self.list_commands(ctx), ctx=ctx) from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List each subcommand with the whole first sentence of its help."""
        names = self.list_commands(ctx)
        with formatter.section("Commands"):
            formatter.write_dl((name, self.commands[name].get_short_help_str(SUMMARY_CHARACTERS_MAX)) for name in names)

    def _visible_command(self, name: str) -> click.Command | None:
        return self.commands.get(name)


class RootGroup(CommandGroup):
    """The top-level group. It imports a command's module only when that command is used."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Return the visible top-level names, in the order of the help."""
        return list(COMMANDS)

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete a command or an option without importing any command."""
        matches = [command for name, command in COMMANDS.items() if name.startswith(incomplete)]
        items = [CompletionItem(command.name, help=command.summary) for command in matches]
        return [*items, *click.Command.shell_complete(self, ctx, incomplete)]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands under their headings, with all summaries starting in the same column."""
        width = max(map(len, COMMANDS))
        for heading, commands in SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl((command.name.ljust(width), command.summary) for command in commands)

    def _visible_command(self, name: str) -> click.Command | None:
        return _load(COMMANDS[name].target) if name in COMMANDS else None


class _FormerGroup(CommandGroup):
    """A group of an earlier release, which now contains only aliases. Its help lists their current names."""

    def __init__(self, path: str, aliases: Iterable[str]) -> None:
        super().__init__(path, help="These commands have been renamed. The old names still work.")
        self._rows = [(alias.removeprefix(f"{path} "), f"p2pledger {ALIASES[alias]}") for alias in aliases]

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands and their current names"):
            formatter.write_dl(self._rows)


def _load(target: str) -> click.Command:
    """Import the command at `module:attribute`, relative to `p2pledger.cli`."""
    module, _, attribute = target.partition(":")
    command = getattr(import_module(f"p2pledger.cli.{module}"), attribute)
    assert isinstance(command, click.Command)
    return command


def _typed_words(ctx: click.Context) -> list[str]:
    """Return the command names that the user typed to reach this context, without the name of the program."""
    return [] if ctx.parent is None else [*_typed_words(ctx.parent), ctx.info_name or ""]


def _aliased_command(ctx: click.Context, path: str) -> click.Command | None:
    """Return the command or group that an earlier release had at `path`, or None if there was none."""
    if path not in ALIASES:
        aliases = [alias for alias in ALIASES if alias.startswith(f"{path} ")]
        return _FormerGroup(path, aliases) if aliases else None
    command: click.Command | None = ctx.find_root().command
    for name in ALIASES[path].split():
        assert isinstance(command, CommandGroup), f"{path} is an alias of a command that does not exist"
        command = command._visible_command(name)
    return command
