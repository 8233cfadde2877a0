"""`p2pledger demo`: demonstrate the ledger with real node processes on this machine."""

from pathlib import Path

import click

from p2pledger.node.genesis.profiles import PROFILES, ProfileName


@click.command()
@click.option(
    "--profile", type=click.Choice(PROFILES), default="full", show_default=True, help="The use case to demonstrate."
)
@click.option("--keep", is_flag=True, help="Leave the network running, and print how to connect to it.")
@click.option(
    "--folder", type=click.Path(path_type=Path), help="Folder for all the demo's files. [default: a temporary folder]"
)
@click.option("--pages", is_flag=True, help="Serve the web portal with a sample patient, until you press Ctrl-C.")
def demo(profile: ProfileName, keep: bool, folder: Path | None, pages: bool) -> None:
    """Run a local four-member network and watch it work.

    This is for demonstration only, because one machine holds every member's keys.

    \b
    Examples:
      p2pledger demo
      p2pledger demo --keep --folder /tmp/demo
    """
    if pages and (keep or profile != "full"):
        raise click.UsageError("--pages cannot be combined with --keep or --profile")

    import trio
    from rich.console import Console

    from p2pledger.demo.profiles import tell_profile
    from p2pledger.demo.story import tell
    from p2pledger.version import uses_native_code

    console = Console()
    if not console.is_terminal:
        console = Console(width=140)  # Output goes to a file, so leave room for whole sentences on a line.
    native = "in use" if uses_native_code() else "not in use, so nodes are slower; installing with Rust builds it"
    click.echo(f"The native code is {native}.", err=True)
    # Accept Ctrl-C only at trio checkpoints. If it arrived while a process was being started, we would lose track of
    # that process and leave it running.
    if pages:
        from p2pledger.portal.assets_path import require_portal

        require_portal()  # Check this first. Only the portal needs the web server packages.

        from p2pledger.demo.front_door import show_pages
        from p2pledger.hospital.network_page import describe_proposals

        show_pages(console, folder, describe_proposals)
    elif profile == "full":
        trio.run(tell, console, folder, keep, restrict_keyboard_interrupt_to_checkpoints=True)
    else:
        trio.run(tell_profile, console, profile, restrict_keyboard_interrupt_to_checkpoints=True)
