"""Run commands and scripts of the release in the folder that is the first argument, each in a forked process.

Each line of input is [arguments, environment]. Each line of output is [status, stdout, stderr].
"""

import json
import os
import pkgutil
import runpy
import signal
import sys
import tempfile
import traceback
import warnings
from importlib import import_module

import p2pledger
from p2pledger.cli.main import main

SECONDS_MAX = 240


def preload() -> None:
    for package in ("p2pledger.client", "p2pledger.cli"):
        for module in pkgutil.walk_packages(import_module(package).__path__, f"{package}."):
            import_module(module.name)


def execute(arguments: list[str]) -> int:
    try:
        if arguments[0].endswith(".py"):
            sys.argv = arguments
            runpy.run_path(arguments[0], run_name="__main__")
        else:
            main(arguments)
    except SystemExit as end:
        return int(end.code or 0)
    except BaseException:
        traceback.print_exc()
        return 1
    return 0


def run(arguments: list[str], environ: dict[str, str]) -> list[object]:
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        if (child := os.fork()) == 0:
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(out.fileno(), 1)
            os.dup2(err.fileno(), 2)
            os.environ.update(environ)
            signal.alarm(SECONDS_MAX)
            status = execute(arguments)
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(status)
        status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        out.seek(0)
        err.seek(0)
        return [status, out.read(), err.read()]


if __name__ == "__main__":
    assert p2pledger.__file__.startswith(sys.argv[1]), f"this is not the release, but {p2pledger.__file__}"
    warnings.simplefilter("ignore", DeprecationWarning)
    preload()
    for line in sys.stdin:
        print(json.dumps(run(*json.loads(line))), flush=True)
