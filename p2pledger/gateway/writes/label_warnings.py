"""Warn a writer whose record is hidden only because the gateway does not understand its security label.

The warning depends on nothing but what the writer sent, so it reveals nothing about the chart.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import trio

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.files.binary import NO_FILES, Files
from p2pledger.health.fhir.code_tables import CodeTable, judge, tag_labels
from p2pledger.health.fhir.file_contents import findings_in
from p2pledger.health.fhir.resources import objects_in
from p2pledger.health.fhir.sensitivity import has_only_unknown_labels
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.errors import Unavailable


@dataclass(frozen=True, slots=True)
class LabelWarnings:
    """Looks at records that have been written. The write has succeeded, so nothing here may fail."""

    policy: Callable[[], LabellingPolicy] = LabellingPolicy

    async def hidden_among(self, sent: Sequence[bytes], files: Files = NO_FILES) -> list[int]:
        """Return the positions of the resources and patches that restrict a record for that reason and no other."""
        places = [place for place, data in enumerate(sent) if b"security" in data or b'data"' in data]
        if not places:
            return []
        return await trio.to_thread.run_sync(lambda: [one for one in places if self._is_hidden(sent[one], files)])

    def tables(self) -> Sequence[CodeTable]:
        """Return the hospital's label tables, or the built-in ones while those are unusable."""
        try:
            return self.policy().tables
        except Unavailable:
            return LabellingPolicy().tables

    def _is_hidden(self, data: bytes, files: Files) -> bool:
        tables = self.tables()
        try:
            parts = [*_parts(data, files)]
            is_unknown = has_only_unknown_labels({"contained": parts}, tag_labels(tables))
            return is_unknown and not any(judge(part, tables)[0] for part in parts)
        except ValueError, RecursionError:
            return False


def _parts(data: bytes, files: Files) -> Iterator[Mapping[str, Any]]:
    """Yield the resource and the findings in its files, or the security labels that a patch adds."""
    sent = json.loads(data)
    if not isinstance(sent, dict) or sent.get("resourceType") == "Parameters":
        operations = sent.get("parameter") if isinstance(sent, dict) else sent
        for operation in operations if isinstance(operations, list) else ():
            if "security" in json.dumps(operation):
                yield {"securityLabel": [one for one, _ in objects_in(operation) if "code" in one]}
        return
    yield sent
    if (file := files.get(str(sent.get("data")))) is not None:
        yield file.findings.coded
    elif "resourceType" in sent:
        yield from (one.coded for one in findings_in(ExtractedResource(0, data, sent)))
