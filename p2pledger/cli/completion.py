"""`p2pledger completion`: print a shell completion script."""

import click
from click.shell_completion import get_completion_class

SHELLS = ("bash", "zsh", "fish")


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
def completion(shell: str) -> None:
    """Print a completion script for your shell.

    To turn completion on in bash, add this line to ~/.bashrc:

    \b
      eval "$(p2pledger completion bash)"
    """
    root = click.get_current_context().find_root().command
    kind = get_completion_class(shell)
    assert kind is not None, f"click knows {shell}"
    click.echo(kind(root, {}, "p2pledger", "_P2PLEDGER_COMPLETE").source())
