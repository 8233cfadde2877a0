"""Turn the options that the consent commands share into purposes, readers, labels and periods."""

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.connection import Connection
from p2pledger.cli.common.options import ROLES
from p2pledger.cli.common.output import say
from p2pledger.cli.common.values import ACTOR_KINDS, Hex
from p2pledger.health.i18n import Language
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from p2pledger.health.policies.conditions import Condition
    from p2pledger.records.consent_names import Names
    from p2pledger.wallet.consents import RepresentedPatient
    from p2pledger.wallet.keyring import PersonKeys

PID = click.option("--pid", type=Hex(16), help="The patient's id; needed only with --as. [default: the wallet's owner]")
CAPACITY = click.option(
    "--as",
    "capacity",
    type=click.Choice(("proxy", "guardian")),
    help="Act on behalf of the patient in --pid, in this capacity.",
)


def period_of(
    connection: Connection, now: int, from_ms: int | None, until_ms: int | None, span_ms: int | None
) -> tuple[int, int]:
    """Return when a consent starts and ends."""
    # Backdate the start, because our clock may be ahead of the chain's by up to the tolerated drift. The consent cannot
    # take effect before its block anyway.
    start = now - connection.founding().parameters.drift_ms if from_ms is None else from_ms
    end = until_ms if span_ms is None else span_ms + (now if from_ms is None else from_ms)
    assert end is not None, "one of the two was given"
    return start, end


def read_names(path: Path | None, pid: bytes) -> "Names | None":
    """Read the file of --names, if one was given. Raises InvalidInput if it states another pid.

    Another chart's handles match none of her records, and neither the wallet nor the chain could notice that.
    """
    from p2pledger.home.files import read_text
    from p2pledger.records.consent_names import NAMES_CHARACTERS_MAX, Names

    if path is None:
        return None
    names = Names.load(read_text(path, NAMES_CHARACTERS_MAX))
    command = f"'consent names --pid {pid.hex()}'"
    if names.pid not in (None, pid):
        raise InvalidInput(
            f"{path} is the names file of another patient, another hospital or a merged duplicate. Nothing was signed. "
            f"Ask the custodian for the file from {command}"
        )
    if names.pid is None and (names.handles or names.lasting):
        say(
            f"warning: cannot check that {path} is for this chart, because names files of release 0.4.0 and earlier "
            "state no pid. With another patient's or hospital's file, a restriction or an exception hides nothing. "
            f"Make sure that this custodian wrote the file with {command}"
        )
    return names


def labels_of(
    given: tuple[bytes | str, ...], known: "Names | None", option: str, *, is_denied: bool
) -> tuple[bytes, ...]:
    """Return the handles of the labels. A code expands as it does in a FHIR Consent; a handle means only itself."""
    from p2pledger.health.fhir.sensitivity import LABELS, excluded, within

    reach = excluded if is_denied else within
    handles = {one for one in given if isinstance(one, bytes)}
    codes = {label for one in given if isinstance(one, str) for label in reach(LABELS[one])}
    if not codes:
        if len(handles) == 1 and not is_denied:
            say(
                "warning: a record is covered only if the consent lists all its labels, and most sensitive records "
                "have several. Give labels as codes, with --names"
            )
        return tuple(sorted(handles))
    if known is None:
        raise InvalidInput(f"{option} with a code needs --names FILE, which the custodian creates with 'consent names'")
    if not is_denied and "R" not in codes and "label/r" not in known.handles:
        say(
            "warning: this names file was made under protocol version 1, where only the label R covers sensitive "
            "records"
        )
    return tuple(sorted({*handles, *known.labels(sorted(codes), option, is_denied=is_denied)}))


def grantor_of(
    owner: "PersonKeys", pid: bytes | None, capacity: str | None, at: str | None
) -> "PersonKeys | RepresentedPatient":
    """Return the patient who consents: the wallet's owner, or with --as the patient in --pid."""
    from p2pledger.wallet.consents import RepresentedPatient

    if capacity is None:
        if pid not in (None, owner.did):
            raise InvalidInput(
                f"--pid does not match the wallet's owner, who is {owner.did.hex()} at {at}. To consent for somebody "
                "else, add --as"
            )
        return owner
    if pid is None:
        raise InvalidInput(f"--as {capacity} needs the patient: --pid HEX")
    return RepresentedPatient(pid, owner.organisation)


def purpose_of(text: str) -> Any:
    """Parse a purpose, given as a PurposeOfUse code in any case or in words such as "treatment"."""
    from typing import get_args

    from p2pledger.health.consent.purposes import Purpose
    from p2pledger.records.audit.words import PURPOSES

    in_words: dict[str, str] = {words: code for code, words in PURPOSES.items()}
    code = in_words.get(text.strip().lower(), text.strip().upper())
    if code not in get_args(Purpose):
        raise InvalidInput(
            f"purpose {text!r} is neither a PurposeOfUse code, such as TREAT, nor one of {', '.join(in_words)}"
        )
    return code


def actor_of(connection: Connection, text: str) -> tuple[Any, bytes]:
    """Parse `person:HEX`, `organisation:NAME`, `role:physician` or `group:HEX` into a kind and a handle."""
    from p2pledger.health.consent.contracts import role_handle

    kind, _, name = text.partition(":")
    match kind:
        case "organisation":
            return kind, connection.member(name).organisation
        case "role" if name in ROLES:
            return kind, role_handle(name)  # type: ignore[arg-type]
        case "role":
            raise InvalidInput(f"role {name!r} must be one of {', '.join(ROLES)}")
        case "person" | "group":
            return kind, Hex(16).convert(name, None, None)
        case _:
            raise InvalidInput(
                f"actor {text!r} does not have the form KIND:NAME, where KIND is one of {', '.join(ACTOR_KINDS)}"
            )


def read_condition(connection: Connection, text: str | None, language: Language) -> "Condition | None":
    """Turn the value of --condition into a condition, and tell the patient what it means."""
    from p2pledger.client.policies import choose_template

    if text is None:
        return None
    name, *parts = text.split(",")
    settings = {found[1]: int(found[2]) for part in parts if (found := re.fullmatch(r"(\w+)=([0-9]{1,20})", part))}
    if len(settings) != len(parts):
        raise InvalidInput("--condition takes a name and each setting once, such as emergency-window,hours=24")
    chosen = connection.ask(connection.persona().signing, lambda ledger: choose_template(ledger, name, settings))
    say(language.say("policies.condition", sentence=chosen.sentence(language.code)))
    return chosen.condition
