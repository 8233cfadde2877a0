"""Run chosen seeds of the privacy test. The first new finding ends the run with status 1.

python -m tests.privacy                                    the long run: every seed in every mode
python -m tests.privacy --cpu-minutes 10                   as much of it as fits, the most telling cases first
python -m tests.privacy --mode overlay,merged --seeds 0-49
python -m tests.privacy --mode vault --seeds 17 --shrink   replay a failure, and print a smaller case that has it
"""

import argparse
import sys
import time
from collections.abc import Sequence

from tests.peers.vendors.mocks import MOCKS
from tests.privacy.campaign import LONG_RUN, run_seed, turn_of
from tests.privacy.coverage import Coverage, untested_routes
from tests.privacy.pairs import PairCounts
from tests.privacy.report import describe_case, explain
from tests.privacy.runner import shrink


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(
        "python -m tests.privacy", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--mode", type=_modes, default=[*LONG_RUN], help=f"some of {','.join(LONG_RUN)}")
    parser.add_argument("--seeds", type=_seeds, help="such as 7 or 0-49,60; by default those of the long run")
    parser.add_argument(
        "--vendor", choices=MOCKS, default="", help="put this vendor's mock before the upstream servers"
    )
    parser.add_argument("--shrink", action="store_true", help="print a smaller case that fails in the same way")
    parser.add_argument("--verbose", action="store_true", help="print every case with its answers")
    parser.add_argument("--cpu-minutes", type=float, help="stop after this much CPU time")
    options = parser.parse_args(arguments)
    coverage, pairs = {mode: Coverage(mode) for mode in options.mode}, PairCounts()
    runs = [(mode, seed) for mode in options.mode for seed in options.seeds or range(LONG_RUN[mode])]
    runs.sort(key=lambda run: turn_of(*run))
    for done, (mode, seed) in enumerate(runs, 1):
        result = run_seed(mode, seed, options.vendor)
        if result.new and options.shrink:
            print(f"{explain(result)}\n\nShrinking ...", flush=True)
            result = shrink(result)
        if options.verbose or (result.new and options.shrink):
            print(describe_case(result))
        if result.new:
            print(f"Case {done} of {len(runs)} has failed.\n{explain(result)}")
            return 1
        coverage[mode].add(result)
        pairs.add(result.judge.transcript)
        if options.cpu_minutes is not None and time.process_time() > 60 * options.cpu_minutes:
            print(f"{pairs}\n{done} of {len(runs)} cases have passed in the time")
            return 0
        if done % 20 == 0:
            print(f"{done} of {len(runs)} cases have passed", file=sys.stderr, flush=True)
    print(*coverage.values(), pairs, sep="\n")
    untested = untested_routes([*coverage.values()])
    if untested and options.seeds is None:
        print("These routes never met a hidden record:", *untested, sep="\n  ")
        return 1
    if pairs.missing() and options.seeds is None and {*options.mode} == LONG_RUN.keys():
        print("These features never met:", *pairs.missing(), sep="\n  ")
        return 1
    return 0


def _modes(text: str) -> list[str]:
    if not set(text.split(",")) <= LONG_RUN.keys():
        raise ValueError(text)
    return text.split(",")


def _seeds(text: str) -> list[int]:
    spans = (part.split("-") for part in text.split(","))
    return [seed for span in spans for seed in range(int(span[0]), int(span[-1]) + 1)]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
