"""Read the flat XML of REDCap's API: `<records>` with one `<item>` per row. It gives the same rows as REDCap's CSV."""

from collections.abc import Iterable, Iterator

from p2pledger.applications.trials.exports.entry import ExportEntry, numbered
from p2pledger.applications.trials.exports.participants import participant_column, require_participant
from p2pledger.applications.trials.exports.xml_stream import subtrees
from p2pledger.primitives.errors import InvalidInput


def read_redcap_xml(pieces: Iterable[str | bytes], source: str, participant: str | None) -> Iterator[ExportEntry]:
    """Yield an entry for each item. Raise InvalidInput for anything other than plain fields."""
    for ancestors, element in subtrees(pieces, source, ()):
        where, fields = f"{source}, line {element.line}", element.children
        if (
            (ancestors and element.name != "item")
            or element.attributes
            or element.text.strip()
            or any(one.attributes or one.children for one in fields)
        ):
            raise InvalidInput(f"{where}: a REDCap export contains only <item> elements with plain fields")
        if ancestors:
            names, cells = numbered((one.name for one in fields), where), [one.text for one in fields]
            index = participant_column(names, participant, where)
            owner = require_participant(cells, index, names[index], where)
            yield ExportEntry(where, owner, dict(zip(names, cells, strict=True)))
