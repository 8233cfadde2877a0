"""Measure how much a privacy officer's export delays doctors: `python -m bench.gateway.officer_export`.

The export runs once in the vault service's process, and once in a staff server of its own. It needs `make pages`.
"""

import statistics
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from msgspec.structs import replace

from p2pledger.demo.ports import reserve_any
from p2pledger.demo.reference import charts
from p2pledger.demo.reference.hospital import Hospital
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, open_region
from p2pledger.demo.staff import OFFICER
from p2pledger.portal.staff.officer.log_index import LogFilter, LogIndex

ROWS, PATIENTS = 190_000, 10_000
"""Nearly the largest export that the console makes."""
_READ = "Observation?patient=4711"


def _fill_index(city: Hospital) -> None:
    """Copy one real access into the officer's index many times, which is much faster than making as many."""
    index = LogIndex(next(city.home.glob("access-index-*.db")))
    line, *_ = until(lambda: list(index.lines(LogFilter())), "the read is indexed")
    index.add(replace(line, pid=(row % PATIENTS).to_bytes(16), sequence=row + 1) for row in range(ROWS))


def _report(city: Hospital, title: str, work: Callable[[], object]) -> None:
    began_s, reads_ms, failed = time.monotonic(), list[float](), 0
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(work)
        while not running.done():
            answer = city.read(_READ)
            reads_ms.append(answer.elapsed.total_seconds() * 1000)
            failed += answer.status_code != 200
            time.sleep(0.25)
        running.result()
    print(
        f"{title}: {time.monotonic() - began_s:.0f} s, {len(reads_ms)} reads, {failed} failed, "
        f"median {statistics.median(reads_ms):.0f} ms, slowest {max(reads_ms):.0f} ms"
    )


def main() -> None:
    """Print the latency of a vault's reads while idle, and during each export."""
    plan = Plan(modes=["vault"], settings={"ops.doctor_every_s": 0})
    with tempfile.TemporaryDirectory() as folder, open_region(Path(folder), plan) as region:
        city, apart = region.city, f"127.0.0.1:{reserve_any()}"
        city.keep(charts.plain("4711"))
        city.read(_READ).raise_for_status()
        officer = city.console(OFFICER)
        _fill_index(city)
        city.commands["apart"] = ["portal", "staff", "serve", "--home", city.home, "--listen", apart]
        city.ready_urls["apart"] = f"http://{apart}/livez"
        city.start("apart")
        for _ in range(2):
            _report(city, "no export", lambda: time.sleep(10))
            for title, base in (("in the vault service", city.url("staff")), ("apart", f"http://{apart}")):
                officer.http.base_url = base
                _report(city, title, lambda: officer.post("log-export", search={}).raise_for_status())


if __name__ == "__main__":
    main()
