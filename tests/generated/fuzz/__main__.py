"""Every decoder in turn, for hours: `python -m tests.generated.fuzz --minutes 60`.

Ends with status 1 if an input has broken a decoder. It lies in `build/fuzz/found`: mend the decoder, and keep the file
in `tests/generated/fuzz/found` under a name that says what it was.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

from tests.generated.fuzz.decoders import decoders
from tests.generated.fuzz.judging import Unsound, judge, little_memory


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.generated.fuzz", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0, help="for all decoders together")
    parser.add_argument("--jobs", type=int, default=os.cpu_count() or 1, help="decoders at the same time")
    parser.add_argument("--decoder", action="append", choices=decoders(), metavar="NAME", help="only this one")
    parser.add_argument("--replay", type=Path, nargs="+", metavar="FILE", help="judge what was found once more")
    arguments = parser.parse_args()
    if arguments.replay:
        return replay(arguments.replay)
    names = arguments.decoder or list(decoders())
    command = [sys.executable, "-m", "tests.generated.fuzz.guided", str(arguments.minutes)]
    shares = [names[job :: arguments.jobs] for job in range(arguments.jobs)]
    running = [
        subprocess.Popen([*command, str(job), *share], stderr=subprocess.DEVNULL)  # Atheris names each module there
        for job, share in enumerate(shares)
        if share
    ]
    return max(process.wait() for process in running)


def replay(paths: list[Path]) -> int:
    """Each file is named after its decoder."""
    broken = 0
    for path in paths:
        try:
            with little_memory():
                refused = judge(decoders()[path.name.partition("--")[0]], path.read_bytes())
            print(f"{path}: {'refused' if refused else 'taken'}")
        except Unsound as error:
            broken += 1
            print(f"{path}: {error}")
    return int(broken > 0)


if __name__ == "__main__":
    sys.exit(main())
