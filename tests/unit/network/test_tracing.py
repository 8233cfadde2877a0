"""Spans form one tree for each request, and record no text from outside."""

import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter

from p2pledger.network import tracing
from p2pledger.network.trace_api import TraceCommits
from p2pledger.node.client_port import commit_spans

PARENT = f"00-{'12' * 16}-{'34' * 8}-01"


@pytest.fixture
def finished(monkeypatch):
    exporter, provider = InMemorySpanExporter(), TracerProvider(shutdown_on_exit=False)
    provider.add_span_processor(SimpleSpanProcessor(exporter))
    monkeypatch.setattr(tracing, "_tracers", [provider.get_tracer("test")])
    return exporter.get_finished_spans


def test_a_failure_is_recorded_by_its_type_alone(finished):
    with pytest.raises(KeyError), tracing.request_span("read", PARENT), tracing.call_span("HTTP"):
        raise KeyError("Patient/1001")
    call, request = finished()
    assert (call.parent.span_id, request.parent.span_id) == (request.context.span_id, 0x3434343434343434)
    assert dict(call.attributes) == {"error.type": "KeyError"}
    assert "Patient" not in call.to_json() + request.to_json()


def test_unsampled_requests_and_background_calls_leave_no_span(finished):
    with tracing.call_span("HTTP"), tracing.request_span("read", PARENT[:-1] + "0"), tracing.call_span("HTTP"):
        assert tracing.current_traceparent() == ""
    assert not finished()


def test_a_malformed_parent_begins_a_new_trace(finished):
    with tracing.request_span("read", "Patient/1001"):
        pass
    assert [span.parent for span in finished()] == [None]


def test_a_node_bounds_the_spans_of_transactions_that_never_come(finished, monkeypatch):
    monkeypatch.setattr(commit_spans, "OPEN_MAX", 3)
    spans = commit_spans.CommitSpans()
    for number in range(3):
        spans.begin(TraceCommits(0, PARENT, (bytes([number, 0] * 16), bytes([number, 1] * 16))), 0)
    spans.expire(commit_spans.TIMEOUT_MS - 1)
    assert not finished()
    spans.expire(commit_spans.TIMEOUT_MS)
    assert [span.attributes["error.type"] for span in finished()] == ["timeout"] * 3
