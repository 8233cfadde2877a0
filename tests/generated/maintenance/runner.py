"""Run sequences side by side, each in a process group of its own, on a copy of a consortium that was founded once."""

import json
import os
import resource
import shutil
import signal
import tempfile
import time
import traceback
from contextlib import chdir, redirect_stdout, suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path

from tests.generated.maintenance.processes import Failure, fork, preload, set_timers
from tests.generated.maintenance.sequence import Outcome, first_version, found, has_shared_stores


class Slot:
    """A place for one sequence at a time. Homes and the chain name its folder and ports, so it founds for itself."""

    def __init__(self, root, core):
        self._root, self._core = root, core
        self._folder = root / "sequence"
        self._worlds = {}
        self.seed = None

    def start(self, seed, work):
        """Start a sequence, and return the id of its process."""
        self.seed, kind = seed, (first_version(seed), has_shared_stores(seed))
        founded = self._root / "version-{}-{}".format(*kind)
        if kind not in self._worlds:
            self._folder.mkdir(0o700, parents=True)
            with chdir(self._folder), open("transcript", "w") as file, redirect_stdout(file):
                self._worlds[kind] = found(*kind)
            self._folder.rename(founded)
        shutil.copytree(founded, self._folder)
        with (self._folder / "transcript").open("a") as file:
            return fork(partial(self._run, work, self._worlds[kind]), file, file)

    def _run(self, work, world):
        os.setsid()  # Without a controlling terminal, prompts read from stdin.
        os.sched_setaffinity(0, [self._core])  # Processes that keep waking each other are cheaper on one core.
        os.chdir(self._folder)
        outcome, began_s = Outcome(self.seed), time.monotonic()
        try:
            work(world, outcome)
        except Failure as failure:
            outcome.failure = str(failure)
            traceback.print_exc()
        except Exception:
            outcome.failure = traceback.format_exc()
        usages = [resource.getrusage(whose) for whose in (resource.RUSAGE_SELF, resource.RUSAGE_CHILDREN)]
        outcome.cpu_s, outcome.wall_s = sum(one.ru_utime + one.ru_stime for one in usages), time.monotonic() - began_s
        Path("outcome.json").write_text(json.dumps(asdict(outcome)))

    def collect(self):
        """Return the outcome of the sequence that has ended, and its folder, which the caller must delete."""
        folder = self._folder.rename(tempfile.mkdtemp(prefix=f"orders-{self.seed}-"))
        file = folder / "outcome.json"
        if not file.exists():
            return Outcome(self.seed, failure="its process was killed"), folder
        return Outcome(**json.loads(file.read_text())), folder


def run_all(seeds, work, jobs):
    """Call `work` with a world and an outcome for each seed. Yield the outcomes, with their folders, as they end."""
    for name in [name for name in os.environ if name.startswith("P2PLEDGER_")]:
        del os.environ[name]
    set_timers()
    preload()
    waiting, running, cores = [*seeds], {}, sorted(os.sched_getaffinity(0))
    with tempfile.TemporaryDirectory(prefix="orders-") as root:
        free = [Slot(Path(root, str(number)), cores[number % len(cores)]) for number in range(jobs)]
        try:
            while waiting or running:
                while waiting and free:
                    slot = free.pop()
                    running[slot.start(waiting.pop(0), work)] = slot
                pid, _ = os.wait()
                _kill_group(pid)
                free.append(running.pop(pid))
                yield free[-1].collect()
        finally:
            for pid in running:
                _kill_group(pid)


def _kill_group(pid):
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
