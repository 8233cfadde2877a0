"""The reference of Prometheus metrics, from the registries that the daemons serve."""

import ast
from collections.abc import Iterator

from prometheus_client.registry import Collector

from docs.generate import source
from docs.generate.markdown import one_line, table
from p2pledger.custodian.daemon import VaultMetrics
from p2pledger.hospital.findings import FindingsMetric
from p2pledger.network.port import ClientCounters
from p2pledger.node.monitoring.metrics import make_metrics
from p2pledger.service.jobs import JobBoard

_HEADINGS = ["Metric", "Type", "Labels", "Meaning"]


def page() -> list[str]:
    """List the metrics of node, vault service, gateway and HTTP API."""
    node = make_metrics()
    node.node_info.labels("", "", "")  # A metric shows its labels only once it has a sample.
    vault = [*_rows(VaultMetrics(ClientCounters(), lambda: 0)), *_rows(FindingsMetric())]
    return [
        "# Metrics",
        "Each daemon serves Prometheus metrics at `/metrics` on its ops port, which listens on loopback only. "
        "[Alert rules](../../configs/alerts/p2pledger.yml) and Grafana dashboards for the "
        "[node](../../configs/dashboards/node.json) and the [gateway](../../configs/dashboards/gateway.json) are "
        "included.",
        "## Node",
        "The ops port is `ops.listen`.",
        table(_HEADINGS, _rows(node.registry)),
        "## Every service",
        table(_HEADINGS, _rows(JobBoard())),
        "## Vault service",
        "The ops port is `vault.ops_listen`.",
        table(_HEADINGS, vault),
        "## Gateway",
        "The ops port is `ops_listen`.",
        table(_HEADINGS, _declared_rows("gateway")),
        "## HTTP API",
        "The ops port is `--ops-listen`.",
        table(_HEADINGS, _declared_rows("sdk/server")),
    ]


def _rows(collector: Collector) -> Iterator[list[str]]:
    for metric in collector.collect():
        labels = sorted({label for sample in metric.samples for label in sample.labels} - {"le"})
        name = metric.name + ("_total" if metric.type == "counter" else "")
        yield _row(name, metric.type, labels, metric.documentation)


def _declared_rows(package: str) -> Iterator[list[str]]:
    """Read a service's metrics from its source, because only a running service has a registry."""
    for _, call in source.calls(package):
        if any(keyword.arg == "registry" for keyword in call.keywords) and call.args:
            kind = ast.unparse(call.func).lower()
            if kind in ("gauge", "counter", "histogram"):
                name, text, *labels = map(ast.literal_eval, call.args)
                yield _row(name + ("_total" if kind == "counter" else ""), kind, list(*labels), text)


def _row(name: str, kind: str, labels: list[str], text: str) -> list[str]:
    return [f"`{name}`", kind, ", ".join(f"`{label}`" for label in labels), one_line(text)]
