"""Enter private namespaces, and follow the guides there: `python -m tests.processes.operator_guides FOLDER`, as
root.
"""

import os
import sys
from pathlib import Path

_ISOLATED = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")


def main():
    if os.getpid() != 1 or "OPERATORS" not in os.environ:
        command = [*_ISOLATED, sys.executable, "-m", __package__, *sys.argv[1:]]
        os.execvpe(command[0], command, {"PATH": os.environ["PATH"], "OPERATORS": "1"})

    from tests.processes.operator_guides.scenario import run

    (folder,) = map(Path, sys.argv[1:])
    os.umask(0o022)
    folder.mkdir(0o700, parents=True, exist_ok=True)
    run(folder.resolve())


main()
