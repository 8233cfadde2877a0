"""Run sequences of maintenance procedures. A failed sequence does not end the run, but makes its exit status 1.

python -m tests.generated.maintenance                                       the long run
python -m tests.generated.maintenance --seeds 0-9 --journal build/orders    skip seeds that passed there; add the others
python -m tests.generated.maintenance --seeds 7 --steps lose:agency,erase:p1   run these steps instead of drawing them
"""

import argparse
import json
import shutil
import signal
import sys
from collections import Counter
from dataclasses import asdict
from functools import partial
from pathlib import Path

from tests.generated.maintenance.failures import FAILURES
from tests.generated.maintenance.procedures import PROCEDURES
from tests.generated.maintenance.runner import run_all
from tests.generated.maintenance.sequence import Outcome, run_sequence

LONG_RUN = range(80)


def main(arguments):
    options = _parser().parse_args(arguments)
    seeds = options.seeds or LONG_RUN
    outcomes = {seed: one for seed, one in _passed(options.journal).items() if seed in seeds}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    work = partial(run_sequence, length=options.length, given=options.steps)
    for outcome, folder in run_all([seed for seed in seeds if seed not in outcomes], work, options.jobs):
        outcomes[outcome.seed] = outcome
        print(describe(outcome), flush=True)
        if outcome.failure or options.keep:
            print(f"  The transcript, logs and homes are in {folder}", flush=True)
        else:
            shutil.rmtree(folder)
        if options.journal:
            with options.journal.open("a") as journal:
                print(json.dumps(asdict(outcome)), file=journal)
    return summarise([*outcomes.values()], is_long=len(seeds) >= len(LONG_RUN))


def _parser():
    parser = argparse.ArgumentParser(
        "python -m tests.generated.maintenance", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seeds", type=_seeds, help="such as 7 or 0-9,20; by default those of the long run")
    parser.add_argument("--length", type=int, default=10, help="the number of procedures in a sequence")
    parser.add_argument("--steps", type=lambda text: [*filter(None, text.split(","))], help="as a failure prints them")
    parser.add_argument("--jobs", type=int, default=2, help="how many sequences run at once")
    parser.add_argument("--journal", type=Path, help="a file of outcomes, which makes a run resumable")
    parser.add_argument("--keep", action="store_true", help="also keep the folders of sequences that pass")
    return parser


def _seeds(text):
    spans = (part.split("-") for part in text.split(","))
    return [seed for span in spans for seed in range(int(span[0]), int(span[-1]) + 1)]


def _passed(journal):
    lines = journal.read_text().splitlines() if journal and journal.exists() else []
    newest = {one.seed: one for one in (Outcome(**json.loads(line)) for line in lines)}
    return {seed: one for seed, one in newest.items() if one.failure is None}


def describe(outcome):
    """Describe a sequence and, if it has failed, how to repeat it."""
    verdict = "FAILED" if outcome.failure else "passed"
    lines = [f"seed {outcome.seed} {verdict} after {outcome.wall_s:.0f} s, with {outcome.cpu_s:.0f} s of CPU time"]
    lines += [f"  {outcome.steps[place]} was refused: {reason[:150]}" for place, reason in outcome.refusals]
    if outcome.failure:
        lines += [
            f"  steps: {' '.join(outcome.steps)}",
            f"  {outcome.failure}",
            f"  To repeat it: python -m tests.generated.maintenance --seeds {outcome.seed} "
            f"--steps '{','.join(outcome.steps)}'",
        ]
    return "\n".join(lines)


def summarise(outcomes, *, is_long):
    """Print how often each procedure ran and was refused in the sequences that passed, and return the exit status."""
    passed = [one for one in outcomes if one.failure is None]
    ran = Counter(step.partition(":")[0] for one in passed for step in one.steps)
    refused = Counter(one.steps[place].partition(":")[0] for one in passed for place, _ in one.refusals)
    print(f"\n{'procedure':20}{'ran':>6}{'refused':>9}")
    for name in PROCEDURES | FAILURES:
        print(f"{name:20}{ran[name]:6}{refused[name]:9}")
    failed = sorted(one.seed for one in outcomes if one.failure)
    print(
        f"\n{len(passed)} of {len(outcomes)} sequences passed" + (f"; these seeds failed: {failed}" if failed else "")
    )
    untried = [name for name in PROCEDURES | FAILURES if is_long and ran[name] == refused[name]]
    if untried:
        print(f"These procedures never succeeded: {', '.join(untried)}")
    return int(bool(failed or untried))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
