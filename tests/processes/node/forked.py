"""Run a p2pledger command in its own process, without paying for Python's imports each time.

Importing takes longer than most commands do, and the process tests run hundreds of them. So each command is forked from
a server process that has already imported the package and has done nothing else. The demo tests, the nodes and
some commands still start a new interpreter, which is what shows a missing or circular import.
"""

import multiprocessing
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

import trio

import p2pledger
from p2pledger.cli.main import main

_PACKAGE = Path(p2pledger.__file__).parent
_PRELOADED = [
    ".".join(path.relative_to(_PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
    for folder in ("cli", "client", "custodian", "records", "wallet")
    for path in sorted((_PACKAGE / folder).rglob("*.py"))
    if path.parent.name not in ("scim", "terminology")  # Their libraries are slow to import, and rarely needed.
]
_CONTEXT = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload([__name__, *_PRELOADED])
_STREAMS = ("stdin", "stdout", "stderr")


async def run_forked(arguments: Sequence[str], stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
    """Run `p2pledger ARGUMENTS` in our environment and working directory, and return its status and output."""
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        for stream in _STREAMS:
            (folder / stream).write_bytes(stdin if stream == "stdin" else b"")
        process = _CONTEXT.Process(target=_run, args=(list(arguments), folder, dict(os.environ)))
        await trio.to_thread.run_sync(process.start)
        try:
            await trio.lowlevel.wait_readable(process.sentinel)
        except BaseException:
            process.kill()
            raise
        finally:
            process.join()
        stdout, stderr = (folder / "stdout").read_bytes(), (folder / "stderr").read_bytes()
    return subprocess.CompletedProcess(arguments, process.exitcode, stdout, stderr)


def _run(arguments: list[str], folder: Path, environ: dict[str, str]) -> None:
    os.setsid()  # Without a controlling terminal, prompts read from stdin.
    os.environ.clear()
    os.environ.update(environ)
    os.dup2(os.open(folder / "stdout", os.O_WRONLY), 1)
    os.dup2(os.open(folder / "stderr", os.O_WRONLY), 2)
    with (folder / "stdin").open() as sys.stdin:
        main(arguments)
