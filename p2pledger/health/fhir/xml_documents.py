"""Read a FHIR document in XML just far enough to label it.

The result resembles the document's JSON. It is not exact, because only the definitions say which elements are lists.
"""

from collections.abc import Mapping
from typing import Any

from p2pledger.health.fhir.xml_text import SEPARATOR, check_size, parse_xml

FHIR_NAMESPACE = "http://hl7.org/fhir"
_LISTS = frozenset({"coding", "contained", "security", "securityLabel"})
"""The lists that labelling relies on. Any other element becomes one if it is repeated."""


def read_xml_resource(data: bytes) -> dict[str, Any]:
    """Return the FHIR resource in an XML file, without its narrative. Raises InvalidInput."""
    reader = _Reader()
    parse_xml([data], reader)
    return reader.open[0]


class _Reader:
    def __init__(self) -> None:
        self.open: list[dict[str, Any]] = [{}]
        self._count = 0

    def start(self, qualified: str, attributes: Mapping[str, str]) -> None:
        self._count += 1
        check_size(len(self.open), self._count)
        (namespace, _, name), parent, members = qualified.rpartition(SEPARATOR), self.open[-1], dict[str, Any]()
        if namespace == FHIR_NAMESPACE and name[0].isupper():  # In JSON, a resource is the element that holds it.
            members = parent
            members["resourceType"] = name
        elif namespace == FHIR_NAMESPACE:
            value, known = attributes.get("value", members), parent.get(name)
            if isinstance(known, list):
                known.append(value)
            else:
                parent[name] = [known, value] if known is not None else [value] if name in _LISTS else value
        self.open.append(members)

    def text(self, _: str) -> None:
        pass

    def end(self, _: str) -> None:
        self.open.pop()
