"""`p2pledger genesis create-local`: everybody's home at once, for demonstrations."""

from pathlib import Path

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.governance.genesis_options import RULES, parse_pairs
from p2pledger.node.genesis.profiles import BY_NAME, PROFILES, ProfileName
from p2pledger.primitives.errors import InvalidInput


@click.command("create-local")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--profile", type=click.Choice(PROFILES), default="full", show_default=True, help="What the consortium begins with."
)
@click.option("--members", type=click.IntRange(1, 50), default=4, show_default=True, help="How many.")
@click.option("--member", "named", multiple=True, metavar="NAME[:KIND]", help="A member's name; repeat.")
@click.option("--name", default="Demo consortium", show_default=True, help="Public name of the consortium.")
@click.option("--base-port", type=int, default=7420, show_default=True, help="First port; 0: any free ports.")
@click.option(
    "--param", "parameters", multiple=True, metavar="KEY=VALUE", help="A parameter that all members must agree on."
)
@RULES
@with_session
def create_local(
    session: CommandContext,
    folder: Path,
    profile: ProfileName,
    members: int,
    named: tuple[str, ...],
    name: str,
    base_port: int,
    parameters: tuple[str, ...],
    rules: int,
) -> None:
    """DEMO ONLY: make all members' homes in FOLDER. This machine then sees every key.

    Without names: two hospitals, an insurer and an agency, then further hospitals. `audit`, `trial` and `drug` begin
    without sealed records: no vault, no joint key. To found a real consortium each member runs `node init` on its own
    machine; see docs/running.md.
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.node.genesis.ceremony import create_consortium, default_members

    chosen = BY_NAME[profile]
    if rules < chosen.rules_min:
        raise InvalidInput(f"profile {profile} needs rules {chosen.rules_min}, not {rules}; leave out --rules")
    made = create_consortium(
        folder,
        [_named(text) for text in named]
        or (list(chosen.members) if members == len(chosen.members) else default_members(members)),
        name=name,
        created_ms=now_ms(),
        base_port=base_port,
        parameters=parse_pairs(parameters),
        has_records=chosen.has_records,
        rules=rules,
    )
    rows = [
        {"name": one.name, "home": one.home, "p2p": str(one.p2p), "client": str(one.client), "ops": str(one.ops)}
        for one in made
    ]
    session.show_all(rows, ["name", "home", "p2p", "client", "ops"])
    say("DEMO ONLY: this machine has seen every member's keys")
    say(f"next: p2pledger start --home {made[0].home}   (and the others, each in its own terminal)")


def _named(text: str) -> tuple[str, str]:
    from p2pledger.node.genesis.ceremony import KINDS

    name, _, kind = text.partition(":")
    kind = kind or "hospital"
    if kind not in KINDS:
        raise InvalidInput(f"member {text!r}: kind {kind!r} must be one of {', '.join(KINDS)}")
    return name, kind
