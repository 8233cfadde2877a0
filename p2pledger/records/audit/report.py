"""Render an accounting of disclosures as HTML or PDF, with the same content."""

import re
import unicodedata
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from html import escape
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.client.times import day, instant
from p2pledger.health.i18n import ENGLISH, Language
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.audit import document_terms
from p2pledger.records.audit.accounting import Accounting, Entry
from p2pledger.records.audit.disclosures import PART2_NOTICE, PART2_NOTICE_REFERENCE, Exemption
from p2pledger.records.audit.gaps import loss_sentences, lost_detail_sentences

if TYPE_CHECKING:
    from fpdf import FPDF

TITLE = ENGLISH.say("accounting.title")
_EXEMPTIONS: Mapping[Exemption, str] = {
    "individual": "individual",
    "treatment, payment or operations": "care",
    "authorised": "authorised",
    "use by the custodian itself": "custodian",
}
_BEYOND_LATIN_1 = {ord(sign): byte for byte in range(0x80, 0xA0) for sign in bytes([byte]).decode("cp1252", "ignore")}
"""Maps the extra characters of Windows-1252, such as the curly apostrophe, to the Latin-1 codes that fpdf accepts."""
_SHAPED = re.compile("[\u0900-\u0dff\u0f00-\u109f\u1780-\u18af]")
"""The scripts of South Asia, Tibet, Myanmar, Cambodia and Mongolia, whose letters join or change places."""
_WIDTHS = (22, 28, 32, 28)
_LINE_MM, _ROW_LINES_MAX, _CELL_CHARACTERS_MIN = 3.6, 68, 8
"""A page holds that many lines of a row, and wrapping leaves at least that many characters on an average line."""
_STYLE = (
    "body{font:11pt/1.45 sans-serif;max-width:62em;margin:2em auto;padding:0 1em}"
    "table{border-collapse:collapse;width:100%;margin:.6em 0 1.6em}"
    "th,td{border:1px solid #888;padding:.35em .5em;text-align:left;vertical-align:top;overflow-wrap:anywhere}"
    "th{background:#eee}dt{font-weight:bold}small{color:#444}"
    "td,dd{unicode-bidi:plaintext}"  # Each line takes the direction of its own script.
)


@dataclass(frozen=True, slots=True)
class _Section:
    heading: str
    says: str
    rows: Sequence[tuple[str, ...]]
    """The table's rows. A cell may contain line breaks."""


def to_html(accounting: Accounting) -> bytes:
    """Render an accounting of disclosures as a self-contained HTML page in English."""
    return html_in(ENGLISH, accounting)


def to_pdf(accounting: Accounting, font: Path | None = None) -> bytes:
    """Render an accounting of disclosures as a PDF in English. Raises InvalidInput like `pdf_in`."""
    return pdf_in(ENGLISH, accounting, font)


def html_in(language: Language, accounting: Accounting) -> bytes:
    """Render an accounting of disclosures as a self-contained HTML page in the given language."""
    title = escape(language.say("accounting.title"))
    facts = "".join(f"<dt>{escape(name)}</dt><dd>{escape(value)}</dd>" for name, value in _facts(language, accounting))
    body = "".join(_html_section(section, _columns(language)) for section in _sections(language, accounting))
    notes = "".join(f"<p><small>{escape(note)}</small></p>" for note in _notes(language, accounting))
    return (
        f'<!DOCTYPE html>\n<html lang="{language.code}"><head><meta charset="utf-8"><title>{title}</title>'
        f"<style>{_STYLE}</style></head><body><h1>{title}</h1><p>45 CFR 164.528</p><dl>{facts}</dl>"
        f"{body}{notes}</body></html>\n"
    ).encode()


def _html_section(section: _Section, columns: Sequence[str]) -> str:
    parts = [f"<h2>{escape(section.heading)}</h2><p>{escape(section.says)}</p>"]
    if section.rows:
        head = "".join(f"<th>{escape(column)}</th>" for column in columns)
        rows = "".join(
            "<tr>" + "".join(f"<td>{escape(cell).replace(chr(10), '<br>')}</td>" for cell in row) + "</tr>"
            for row in section.rows
        )
        parts.append(f"<table><thead><tr>{head}</tr></thead><tbody>{rows}</tbody></table>")
    return "".join(parts)


def pdf_in(language: Language, accounting: Accounting, font: Path | None = None) -> bytes:
    """Render a PDF in the given language. Text outside Western European scripts needs a TrueType `font`.

    Raises InvalidInput if some text cannot be written correctly, or if `font` is not a usable font.
    """
    pdf = _document(language, accounting, font)

    def write(size: int, text: str) -> None:
        pdf.set_font(size=size)
        pdf.write(text=_printable(f"{text}\n", pdf))

    write(18, language.say("accounting.title"))
    write(10, "45 CFR 164.528\n")
    for name, value in _facts(language, accounting):
        write(10, f"{name}: {value}")
    for section in _sections(language, accounting):
        pdf.ln()
        write(13, section.heading)
        write(10, section.says)
        pdf.set_font(size=8)
        columns, *rows = ([_printable(cell, pdf) for cell in row] for row in (_columns(language), *section.rows))
        for fits, some in groupby(rows, _fits_on_a_page):
            (_pdf_table if fits else _pdf_paragraphs)(pdf, columns, some)
    pdf.ln()
    for note in _notes(language, accounting):
        write(8, note)
    return bytes(pdf.output())


def _fits_on_a_page(row: Sequence[str]) -> bool:
    """Return whether a table row is sure to fit on one page, because fpdf cannot split a row."""
    return all(cell.count("\n") + len(cell) // _CELL_CHARACTERS_MIN < _ROW_LINES_MAX for cell in row)


def _pdf_table(pdf: "FPDF", columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    with pdf.table(col_widths=_WIDTHS, text_align="LEFT", line_height=_LINE_MM, padding=1) as table:
        for cells in (columns, *rows):
            table.row(cells)


def _pdf_paragraphs(pdf: "FPDF", columns: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    """Write rows of any height across the whole page, each cell under its column's name, the longest cell last."""
    for cells in rows:
        longest = max(cells, key=len)
        pdf.ln(_LINE_MM)
        for column, cell in sorted(zip(columns, cells, strict=True), key=lambda pair: pair[1] is longest):
            for style, text in (("B", column), ("", cell)):
                pdf.set_font(style=style)
                for line in text.split("\n"):
                    write = pdf.cell if pdf.get_string_width(line) < pdf.epw else pdf.multi_cell  # Wrapping is slow.
                    write(0, _LINE_MM, line, new_x="LMARGIN", new_y="NEXT")
        pdf.ln(_LINE_MM)


def _document(language: Language, accounting: Accounting, font: Path | None) -> "FPDF":
    from fontTools.ttLib import TTLibError
    from fpdf import FPDF
    from fpdf.errors import FPDFException

    title = language.say("accounting.title")

    class Document(FPDF):
        def footer(self) -> None:
            self.set_y(-12)
            self.set_font(size=8)
            text = language.say("accounting.footer", title=title, pid=accounting.pid.hex(), page=self.page_no())
            self.cell(w=0, text=_printable(text, self), align="C")

    pdf = Document()
    pdf.alias_nb_pages("")  # Otherwise the text "{nb}" becomes the number of pages.
    pdf.set_title(title)
    pdf.set_lang(language.code)
    pdf.set_creation_date(datetime.fromtimestamp(accounting.made_ms // 1000, UTC))
    family = "helvetica"
    if font is not None:
        try:
            family = "given"
            for style in ("", "B"):  # headings of tables are set in bold
                pdf.add_font(family, style, str(font))
        except (OSError, ValueError, KeyError, RuntimeError, TTLibError, FPDFException) as error:
            raise InvalidInput(f"{font} is not a TrueType font that can be used: {error}") from error
    pdf.set_font(family, size=10)
    pdf.set_auto_page_break(True, margin=18)
    pdf.add_page()
    return pdf


def _printable(text: str, pdf: "FPDF") -> str:
    """Return a text as the current font takes it. Raise InvalidInput if it would be garbled or left blank."""
    from fpdf.fonts import TTFFont

    text = unicodedata.normalize("NFC", text).replace("\t", " ")
    if _SHAPED.search(text) or any(unicodedata.bidirectional(one) in ("R", "AL") for one in set(text)):
        raise InvalidInput(
            f"{text.strip()!r} is in a right-to-left or joined script, which the PDF cannot write with any font; "
            "use html, and print that"
        )
    if isinstance(font := pdf.current_font, TTFFont):
        if any(ord(one) not in font.cmap for one in set(text) - {"\n", "\r"}):
            raise InvalidInput(f"{text.strip()!r} has letters that the font lacks; pass another --font, or use html")
        return text
    built_in = text.translate(_BEYOND_LATIN_1)
    try:
        built_in.encode("latin-1")
    except UnicodeEncodeError as error:
        raise InvalidInput(
            f"{text.strip()!r} has letters that the built-in font cannot write; pass --font FILE.ttf, or use html"
        ) from error
    return built_in


# Content


def _columns(language: Language) -> list[str]:
    return [language.say(f"accounting.columns.{name}") for name in ("date", "recipient", "what", "purpose")]


def _facts(language: Language, accounting: Accounting) -> Iterator[tuple[str, str]]:
    say, names = language.say, language.group("accounting.facts")
    yield names["patient"], say("accounting.pid", pid=accounting.pid.hex(), house=accounting.custodian)
    yield names["custodian"], accounting.custodian
    yield names["period"], say("accounting.period", first=day(accounting.from_ms), last=day(accounting.made_ms))
    yield names["made"], instant(accounting.made_ms)
    lines = (row.line for entry in (*accounting.entries, *accounting.exempt) for row in entry.rows)
    if periods := lost_detail_sentences(accounting.detail_gaps, lines, language):
        yield say("accounting.columns.what"), " ".join(periods)
    proven = instant(accounting.proven_ms)
    if lost := _losses(language, accounting):
        yield names["source"], say("accounting.partial", chain=accounting.chain.hex(), when=proven)
        yield say("looked.gap.title"), " ".join(lost)
        return
    yield names["source"], say("accounting.source", chain=accounting.chain.hex(), height=accounting.height, when=proven)


def _losses(language: Language, accounting: Accounting) -> list[str]:
    return [] if accounting.partial_log is None else loss_sentences(accounting.partial_log, language)


def _sections(language: Language, accounting: Accounting) -> Iterator[_Section]:
    none = "accounting.noneLeft" if _losses(language, accounting) else "accounting.none"
    for name, entries in (("listed", accounting.entries), ("others", accounting.exempt)):
        says = language.say(f"accounting.{name}.lead" if entries else none)
        yield _Section(language.say(f"accounting.{name}.heading"), says, [_row(language, entry) for entry in entries])


def _row(language: Language, entry: Entry) -> tuple[str, ...]:
    say = language.say
    entry = replace(entry, rows=tuple(row.translated(language) for row in entry.rows))
    recipient = entry.first.recipient if entry.address is None else f"{entry.first.recipient}\n{entry.address}"
    keys = say("accounting.keys", answer=entry.released)
    what = [*entry.descriptions, *(f"- {record}" for record in entry.records), keys]
    bases = say("accounting.basis", bases=", ".join(entry.bases))
    why = [document_terms.purpose(language, entry.first.line.purpose), bases, *entry.reasons]
    if entry.exemption is not None:
        why.append(say("accounting.exempt", reason=say(f"accounting.exemptions.{_EXEMPTIONS[entry.exemption]}")))
    if entry.consents:
        why += [f"42 CFR Part 2, {one}" for one in entry.consents]
        why.append(say("accounting.notice", reference=PART2_NOTICE_REFERENCE))
    return entry.dates, recipient, "\n".join(what), "\n".join(why)


def _notes(language: Language, accounting: Accounting) -> Iterator[str]:
    yield language.say("accounting.scope")
    if accounting.has_part2:
        yield f"{PART2_NOTICE} ({PART2_NOTICE_REFERENCE})"  # the rule prescribes these words
    yield language.say("accounting.verify")
    if translated := language.say("common.translated"):
        yield translated
