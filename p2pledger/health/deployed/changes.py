"""The changes that members can propose to a deployment: when each is possible, and what it writes.

The checks raise Rejected. A receipt keeps only its code, but clients run the same checks first and show its text.
"""

import re
from collections.abc import Iterator
from itertools import islice
from typing import Annotated, TypeAlias

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.contracts.checker import check
from p2pledger.contracts.compatibility import foreign_obstacles, upgrade_obstacles
from p2pledger.contracts.limits import PROGRAM_BYTES_MAX
from p2pledger.contracts.program import Program
from p2pledger.contracts.tables import ForeignSchema
from p2pledger.contracts.values import INT
from p2pledger.execution.contract import Outcome
from p2pledger.health.deployed import catalogue, keys
from p2pledger.health.deployed.catalogue import Deployment, Name, Outage, Sentences, Status, Use
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Rejected
from p2pledger.primitives.ids import U64, Bytes32
from p2pledger.state.view import Values

SETTINGS_MAX = 4
"""The most numbers that a patient has to fill in for a template."""
LANGUAGES_MAX = 16
SENTENCE_BYTES_MAX = 600
"""With the largest program, the sentences in all languages must fit in one state value."""

_OBSTACLES_SHOWN = 10
_LANGUAGE = re.compile(r"[a-z]{2,3}(-[A-Za-z0-9]{2,8})?")
_PLACEHOLDER = re.compile(r"\{([^{}]*)\}")
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028-\u202e\u2066-\u2069]")
"""Control characters and text direction overrides. `str.isprintable` would depend on Python's version of Unicode."""


class Deploy(Record, frozen=True, tag=1):
    """Deploy a new program, or the next version of one."""

    use: Use
    program: Annotated[bytes, Meta(max_length=PROGRAM_BYTES_MAX)]
    bytes_max: U64
    outage: Outage = "deny"
    sentences: Sentences = ()


class Close(Record, frozen=True, tag=2):
    """Close a template to new consents. Existing consents keep working."""


class Retire(Record, frozen=True, tag=3):
    """End a deployment for good. Its rows stay. Consents that depend on a retired template permit nothing."""


Change: TypeAlias = Deploy | Close | Retire


class ContractChanged(Record, frozen=True, tag=112):
    """A contract, policy or template has been deployed, upgraded, closed or retired."""

    name: Name
    version: U64
    program: Bytes32
    status: Status


class Checked(Record, frozen=True):
    """What a proposal keeps from the check of its program, so that votes never have to repeat that check."""

    settings: tuple[str, ...] = ()
    hook_steps: U64 = 0


def check_change(name: str, change: Change, state: Values, language: int = 1) -> Checked:
    """Check a change and its program, on a chain whose newest language version is `language`. Raise Rejected."""
    before = catalogue.deployment_of(name, state)
    if before is not None and before.status == "retired":
        raise Rejected(Code.E_STATE, f"{name} is retired, which is final; deploy under a new name")
    if isinstance(change, Deploy):
        return _check_deploy(name, change, language, state)
    if before is None:
        raise Rejected(Code.E_NOT_FOUND, f"nothing is deployed under the name {name}")
    if isinstance(change, Close) and (before.use, before.status) != ("template", "active"):
        raise Rejected(Code.E_STATE, f"only an active template can be closed, and {name} is not one")
    return Checked()


def _check_deploy(name: str, change: Deploy, language: int, state: Values) -> Checked:
    try:
        program = check(change.program, language)  # Not cached, or mere proposals could evict programs in use.
    except InvalidInput as error:
        raise Rejected(Code.E_FORMAT, str(error)) from error
    checked = Checked(_check_use(change, program), _hook_steps(program))
    for foreign in program.foreign.values():
        _check_foreign(name, foreign, state)
    before = catalogue.deployment_of(name, state)
    if before is None:
        return checked
    if before.use == "template":
        raise Rejected(Code.E_STATE, "a template cannot be upgraded, because patients chose it; use a new name")
    if before.use != change.use:
        raise Rejected(Code.E_STATE, f"a {before.use} cannot become a {change.use}; use a new name")
    if _deployment(change, before.version, checked.settings) == before:
        raise Rejected(Code.E_DUP, f"this is already deployed, as version {before.version}")
    old = catalogue.program_of(before.program, state)
    obstacles = _older_upgrade_obstacles(old, program) if language == 1 else upgrade_obstacles(old, program)
    _require_none(f"this cannot replace version {before.version} of {name}", obstacles)
    return checked


def _older_upgrade_obstacles(old: Program, new: Program) -> Iterator[str]:
    """Yield what protocol version 3 has against an upgrade. It demands the very same types, down to their names."""
    for name, before in old.tables.items():
        after = new.tables.get(name)
        if after is None or (after.key, after.value) != (before.key, before.value):
            yield from upgrade_obstacles(old, new)
            yield f"before protocol version 4, an upgrade must keep the table {name} with its types and their names"
            return


def _check_foreign(name: str, foreign: ForeignSchema, state: Values) -> None:
    if foreign.contract == name:
        raise Rejected(Code.E_FORMAT, f"{name} names itself in a ForeignTable; read its table {foreign.table} directly")
    owner = catalogue.deployment_of(foreign.contract, state)
    if owner is None:
        raise Rejected(Code.E_NOT_FOUND, f"{name} reads the contract {foreign.contract}; deploy that one first")
    if owner.status == "retired":
        raise Rejected(Code.E_STATE, f"{name} reads the contract {foreign.contract}, which is retired")
    obstacles = foreign_obstacles(foreign, catalogue.program_of(owner.program, state))
    _require_none(f"{name} cannot read what it declares", obstacles)


def _require_none(summary: str, obstacles: Iterator[str]) -> None:
    if found := list(islice(obstacles, _OBSTACLES_SHOWN)):
        raise Rejected(Code.E_STATE, "\n  ".join([f"{summary}:", *found]))


def _deployment(change: Deploy, version: int, settings: tuple[str, ...]) -> Deployment:
    digest = catalogue.program_hash(change.program)
    return Deployment(change.use, version, digest, change.bytes_max, change.outage, change.sentences, settings)


def _check_use(change: Deploy, program: Program) -> tuple[str, ...]:
    """Check that a program suits its use, and return the names of its settings."""
    if change.use == "contract":
        if program.hooks or not program.actions:
            raise Rejected(Code.E_FORMAT, "a contract needs an @action, and only policies and templates have hooks")
        if change.outage != "deny":
            raise Rejected(Code.E_FORMAT, "only policies and templates have an outage behaviour")
    elif not program.hooks:
        raise Rejected(Code.E_FORMAT, f"a {change.use} needs an @admits or @holds function")
    settings = next((hook.inputs for hook in program.hooks.values()), {})
    if change.use == "template":
        if len(settings) > SETTINGS_MAX or any(kind != INT for kind in settings.values()):
            raise Rejected(Code.E_FORMAT, f"a template has at most {SETTINGS_MAX} settings, all of the type int")
        _check_sentences(change.sentences, tuple(settings))
    elif settings or change.sentences:
        raise Rejected(Code.E_FORMAT, "only a template has sentences, or hooks with settings")
    return tuple(settings)


def _check_sentences(sentences: Sentences, settings: tuple[str, ...]) -> None:
    languages = [language for language, _ in sentences]
    if "en" not in languages:
        raise Rejected(Code.E_FORMAT, "a template needs a sentence for patients, at least in English (en)")
    if len(languages) > LANGUAGES_MAX or languages != sorted(set(languages)):
        raise Rejected(Code.E_FORMAT, f"give one sentence per language, for at most {LANGUAGES_MAX}, in sorted order")
    for language, text in sentences:
        if not _LANGUAGE.fullmatch(language):
            raise Rejected(Code.E_FORMAT, f"{language!a} is not a language code such as de or pt-BR")
        if not text.strip(" ") or len(text.encode()) > SENTENCE_BYTES_MAX or _CONTROL.search(text):
            raise Rejected(Code.E_FORMAT, f"the {language} sentence must be a line of 1 to {SENTENCE_BYTES_MAX} bytes")
        if set(_PLACEHOLDER.findall(text)) != set(settings) or set(_PLACEHOLDER.sub("", text)) & set("{}"):
            wanted = ", ".join(f"{{{name}}}" for name in settings) or "none"
            raise Rejected(Code.E_FORMAT, f"the {language} sentence must have exactly these placeholders: {wanted}")


def _hook_steps(program: Program) -> int:
    return sum(hook.steps for hook in program.hooks.values())


def require_room(name: str, change: Change, checked: Checked, state: Values) -> None:
    """Raise Refused(E_QUOTA) if a change would exceed a limit on the number of deployments or the policies' steps."""
    if not isinstance(change, Deploy):
        return
    if catalogue.deployment_of(name, state) is None and (
        len(catalogue.decode_names(state.get(keys.LIVE))) >= catalogue.LIVE_MAX
        or len(catalogue.names(state)) >= catalogue.NAMES_MAX
    ):
        raise Refused(Code.E_QUOTA)
    if change.use == "policy":
        others = [catalogue.deployment_of(other, state) for other in catalogue.policies(state) if other != name]
        steps = sum(_hook_steps(catalogue.program_of(one.program, state)) for one in others if one is not None)
        if len(others) >= catalogue.POLICIES_MAX or steps + checked.hook_steps > catalogue.POLICY_STEPS_MAX:
            raise Refused(Code.E_QUOTA)


def apply(name: str, change: Change, settings: tuple[str, ...], state: Values) -> Outcome:
    """Return the writes and the event of an adopted change."""
    before = catalogue.deployment_of(name, state)
    writes: dict[bytes, bytes | None] = {}
    if isinstance(change, Deploy):
        after = _deployment(change, 1 if before is None else before.version + 1, settings)
        writes[keys.program(after.program)] = change.program
    else:
        assert before is not None, "the change was checked"
        after = replace(before, status="closed" if isinstance(change, Close) else "retired")
    writes[keys.deployment(name)] = encode(after)
    is_live = after.status != "retired"
    for key, belongs in (
        (keys.NAMES, True),
        (keys.LIVE, is_live),
        (keys.TEMPLATES, after.use == "template"),
        (keys.POLICIES, after.use == "policy" and is_live),
    ):
        listed = set(catalogue.decode_names(state.get(key)))
        if belongs != (name in listed):
            listed ^= {name}
            writes[key] = encode(sorted(listed)) if listed else None
    return Outcome(writes, [encode(ContractChanged(name, after.version, after.program, after.status))])
