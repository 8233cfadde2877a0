"""`p2pledger genesis create-local`: create every member's home on one machine, for demonstrations."""

from pathlib import Path

import click

from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.governance.genesis_options import RULES
from p2pledger.node.genesis.profiles import BY_NAME, PROFILES, ProfileName
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.key_values import parse_pairs


@click.command("create-local")
@click.argument("folder", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--profile",
    type=click.Choice(PROFILES),
    default="full",
    show_default=True,
    help="The use case to set the consortium up for.",
)
@click.option("--members", type=click.IntRange(1, 50), default=4, show_default=True, help="Number of members.")
@click.option(
    "--member",
    "named",
    multiple=True,
    metavar="NAME[:KIND]",
    help="A member's name and kind, instead of the default members. Can be repeated.",
)
@click.option("--name", default="Demo consortium", show_default=True, help="Public name of the consortium.")
@click.option(
    "--base-port", type=int, default=7420, show_default=True, help="The first port to use, or 0 for any free ports."
)
@click.option(
    "--param",
    "parameters",
    multiple=True,
    metavar="KEY=VALUE",
    help="A chain parameter, which is the same for all members. Can be repeated.",
)
@RULES
@click.option(
    "--application",
    default="",
    metavar="MODULE:NAME",
    help="Run your own application instead of the health application. FILE.py:NAME also works.",
)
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
    application: str,
) -> None:
    """Create all homes of a demo consortium in FOLDER.

    DEMO ONLY: this machine sees every member's keys. To found a real consortium, each member runs 'node init' on its
    own machine.

    The default members are two hospitals, an insurer and an agency, followed by more hospitals. The profiles audit,
    trial and drug start without encrypted records, so they have no vault and no threshold key.

    \b
    Example:
      p2pledger genesis create-local /tmp/net --members 4
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
    from p2pledger.home.files import write_new
    from p2pledger.node.genesis.ceremony import assign_vault_ports, create_consortium, default_members

    chosen = BY_NAME[profile]
    if rules < chosen.rules_min:
        raise InvalidInput(f"profile {profile} needs protocol version {chosen.rules_min}, not {rules}; omit --rules")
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
        application=application,
    )
    for one in made:
        write_new(one.home / DEFAULTS, NEW_DEFAULTS)
    rows = [
        {
            "name": one.name,
            "home": one.home,
            "p2p": str(one.p2p),
            "client": str(one.client),
            "ops": str(one.ops),
            "vault": str(vault),
        }
        for one, vault in zip(made, assign_vault_ports(made, base_port), strict=True)
    ]
    session.show_all(rows, ["name", "home", "p2p", "client", "ops", "vault"])
    say("DEMO ONLY: this machine has seen every member's keys")
    say(f"next: p2pledger start --home {made[0].home}   (and the others, each in its own terminal)")


def _named(text: str) -> tuple[str, str]:
    from p2pledger.node.genesis.ceremony import KINDS

    name, _, kind = text.partition(":")
    kind = kind or "hospital"
    if kind not in KINDS:
        raise InvalidInput(f"member {text!r}: kind {kind!r} must be one of {', '.join(KINDS)}")
    return name, kind
