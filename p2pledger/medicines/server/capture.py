"""The EPCIS capture interface, which validates a whole document and then captures it in a background job.

The ledger cannot roll back, so jobs only support the error behaviour `proceed`. Jobs are kept in memory. If a restart
loses one, the client sends the document again, and each event is still carried out only once.
"""

import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, TypeAlias
from urllib.parse import quote

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from p2pledger.medicines.capture_job import CaptureOutcome
from p2pledger.medicines.epcis.documents import BYTES_MAX, CONTEXT, EVENTS_MAX, EpcisDocument, fields_of
from p2pledger.medicines.epcis.event_hash import event_id
from p2pledger.medicines.epcis.events import Event
from p2pledger.medicines.epcis.xml import parse_json_or_xml
from p2pledger.medicines.server.problems import EpcisProblem, body_of, not_found, problem_of
from p2pledger.primitives.errors import InvalidInput, Refused, Unavailable

Steps: TypeAlias = Iterator[CaptureOutcome]
"""A blocking iterator that captures one EPCIS event on each iteration."""
Planner: TypeAlias = Callable[[Sequence[Event], Mapping[str, str]], Steps]
"""A function that takes EPCIS events and request parameters, and returns an iterator that captures the events.

For invalid input it raises InvalidInput before anything is captured.
"""

WAITING_MAX, JOBS_MAX, ERRORS_MAX = 8, 1_000, 100
BEHAVIOUR = "GS1-Capture-Error-Behaviour"
CAPTURE_HEADERS = {
    BEHAVIOUR: "proceed",
    "GS1-EPCIS-Capture-Limit": str(EVENTS_MAX),
    "GS1-EPCIS-Capture-File-Size-Limit": str(BYTES_MAX),
}
_TYPES = ("application/json", "application/ld+json", "application/xml", "text/xml")


class EpcisCaptureHandler:
    """The handler of capture requests. Jobs run one at a time, in the order in which they were accepted."""

    def __init__(self, plan: Planner, now: Callable[[], str]) -> None:
        self._plan, self._now = plan, now
        self._jobs: dict[str, dict[str, Any]] = {}
        self._reading = trio.Semaphore(2)
        self._accept, self._waiting = trio.open_memory_channel[tuple[dict[str, Any], Steps, trio.Event]](WAITING_MAX)

    async def run(self) -> None:
        """Run the accepted jobs until cancelled."""
        async for job, steps, done in self._waiting:
            try:
                while step := await trio.to_thread.run_sync(next, steps, None):
                    if isinstance(step.result, Refused):
                        _fail(job, problem_of(step.result).body | {"instance": event_id(step.event)})
                    elif step.note and (warning := f"{step.event.biz_step}: {step.note}") not in job["warnings"]:
                        job["warnings"][ERRORS_MAX - 1 :] = [warning]
            except Exception as error:  # Report it in the job, so that one document cannot stop the other jobs.
                _fail(job, problem_of(error).body | {"title": "The job was interrupted: send the document again"})
            job |= {"running": False, "finishedAt": self._now()}
            done.set()

    async def post_document(self, request: Request) -> Response:
        """Accept a document, and reply with the location of its job."""
        if request.headers.get(BEHAVIOUR, "proceed") != "proceed":
            raise EpcisProblem(
                501, "ImplementationException", f"the ledger cannot roll back, so {BEHAVIOUR} must be proceed"
            )
        job, _ = self._begin(*await self._read(request))
        return Response(status_code=202, headers={"Location": f"/capture/{job['captureID']}", BEHAVIOUR: "proceed"})

    async def post_event(self, request: Request) -> Response:
        """Capture a single event, and reply once the ledger has decided."""
        document, steps = await self._read(request)
        events = document.events
        if len(events) != 1:
            raise InvalidInput(f"/events takes one event, not {len(events)}: documents go to /capture")
        job, done = self._begin(document, steps)
        await done.wait()
        if not job["success"]:
            return JSONResponse(job["errors"][0], job["errors"][0]["status"], media_type="application/problem+json")
        name = event_id(events[0])
        fields = {"@context": [CONTEXT, events[0].context], **fields_of(events[0]), "eventID": name}
        return JSONResponse(fields, 201, {"Location": f"/events/{quote(name, safe='')}"})

    async def jobs(self, request: Request) -> Response:
        """List the recent jobs."""
        return JSONResponse(list(self._jobs.values()))

    async def job(self, request: Request) -> Response:
        """Reply with the status of one job."""
        if request.path_params["name"] not in self._jobs:
            raise not_found("job: send the document again")
        return JSONResponse(self._jobs[request.path_params["name"]], headers={BEHAVIOUR: "proceed"})

    async def _read(self, request: Request) -> tuple[EpcisDocument, Steps]:
        if request.headers.get("content-type", "").partition(";")[0].strip().lower() not in _TYPES:
            raise EpcisProblem(415, "UnsupportedMediaTypeException", f"Content-Type must be one of {', '.join(_TYPES)}")
        async with self._reading:
            data = await body_of(request, BYTES_MAX, "CaptureLimitExceededException")
            document = await trio.to_thread.run_sync(parse_json_or_xml, data)
            return document, await trio.to_thread.run_sync(self._plan, document.events, request.query_params)

    def _begin(self, document: EpcisDocument, steps: Steps) -> tuple[dict[str, Any], trio.Event]:
        name, done = secrets.token_hex(16), trio.Event()
        job = {
            "captureID": name,
            "createdAt": self._now(),
            "running": True,
            "success": True,
            "captureErrorBehaviour": "proceed",
            "errors": [],
            "warnings": document.warnings,
        }
        try:
            self._accept.send_nowait((job, steps, done))
        except trio.WouldBlock as error:
            raise Unavailable(f"{WAITING_MAX} documents are already waiting; send this one again later") from error
        self._jobs[name] = job
        if len(self._jobs) > JOBS_MAX:
            del self._jobs[next(iter(self._jobs))]
        return job, done


def _fail(job: dict[str, Any], problem: Mapping[str, Any]) -> None:
    """Mark a job as failed. It keeps its first errors and its last one."""
    job["success"] = False
    job["errors"][ERRORS_MAX - 1 :] = [problem]
