"""One trace follows a read from the caller through the gateway to the commit, and holds nothing personal."""

import json
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import httpx2
import pytest
import trio
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

from bench.gateway.day import Day
from bench.gateway.hospital import made, small_server, standing
from bench.gateway.replay import Replay
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES
from p2pledger.demo.participants import MEMBERS
from tests.processes.hospital.readers import WILL

pytestmark = [pytest.mark.system, pytest.mark.extended("hospital")]
TRACE, CALLER = "12" * 16, "34" * 8


@contextmanager
def collector():
    bodies = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(self.rfile.read(int(self.headers["Content-Length"])))
            self.send_response(200)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", bodies
        finally:
            server.shutdown()


def spans_in(bodies):
    resources = [one for body in bodies[:] for one in ExportTraceServiceRequest.FromString(body).resource_spans]
    spans = [span for one in resources for scope in one.scope_spans for span in scope.spans]
    return {span.span_id.hex(): span for span in spans if span.trace_id.hex() == TRACE}


def paths_in(bodies):
    spans = spans_in(bodies)

    def path(key):
        return f"{path(spans[key].parent_span_id.hex())} > {spans[key].name}" if key in spans else key

    return set(map(path, spans))


async def test_a_trace_reaches_from_the_caller_to_the_commit(tmp_path, monkeypatch):
    day = Day(7, 1, 1, 0)
    [patient], [who] = day.charts, day.staff
    with collector() as (url, bodies), Cluster.create(tmp_path / "consortium", MEMBERS, params=RULES) as cluster:
        monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", url)
        monkeypatch.setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
        await cluster.start()
        await cluster.wait_ready()
        upstream = await small_server(tmp_path, [day.charts[patient].bundle])
        with standing(await made(cluster, tmp_path, upstream)) as hospital:
            hospital.staff({who: "physician"})
            await hospital.start()
            account = cluster.wallet(hospital.member).account
            async with open_ledger(cluster.founding, cluster.addresses(), account) as ledger:
                await hospital.enter(ledger, [patient])
                await Replay(day, hospital, ledger).decide({patient: WILL})
            headers = {
                "Authorization": f"Bearer {hospital.token(who)}",
                "traceparent": f"00-{TRACE}-{CALLER}-01",
                "tracestate": f"ehr={patient}",
                "baggage": f"user={who}",
            }
            async with httpx2.AsyncClient(trust_env=False, timeout=60) as http:
                answer = await http.get(f"{hospital.gateways[0].url}/r4/Observation?patient={patient}", headers=headers)
            assert json.loads(answer.content)["entry"]
            expected = {f"{CALLER} > /{{type}} > {path}" for path in ("HTTP", "vault-service", "submit > commit")}
            with trio.move_on_after(60):
                while not expected <= paths_in(bodies):
                    await trio.sleep(0.1)
    assert expected <= paths_in(bodies)
    sent = b"".join(bodies)
    assert not [text for text in (patient, who, "Observation") if text.encode() in sent]
    keys = {attribute.key for span in spans_in(bodies).values() for attribute in span.attributes}
    assert keys <= {"http.response.status_code", "p2pledger.block.transactions", "error.type"}
