"""Combine the metrics of a gateway's workers, so that they look like those of one process."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families


@dataclass(frozen=True, slots=True)
class CombinedMetrics:
    """A Prometheus collector over each worker's exposition. Values are added up, except for times and flags."""

    expositions: Sequence[str]

    def collect(self) -> Iterator[Metric]:
        families: dict[str, list[Metric]] = {}
        for text in self.expositions:
            for family in text_string_to_metric_families(text):
                families.setdefault(family.name, []).append(family)
        return map(_combined, families.values())


def _combined(parts: Sequence[Metric]) -> Metric:
    whole = Metric(parts[0].name, parts[0].documentation, parts[0].type)
    series: dict[tuple[str, frozenset[tuple[str, str]]], list[float]] = {}
    for sample in (sample for part in parts for sample in part.samples):
        series.setdefault((sample.name, frozenset(sample.labels.items())), []).append(sample.value)
    for (name, labels), values in series.items():
        value = (
            min(values)
            if name.endswith(("_created", "_success_timestamp_seconds"))
            else max(values)
            if name.endswith(("_degraded", "_failing_seconds"))
            else sum(values)
        )
        whole.add_sample(name, dict(labels), value)
    return whole
