"""Write the letter with which a patient claims their record, as one printable HTML page."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from html import escape
from typing import Any
from urllib.parse import urldefrag

import segno

from p2pledger.health.i18n import Language
from p2pledger.primitives.errors import InvalidInput

_STYLE = (
    "@page{margin:15mm 25mm}body{font:12pt/1.3 sans-serif;max-width:160mm;margin:auto}"
    "address{font-style:normal;white-space:pre-line;margin:10mm 0}h1{font-size:15pt}"
    ".code{font:bold 17pt monospace;border:1px solid;padding:4mm;text-align:center}"
    "svg{width:35mm;height:35mm}"
)


@dataclass(frozen=True, slots=True)
class ClaimLetter:
    """The contents of one letter."""

    organisation: str
    addressee: Sequence[str]
    """The lines of the patient's name and address. There may be none."""
    codes: Sequence[str]
    """One code for each of the patient's unclaimed identities."""
    expires_ms: int
    portal: str | None = None

    def html(self, language: Language) -> str:
        """Return the letter in this language. It loads nothing from the network."""
        last_day = datetime.fromtimestamp(self.expires_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")
        values = {"organisation": self.organisation, "portal": self.portal, "day": last_day, "count": len(self.codes)}

        def say(key: str) -> str:
            return escape(language.say(f"letter.{key}", **values))

        addressee = escape("\n".join(self.addressee))
        parts = [
            f'<!doctype html>\n<html lang="{language.code}"><meta charset="utf-8"><title>{say("title")}</title>',
            f"<style>{_STYLE}</style>",
            f"<p><b>{escape(self.organisation)}</b></p><address>{addressee}</address>",
            f"<h1>{say('title')}</h1><p>{say('why')}</p>",
            f"<p>{say('scan')}</p>" if self.portal else "",
            *(_qr_code(self.portal, code) for code in self.codes if self.portal),
            f"<p>{say('type' if self.portal else 'no_portal')} {say('codes')}</p>",
            *(f'<p class="code">{escape(code)}</p>' for code in self.codes),
            f"<p>{say('until')} {say('secret')}</p><p>{say('used')}</p><p>{say('optional')}</p></html>\n",
        ]
        return "\n".join(parts)


def _qr_code(portal: str, code: str) -> str:
    """Draw the link that claims a record, as SVG. The code is in the fragment, which browsers send to no server."""
    try:
        drawn = segno.make_qr(f"{urldefrag(portal).url}#claim={code}", error="m")
    except ValueError as error:
        raise InvalidInput(f"the portal's address cannot be put into a QR code: {error}") from error
    return drawn.svg_inline(omitsize=True, light="#fff", svgclass="qr")


def addressee_of(patient: Mapping[str, Any]) -> list[str]:
    """Return the lines of a Patient resource's current name and address."""
    name, address = _current(patient.get("name"), "official"), _current(patient.get("address"), "home")
    full_name = " ".join(_texts(name.get("given"), name.get("family"))) or " ".join(_texts(name.get("text")))
    town = " ".join(_texts(address.get("postalCode"), address.get("city"), address.get("state")))
    lines = _texts(address.get("line"), town, address.get("country")) or _texts(address.get("text"))
    return _texts(full_name, lines)


def _current(entries: object, preferred: str) -> Mapping[str, Any]:
    """Return the name or address with the preferred use, or else the first that is still in use."""
    listed = [one for one in entries if isinstance(one, dict)] if isinstance(entries, list) else []
    in_use = [one for one in listed if one.get("use") not in ("old", "maiden") and not _has_ended(one)]
    return next((one for one in in_use if one.get("use") == preferred), in_use[0] if in_use else {})


def _has_ended(entry: Mapping[str, Any]) -> bool:
    period = entry.get("period")
    return isinstance(period, dict) and "end" in period


def _texts(*values: object) -> list[str]:
    flat = (one for value in values for one in (value if isinstance(value, list) else [value]))
    return [one for one in flat if isinstance(one, str) and one]
