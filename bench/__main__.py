"""Benchmark real clusters on this machine. bench/README.md defines each figure."""

import argparse
import math
import os
import shlex
import shutil
import signal
import sys
import time
from pathlib import Path

import msgspec

from bench import tables
from bench.compare import MARGIN, compare
from bench.goals import judge_all
from bench.progress import ProgressDisplay
from bench.publish import publish
from bench.report import write_report
from bench.run import load_results, start
from bench.scenario import SCENARIOS, load, scaled
from bench.validators import NAMESPACE
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError

RESULTS = Path("bench-results")


def run(arguments: argparse.Namespace) -> int:
    """Run a scenario, print its tables and write its report."""
    if arguments.namespace and NAMESPACE not in os.environ:
        _enter_namespace()
    scenario = load(Path(arguments.scenario))
    if arguments.time_scale != 1:
        scenario = scaled(scenario, arguments.time_scale)
    if arguments.seed is not None:
        scenario = msgspec.structs.replace(scenario, seed=arguments.seed)
    out = Path(arguments.out) if arguments.out else RESULTS / f"{scenario.name}-{time.strftime('%Y%m%d-%H%M%S')}"
    if out.exists():
        raise InvalidInput(f"{out} already exists; choose a new folder with --out, so that results are not mixed")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background jobs ignore SIGINT.
    signal.signal(signal.SIGTERM, _interrupt)  # Treat SIGTERM like Ctrl-C, which stops all subprocesses.
    results = start(scenario, out, ProgressDisplay(), tuple(shlex.split(arguments.external or "")), arguments.minutes)
    report = write_report(out)
    for table in (tables.caliper(results.points), tables.latencies(results.points), tables.resources(results.points)):
        print(tables.plain(table))
    measured = [verdict for verdict in judge_all(results.points) if verdict.value is not None]
    if measured:
        print(tables.plain(tables.goals(measured)))
    for text in results.missing:
        print(f"skipped: {text}")
    for text in results.failed:
        print(f"failed: {text}")
    print(report)
    return 1 if results.failed else 0


def _enter_namespace() -> None:
    """Restart this command in a new network namespace that has only loopback. Raise InvalidInput if that is
    impossible.
    """
    if os.geteuid() != 0:
        raise InvalidInput("--namespace needs root, to create a network namespace and queue its packets")
    for program in ("unshare", "ip", "iptables"):
        if shutil.which(program) is None:
            raise InvalidInput(f"--namespace needs {program}: apt-get install util-linux iproute2 iptables")
    again = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, "-m", "bench", *sys.argv[1:]]
    os.execvpe("unshare", ["unshare", "-n", *again], {**os.environ, NAMESPACE: "1"})


def _interrupt(number: int, frame: object) -> None:
    signal.raise_signal(signal.SIGINT)


def report(arguments: argparse.Namespace) -> int:
    """Regenerate the report of a run."""
    print(write_report(Path(arguments.folder)))
    return 0


def publish_run(arguments: argparse.Namespace) -> int:
    """Write a run's goals and peak figures into bench/NEWEST.md."""
    print(publish(Path(arguments.folder), Path(arguments.root)))
    return 0


def judge_run(arguments: argparse.Namespace) -> int:
    """Print a run's goals table. Return status 1 if a goal is missed."""
    verdicts = judge_all(load_results(Path(arguments.folder)).points)
    print(tables.plain(tables.goals(verdicts)))
    return 1 if any(verdict.word == "missed" for verdict in verdicts) else 0


def compare_runs(arguments: argparse.Namespace) -> int:
    """Print one line for each figure that two runs share. Return status 1 if any is worse, or if they share none."""
    lines, single = compare(load_results(Path(arguments.before)).points, load_results(Path(arguments.after)).points)
    for line in lines:
        print(line.text(arguments.margin))
    for name in single:
        print(f"alone   {name} is in only one of the runs")
    words = [line.verdict(arguments.margin) for line in lines]
    print(f"{words.count('better')} better, {words.count('same')} the same, {words.count('worse')} worse")
    return 1 if "worse" in words or not words else 0


def list_scenarios(arguments: argparse.Namespace) -> int:
    """List the built-in scenarios."""
    for path in sorted(SCENARIOS.glob("*.toml")):
        scenario = load(path)
        seconds = sum(
            (point.warm_up_s + point.duration_s) * len(stage.n) for stage in scenario.stages for point in stage.points
        )
        print(f"{path.stem:12} {scenario.title} ({seconds:.0f} s of load)")
    return 0


def main() -> int:
    """Parse the arguments and run the command. Report a failure as one line on stderr."""
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    command = commands.add_parser("run", help="run a scenario, given as a file or a built-in name")
    command.add_argument("scenario")
    command.add_argument("--out", help=f"a new folder for the results; default {RESULTS}/NAME-TIME")
    command.add_argument("--seed", type=int, help="override the scenario's random seed")
    command.add_argument("--time-scale", type=float, default=1.0, help="multiply all durations and prefills by this")
    command.add_argument("--minutes", type=float, default=math.inf, help="start no stage after this many minutes")
    command.add_argument(
        "--external", metavar="COMMAND", help="also benchmark an external system through this adapter command"
    )
    command.add_argument(
        "--namespace", action="store_true", help="delay real packets in a network namespace (needs root)"
    )
    command.set_defaults(do=run)
    command = commands.add_parser("report", help="regenerate a run's tables and plots")
    command.add_argument("folder")
    command.set_defaults(do=report)
    command = commands.add_parser("goals", help="check a run against the goals; exit with 1 if one is missed")
    command.add_argument("folder")
    command.set_defaults(do=judge_run)
    command = commands.add_parser("publish", help="write a run's goals and peak figures into bench/NEWEST.md")
    command.add_argument("folder")
    command.add_argument("--root", default=".", help="the checkout; default: the current folder")
    command.set_defaults(do=publish_run)
    command = commands.add_parser("compare", help="compare a run with an earlier one; exit with 1 if it is worse")
    command.add_argument("before")
    command.add_argument("after")
    command.add_argument("--margin", type=float, default=MARGIN, help="treat ratios this close to 1 as unchanged")
    command.set_defaults(do=compare_runs)
    command = commands.add_parser("list", help="list the built-in scenarios")
    command.set_defaults(do=list_scenarios)
    arguments = parser.parse_args()
    try:
        return int(arguments.do(arguments))
    except (P2PLedgerError, OSError, msgspec.ValidationError) as error:
        print(f"bench: {error}", file=sys.stderr)
        return 2 if isinstance(error, InvalidInput) else 1
    except KeyboardInterrupt:
        print("bench: interrupted; all subprocesses have been stopped", file=sys.stderr)
        return 130


if __name__ == "__main__":
    sys.exit(main())
