"""The EPCIS capture interface, which validates a whole document and then captures it in a background job.

The ledger cannot roll back, so jobs only support the error behaviour `proceed`. Any server can report a job
(`jobs.py`), but only the one that accepted it has its document. If that server stops, the job fails. The client then
sends the document again, and each event is still carried out only once.
"""

import math
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from typing import TypeAlias
from urllib.parse import quote

import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response

from p2pledger.applications.medicines.capture_job import CaptureOutcome
from p2pledger.applications.medicines.epcis.documents import BYTES_MAX, CONTEXT, EVENTS_MAX, EpcisDocument, fields_of
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.epcis.events import Event
from p2pledger.applications.medicines.epcis.xml import parse_json_or_xml
from p2pledger.applications.medicines.server.jobs import ERRORS_MAX, REPORT_EVERY_S, CaptureJobs, Job, fail, interrupt
from p2pledger.applications.medicines.server.problems import EpcisProblem, body_of, not_found, problem_of
from p2pledger.custodian.service.database import Tables
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, Refused, StoreError, Unavailable
from p2pledger.service.http.problems import problem_response

Steps: TypeAlias = Iterator[CaptureOutcome]
"""A blocking iterator that captures one EPCIS event on each iteration."""
Planner: TypeAlias = Callable[[Sequence[Event], Mapping[str, str]], Steps]
"""A function that takes EPCIS events and request parameters, and returns an iterator that captures the events.

For invalid input it raises InvalidInput before anything is captured.
"""

WAITING_MAX = 8
_POLL_S = 0.1
BEHAVIOUR = "GS1-Capture-Error-Behaviour"
CAPTURE_HEADERS = {
    BEHAVIOUR: "proceed",
    "GS1-EPCIS-Capture-Limit": str(EVENTS_MAX),
    "GS1-EPCIS-Capture-File-Size-Limit": str(BYTES_MAX),
}
_TYPES = ("application/json", "application/ld+json", "application/xml", "text/xml")


class EpcisCaptureHandler:
    """The handler of capture requests. The jobs of all servers run one at a time, in the order of acceptance."""

    def __init__(self, plan: Planner, now: Callable[[], str], tables: Tables) -> None:
        self._plan, self._now, self.tables, self._jobs = plan, now, tables, CaptureJobs(tables)
        self._own: dict[str, Job] = {}
        """This server's jobs, until their end has been stored."""
        self._reading, self._accepting, self._reporting = trio.Semaphore(2), trio.Lock(), trio.Lock()
        self._accept, self._waiting = trio.open_memory_channel[tuple[Job, Steps, trio.Event]](WAITING_MAX)

    async def run(self) -> None:
        """Run the accepted jobs until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._report_always)
            async for job, steps, done in self._waiting:
                try:
                    await self._carry_out(job, steps)
                except Exception as error:  # Report it in the job, so that one document cannot stop the other jobs.
                    interrupt(job, error)
                job |= {"running": False, "finishedAt": self._now()}
                await self._report()
                done.set()

    async def _carry_out(self, job: Job, steps: Steps) -> None:
        while not await trio.to_thread.run_sync(self._jobs.is_next, job["captureID"]):
            await trio.sleep(_POLL_S)
        # A server that was silent for long has lost its place in the order, but may still be at work.
        async with self.tables.locks.hold("medicine captures", wait_s=math.inf):
            while step := await trio.to_thread.run_sync(next, steps, None):
                if isinstance(step.result, Refused):
                    fail(job, problem_of(step.result).body | {"instance": event_id(step.event)})
                elif step.note and (warning := f"{step.event.biz_step}: {step.note}") not in job["warnings"]:
                    job["warnings"][ERRORS_MAX - 1 :] = [warning]

    async def _report_always(self) -> None:
        while True:
            await trio.sleep(REPORT_EVERY_S)
            await self._report()

    async def _report(self) -> None:
        """Store the state of this server's jobs. If that fails, the next report makes up for it."""
        async with self._reporting:
            with suppress(StoreError):
                if jobs := deepcopy([*self._own.values()]):
                    await trio.to_thread.run_sync(self._jobs.update, jobs)
                for job in jobs:
                    if not job["running"]:
                        del self._own[job["captureID"]]

    async def post_document(self, request: Request) -> Response:
        """Accept a document, and reply with the location of its job."""
        if request.headers.get(BEHAVIOUR, "proceed") != "proceed":
            raise EpcisProblem(
                501, "ImplementationException", f"the ledger cannot roll back, so {BEHAVIOUR} must be proceed"
            )
        job, _ = await self._begin(*await self._read(request))
        return Response(status_code=202, headers={"Location": f"/capture/{job['captureID']}", BEHAVIOUR: "proceed"})

    async def post_event(self, request: Request) -> Response:
        """Capture a single event, and reply once the ledger has decided."""
        document, steps = await self._read(request)
        events = document.events
        if len(events) != 1:
            raise InvalidInput(f"/events takes one event, not {len(events)}: documents go to /capture")
        job, done = await self._begin(document, steps)
        await done.wait()
        if not job["success"]:
            return problem_response(job["errors"][0])
        name = event_id(events[0])
        fields = {"@context": [CONTEXT, events[0].context], **fields_of(events[0]), "eventID": name}
        return JSONResponse(fields, 201, {"Location": f"/events/{quote(name, safe='')}"})

    async def jobs(self, request: Request) -> Response:
        """List the recent jobs."""
        return JSONResponse(await trio.to_thread.run_sync(self._jobs.all))

    async def job(self, request: Request) -> Response:
        """Reply with the status of one job."""
        if (job := await trio.to_thread.run_sync(self._jobs.get, request.path_params["name"])) is None:
            raise not_found("job: send the document again")
        return JSONResponse(job, headers={BEHAVIOUR: "proceed"})

    async def _read(self, request: Request) -> tuple[EpcisDocument, Steps]:
        if request.headers.get("content-type", "").partition(";")[0].strip().lower() not in _TYPES:
            raise EpcisProblem(415, "UnsupportedMediaTypeException", f"Content-Type must be one of {', '.join(_TYPES)}")
        async with self._reading:
            data = await body_of(request, BYTES_MAX, "CaptureLimitExceededException")
            document = await trio.to_thread.run_sync(parse_json_or_xml, data)
            return document, await trio.to_thread.run_sync(self._plan, document.events, request.query_params)

    async def _begin(self, document: EpcisDocument, steps: Steps) -> tuple[Job, trio.Event]:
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
        async with self._accepting:  # The channel and the store must have the jobs in the same order.
            if self._accept.statistics().current_buffer_used >= WAITING_MAX:
                raise Unavailable(f"{WAITING_MAX} documents are already waiting; send this one again later")
            await trio.to_thread.run_sync(self._jobs.add, job)
            self._own[name] = job
            self._accept.send_nowait((job, steps, done))
        return job, done


__getattr__ = names_of(__name__)
