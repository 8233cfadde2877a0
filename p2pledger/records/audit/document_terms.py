"""Translate purposes, bases of access and key releases into the wording used in documents."""

from p2pledger.client.releases import Release
from p2pledger.client.times import instant
from p2pledger.health.access.leases import WHOLE_CHART, is_close, is_opening
from p2pledger.health.access.log import LogLine
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.i18n import Language
from p2pledger.health.vocabulary import BasisKind


def purpose(language: Language, code: Purpose) -> str:
    """Return a purpose as `treatment (TREAT)`, or only its code if it has no translation."""
    name = language.group("terms.purposes").get(code)
    return code if name is None else f"{name} ({code})"


def basis(language: Language, kind: BasisKind, consent_id: bytes | None) -> str:
    """Describe the basis of an access, such as a consent, the default policy or an emergency."""
    if consent_id is None:
        return language.say(f"terms.bases.{kind}")
    return f"{language.say('terms.bases.paper' if kind == 'paper' else 'terms.bases.consent')} {consent_id.hex()}"


def disclosed(language: Language, line: LogLine, parts: tuple[str, ...], release: Release | None = None) -> str:
    """Describe how many records were requested, and from which parts of the chart."""
    if is_close(line):
        return lease(language, line, line.n_records)
    unknown = len(line.compartments) - len(parts)
    others = [language.say("accounting.unnamed", count=unknown)] if unknown else []
    scope, count = ", ".join([*parts, *others]), line.n_records
    if is_opening(line):  # Its own count is only that of the first answer.
        if not line.sensitive_labels and len(line.compartments) in (0, WHOLE_CHART):
            scope = language.say("leases.whole")
        if release is None or release.shown is None:
            return scope
        count = release.shown
    return f"{language.say('common.count', count=count)}: {scope}".removesuffix(": ")


def lease(language: Language, line: LogLine, shown: int | None) -> str:
    """Describe the opening or the close of a lease. `shown` counts its records, if it is closed."""
    if shown is None:
        return language.say("leases.open")
    if not shown and not is_close(line):
        return language.say("leases.empty")
    records = language.say("common.count", count=shown)
    return language.say("leases.end" if is_close(line) else "leases.closed", records=records)


def released(language: Language, line: LogLine, release: Release | None) -> str:
    """Describe whether the reader got the keys. Except for leases, the English text equals that of `Releases.told`."""
    if release is None:
        return "-"
    if release.is_lease:
        return lease(language, line, release.shown)
    if not release.validators and line.basis == "owner":
        return language.say("accounting.released.own")
    if line.basis == "btg" and not line.compartments:
        return language.say("accounting.released.summary")
    return reported(language, release)


def reported(language: Language, release: Release) -> str:
    """Describe the key releases that validators reported for an access or a recovery."""
    if release.first_ms is None and release.outage_ms is not None:
        return language.say("accounting.released.outage", when=instant(release.outage_ms))
    if release.first_ms is None:
        return language.say("accounting.released.gateway" if release.is_by_gateway else "accounting.released.no")
    return language.say(
        "accounting.released.yes" if release.is_open else "accounting.released.few",
        records=language.say("common.count", count=release.records),
        count=release.validators,
        all=release.of,
        enough=release.enough,
        when=instant(release.first_ms),
    )


def policies(language: Language, line: LogLine) -> list[str]:
    """Return a sentence for each policy in a log line. A policy's reason stays in its author's language."""
    return [
        language.say("policies.agreed", name=one.name)
        if one.reason is None
        else language.say("policies.refused", name=one.name, reason=one.reason)
        for one in line.policies
    ]
