"""`p2pledger genesis`: turn the members' cards into a genesis that all of them have signed.

The genesis is passed around in its canonical binary encoding, because that is what gets signed. `genesis show` displays
it.
"""

from pathlib import Path
from typing import Any

import click

from p2pledger.chain.genesis import (
    EXTENDED_RULES_FIRST,
    Genesis,
    parse_genesis,
)
from p2pledger.cli.common.groups import CommandGroup, LazyCommands
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.cli.governance.genesis_options import RULES, read_any, read_genesis_bytes
from p2pledger.client.plurals import counted
from p2pledger.client.time_display import moment
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.key_values import parse_pairs

FILE = click.Path(dir_okay=False, path_type=Path)


@click.group(cls=CommandGroup, commands=LazyCommands({"create-local": "governance.consortium:create_local"}))
def genesis() -> None:
    """Found a consortium: assemble, sign and install its genesis.

    Each member runs 'node init' and sends its card to one member, who runs 'assemble'. Every member checks the result
    with 'show' and runs 'sign'. One member runs 'combine', and every member runs 'install'.
    """


@genesis.command("assemble")
@click.argument("cards", nargs=-1, required=True, type=FILE)
@click.option("--name", required=True, help="Public name of the consortium.")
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
    help="Record the name of your own application, which replaces the health application. FILE.py:NAME also works.",
)
@click.option(
    "--to",
    "target",
    type=FILE,
    default="genesis.unsigned",
    show_default=True,
    help="Write the unsigned genesis to this file.",
)
@with_session
def assemble(
    session: CommandContext,
    cards: tuple[Path, ...],
    name: str,
    parameters: tuple[str, ...],
    rules: int,
    application: str,
    target: Path,
) -> None:
    """Create the unsigned genesis from the members' CARDS.

    \b
    Example:
      p2pledger genesis assemble cards/*.json --name "Valley Health"
    """
    from p2pledger.cli.common.clock import now_ms
    from p2pledger.home.files import read_text, write_new
    from p2pledger.node.application import load_application, name_of
    from p2pledger.node.genesis.ceremony import assemble_genesis, card_from_json

    signed = [card_from_json(read_text(path), str(path)) for path in cards]
    application_name = application and name_of(load_application(application))
    made = assemble_genesis(name, now_ms(), parse_pairs(parameters), signed, rules, application_name)
    write_new(target, encode(made))
    session.show(_summary(session, made))
    say(f"written to {target}. Next: each member runs 'genesis show', then 'genesis sign'")


@genesis.command("sign")
@click.argument("file", type=FILE)
@click.option("--to", "target", type=FILE, help="Also write the signature to this file.")
@with_session
def sign(session: CommandContext, file: Path, target: Path | None) -> None:
    """Sign the genesis in FILE with this home's account key, and print the signature.

    \b
    Example:
      p2pledger genesis sign genesis.unsigned --to city.signature
    """
    from p2pledger.home.files import write_new
    from p2pledger.node.genesis.ceremony import sign_as_member, signature_to_json

    made = _read_unsigned(file)
    _check_is_first(made, "sign")
    signature = sign_as_member(session.home, made, session.organisation_keys)
    name = next(card.name for card in made.cards if card.account == signature.account)
    text = signature_to_json(signature, name)
    if target is not None:
        write_new(target, text.encode())
    click.echo(text, nl=False)


@genesis.command("combine")
@click.argument("file", type=FILE)
@click.argument("signatures", nargs=-1, required=True, type=FILE)
@click.option(
    "--to",
    "target",
    type=FILE,
    default="genesis.signed",
    show_default=True,
    help="Write the signed genesis to this file.",
)
@with_session
def combine(session: CommandContext, file: Path, signatures: tuple[Path, ...], target: Path) -> None:
    """Combine the genesis in FILE with all members' SIGNATURES.

    \b
    Example:
      p2pledger genesis combine genesis.unsigned *.signature
    """
    from p2pledger.home.files import read_text, write_new
    from p2pledger.node.genesis.ceremony import combine_signatures, signature_from_json

    made = _read_unsigned(file)
    signed = combine_signatures(made, [signature_from_json(read_text(path), str(path)) for path in signatures])
    write_new(target, encode(signed))
    session.show(_summary(session, made))
    first = is_first(made)
    say(
        f"written to {target}. Next: "
        + ("each member runs 'genesis install'" if first else "publish it, and wait until the new chain starts")
    )


@genesis.command("show")
@click.argument("file", required=False, type=FILE)
@with_session
def show(session: CommandContext, file: Path | None) -> None:
    """Show the genesis in FILE, or the one installed in this home."""
    from p2pledger.home.home import existing_home
    from p2pledger.home.layout import Layout

    path = file if file is not None else Layout(existing_home(session.home)).genesis
    made, is_signed = read_any(path)
    members: list[dict[str, Any]] = [
        {
            "name": card.name,
            "kind": card.kind,
            "organisation": card.organisation,
            "node": card.node,
            "account": card.account,
        }
        for card in made.cards
    ]
    values = made.parameters.extended if made.version >= EXTENDED_RULES_FIRST else made.parameters
    parameters = {name: getattr(values, name) for name in values.__struct_fields__}
    if session.form == "table":
        session.show({**_summary(session, made), "signed": is_signed, **parameters})
        click.echo()
        session.show_all(members, ["name", "kind", "organisation", "node", "account"])
    else:
        session.show({**_summary(session, made), "signed": is_signed, "parameters": parameters, "member": members})


@genesis.command("install")
@click.argument("file", type=FILE)
@with_session
def install(session: CommandContext, file: Path) -> None:
    """Install the signed genesis FILE into this home.

    \b
    Example:
      p2pledger genesis install genesis.signed
    """
    from p2pledger.node.genesis.ceremony import install_genesis

    made, is_signed = read_any(file)
    if not is_signed:
        raise InvalidInput(f"{file} is not signed. Add the members' signatures with 'genesis combine'")
    _check_is_first(made, "install")
    founding = install_genesis(session.home, parse_genesis(read_genesis_bytes(file)))
    session.show(_summary(session, made))
    say(
        f"installed; {founding.tolerated_faults} of {counted(founding.validators.n, 'member')} may fail or be Byzantine"
    )
    if founding.application:
        say(f"next: set node.application in config.toml to the code of {founding.application!r}")


def _read_unsigned(path: Path) -> Genesis:
    made, is_signed = read_any(path)
    if is_signed:
        raise InvalidInput(f"{path} is already signed by all members")
    return made


def is_first(made: Genesis) -> bool:
    """Return whether the genesis starts a new chain rather than continuing an old one."""
    from p2pledger.chain.continuation import NextGenesis

    return not isinstance(made, NextGenesis)


def _check_is_first(made: Genesis, command: str) -> None:
    """Raise InvalidInput for a genesis from a chain recovery, which needs the extra checks of `chain recover`."""
    if not is_first(made):
        raise InvalidInput(f"this genesis continues another chain: use 'p2pledger chain recover {command}'")


def _summary(session: CommandContext, made: Genesis) -> dict[str, Any]:
    is_for_people = session.form == "table"
    created = {"created": moment(made.created_ms)} if is_for_people else {"created_ms": made.created_ms}
    own = {"application": made.application_name} if made.application_name else {}
    summary = {"consortium": made.name, "chain": made.chain, "members": len(made.cards), "rules": made.version}
    return {**summary, **own, **created}
