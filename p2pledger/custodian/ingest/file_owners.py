"""Match each Binary among incoming records with the records whose file it is."""

from collections import defaultdict
from collections.abc import Sequence
from functools import cached_property

from p2pledger.health.fhir.attachments import REPORTS, WITH_FILES, FileLinks, file_addresses, file_id
from p2pledger.health.fhir.identity import name_of, source_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import attached_to


class FileOwners:
    """An index of the records that have files. It is built for the first Binary, since most charts have none."""

    def __init__(self, items: Sequence[ExtractedResource]) -> None:
        self._items = items

    def of(self, item: ExtractedResource) -> list[ExtractedResource]:
        """Return the record that a Binary's `securityContext` names, and then those that point to the Binary."""
        if item.resource_type != "Binary":
            return []
        by_name, by_file = self._places
        places = [by_name[name] for name in attached_to(item.resource) if name in by_name]
        ids = (item.resource.get("id"), item.full_url and file_id(item.full_url))
        places += sorted(place for one in ids if isinstance(one, str) for place in by_file.get(one, ()))
        return [self._items[place] for place in dict.fromkeys(places)]

    def filed_as(self, item: ExtractedResource) -> ExtractedResource:
        """Return the record that gives this one its class, date, authors and encounter.

        A Binary has none of these, so it takes those of its document or report. A consent that excludes the document's
        visit or year then excludes its file too. A record that links to this id on another server is the last resort.
        """
        reports = [one for one in self.of(item) if one.resource_type in REPORTS]
        return min(reports, key=lambda one: _means_another(one, item), default=item)

    @cached_property
    def _places(self) -> tuple[dict[str, int], dict[str, list[int]]]:
        """The positions of the records: by the references that can name them, and by the ids of their files."""
        by_name, by_file = dict[str, int](), defaultdict[str, list[int]](list)
        for place, one in enumerate(self._items):
            if one.resource_type in WITH_FILES:
                names = (f"{one.resource_type}/{one.resource.get('id')}", one.full_url)
                by_name |= dict.fromkeys(filter(None, names) if one.resource_type in REPORTS else (), place)
                for address in file_addresses(one.resource):
                    by_file[file_id(address)].append(place)
        return by_name, by_file


def _means_another(record: ExtractedResource, file: ExtractedResource) -> bool:
    return FileLinks.of(record.resource, source_of(record)).means_another(str(name_of(file)), source_of(file))
