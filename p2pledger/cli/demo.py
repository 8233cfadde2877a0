"""`p2pledger demo`: the main job, shown with real processes."""

from pathlib import Path

import click

from p2pledger.node.genesis.profiles import PROFILES, ProfileName


@click.command()
@click.option(
    "--profile", type=click.Choice(PROFILES), default="full", show_default=True, help="Which first project to show."
)
@click.option("--keep", is_flag=True, help="Leave the network running and print how to talk to it.")
@click.option(
    "--folder", type=click.Path(path_type=Path), help="The folder for all files. [default: a temporary folder]"
)
@click.option("--pages", is_flag=True, help="Serve the web pages with a patient's story in them, until Ctrl-C.")
def demo(profile: ProfileName, keep: bool, folder: Path | None, pages: bool) -> None:
    """Run a four-member network here and watch it work.

    For demonstrations only: this one machine sees all keys.
    """
    if pages and (keep or profile != "full"):
        raise click.UsageError("--pages goes with neither --keep nor --profile")

    import trio
    from rich.console import Console

    from p2pledger.demo.profiles import tell_profile
    from p2pledger.demo.story import tell

    console = Console()
    if not console.is_terminal:
        console = Console(width=140)  # for a file: lines long enough for whole sentences
    # Only at checkpoints: in the midst of starting a process, Ctrl-C would leave it behind, unknown.
    if pages:
        from p2pledger.portal.assets_path import require_pages

        require_pages()  # first: only the pages need a web server

        from p2pledger.demo.portal import show_pages

        trio.run(show_pages, console, folder, restrict_keyboard_interrupt_to_checkpoints=True)
    elif profile == "full":
        trio.run(tell, console, folder, keep, restrict_keyboard_interrupt_to_checkpoints=True)
    else:
        trio.run(tell_profile, console, profile, restrict_keyboard_interrupt_to_checkpoints=True)
