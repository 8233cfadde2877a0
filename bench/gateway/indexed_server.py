"""Run the demo's FHIR server with indexes, so that long charts can be measured without Java. It must not be written to.

`python -m bench.gateway.indexed_server FILE PORT` serves a JSON list of resources.
"""

import json
import sys
from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import lru_cache
from pathlib import Path

import trio
from anycorn.config import Config
from starlette.requests import Request

from bench.gateway.weekly_charts import Resource
from p2pledger.demo.r4_server import CONTROLS, R4Server
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.references import targets_in
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.server import serve_at


class IndexedServer(R4Server):
    """Finds ids and references in an index, and keeps the results of recent searches."""

    def __init__(self, resources: Iterable[Resource] = ()) -> None:
        super().__init__()
        for one in resources:
            self.put(one)
        self._of_type, self._index = lru_cache(None)(self._list), lru_cache(None)(self._build_index)
        self._results = lru_cache(1_024)(self._evaluate)

    def matches(self, request: Request) -> Sequence[ExtractedResource]:
        filters = tuple(pair for pair in request.query_params.multi_items() if pair[0] not in CONTROLS)
        return self._results(request.path_params["type"], filters)

    def _evaluate(self, kind: str, filters: tuple[tuple[str, str], ...]) -> list[ExtractedResource]:
        found, known = self._of_type(kind), PARAMETERS.get(kind, {})
        indexed = [(name, value) for name, value in filters if name == "_id" or (name in known and known[name].targets)]
        if indexed:
            places = set.intersection(*(self._places(kind, *pair) for pair in indexed))
            found = [found[place] for place in sorted(places)]
        return LocalSearch.of(kind, [x for x in filters if x not in indexed]).results(found, lambda one: one.resource)

    def _places(self, kind: str, name: str, value: str) -> set[int]:
        return set[int]().union(*(self._index(kind, name).get(one.rpartition("/")[2], ()) for one in value.split(",")))

    def _list(self, kind: str) -> list[ExtractedResource]:
        return [one for (own, _), one in self.records.items() if own == kind]

    def _build_index(self, kind: str, name: str) -> dict[str, set[int]]:
        index = defaultdict[str, set[int]](set)
        for place, one in enumerate(self._of_type(kind)):
            targets = [(kind, one.resource["id"])] if name == "_id" else targets_in(one, PARAMETERS[kind][name], None)
            for _, identifier in targets:
                index[identifier].add(place)
        return index


if __name__ == "__main__":
    config = Config()
    config.bind, config.accesslog, config.errorlog = [f"127.0.0.1:{sys.argv[2]}"], None, None
    trio.run(serve_at, IndexedServer(json.loads(Path(sys.argv[1]).read_bytes())).app(), config)
