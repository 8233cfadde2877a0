"""Benchmark real clusters, or simulate large ones. bench/README.md defines each figure."""

import argparse
import json
import math
import os
import shlex
import shutil
import signal
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

import msgspec

from bench import comparison_files, tables
from bench.compare import MARGIN, FigureComparison, changed_conditions, changed_costs, compare
from bench.environment import describe, differences
from bench.goals import judge_all
from bench.progress import ProgressDisplay
from bench.publish import publish
from bench.remote.commands import load_running, run_on_hosts, write_manifests
from bench.remote.hosts import load_hosts
from bench.remote.kubernetes import Deployment
from bench.remote.running import Consortium, single_load
from bench.report import write_report
from bench.run import ENVIRONMENT, SCENARIO, Results, in_event_loop, load_results, start
from bench.scenario import SCENARIOS, Scenario, load, overridden, scaled
from bench.side_by_side import Checkout, run_side_by_side
from bench.simulation.calibration import calibration_scenario, costs_from
from bench.simulation.costs import SIMULATED
from bench.simulation.runner import simulate_scenario
from bench.validators import NAMESPACE
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, Unavailable
from p2pledger.sim.regions import PRESETS

RESULTS = Path("bench-results")
_OUT = f"a new folder for the results; default {RESULTS}/NAME-TIME"


def run(arguments: argparse.Namespace) -> int:
    """Run a scenario, print its tables and write its report."""
    if arguments.hosts and (arguments.namespace or arguments.external):
        raise InvalidInput("--namespace and --external work only on this machine, so they cannot be used with --hosts")
    if arguments.namespace and NAMESPACE not in os.environ:
        _enter_namespace()
    scenario = _scenario(arguments)
    out = _new_folder(arguments.out, scenario.name)
    _stop_on_signals()
    show, external = ProgressDisplay(), tuple(shlex.split(arguments.external or ""))
    if arguments.hosts:
        results = run_on_hosts(scenario, load_hosts(Path(arguments.hosts)), out, show, arguments.minutes)
    else:
        results = start(scenario, out, show, external, arguments.minutes)
    report = write_report(out)
    shown = (tables.summary,) if scenario.rounds > 1 else (tables.caliper, tables.latencies, tables.resources)
    for table in shown:
        print(tables.plain(table(results.points)))
    if (side_by_side := tables.side_by_side(results.points))[1]:
        print(tables.plain(side_by_side))
        print(tables.plain(tables.ratios(results.points)))
    measured = [verdict for verdict in judge_all(results.points) if verdict.value is not None]
    if measured:
        print(tables.plain(tables.goals(measured)))
    return _conclude(results, report)


def compare_checkouts(arguments: argparse.Namespace) -> int:
    """Run a scenario on one chain whose validators come from two checkouts, and print what it cost each."""
    scenario, checkouts = _scenario(arguments), [Checkout.at(arguments.before), Checkout.at(arguments.after)]
    out = _new_folder(arguments.out, scenario.name)
    _stop_on_signals()
    table, failed = in_event_loop(partial(run_side_by_side, scenario, checkouts, out, ProgressDisplay()))
    print(tables.plain(table), *(f"failed: {text}" for text in failed), out / "side-by-side.md", sep="\n")
    return 1 if failed else 0


def load_consortium(arguments: argparse.Namespace) -> int:
    """Send load to a running consortium, print its tables and write its report."""
    given = {"--rate": arguments.rate, "--seconds": arguments.seconds, "--workload": arguments.workload}
    if arguments.scenario and (options := [name for name, value in given.items() if value is not None]):
        raise InvalidInput(f"{options[0]} cannot be used with a scenario, which describes the load itself")
    scenario = load(Path(arguments.scenario)) if arguments.scenario else single_load(*given.values())
    scenario = overridden(scenario, {} if arguments.rounds is None else {"rounds": arguments.rounds}, {})
    consortium = Consortium.of(arguments.home, arguments.organisation_keys, arguments.node)
    if not arguments.yes:
        raise InvalidInput(
            f"the load's synthetic transactions would stay on the chain of {consortium.founding.genesis.name!r} for "
            "ever; add --yes if that is what you want"
        )
    out = _new_folder(arguments.out, f"{scenario.name}-running")
    _stop_on_signals()
    results = load_running(scenario, consortium, out, ProgressDisplay())
    report = write_report(out)
    print(tables.plain((tables.summary if scenario.rounds > 1 else tables.caliper)(results.points)))
    return _conclude(results, report)


def kubernetes(arguments: argparse.Namespace) -> int:
    """Write the Kubernetes manifests of a run, and print the commands that perform it."""
    scenario = _scenario(arguments)
    largest = max((n for stage in scenario.stages for n in stage.n), default=1)
    name = arguments.name or f"bench-{scenario.name}"[:46].rstrip("-")
    pods = largest if arguments.pods is None else arguments.pods
    deployment = Deployment(name, arguments.image, pods, arguments.client_pods, arguments.cpu, arguments.memory)
    path = Path(arguments.out or f"{name}.yaml")
    print(write_manifests(scenario, deployment, arguments.kubernetes_version, path))
    return 0


def simulate(arguments: argparse.Namespace) -> int:
    """Run a scenario in virtual time, with the CPU costs of a measured run. Without such a run, measure one first."""
    scenario, show = _scenario(arguments), ProgressDisplay()
    out = _new_folder(arguments.out, f"{scenario.name}-simulated")
    _stop_on_signals()
    source = Path(arguments.calibration) if arguments.calibration else out / "calibration"
    if not arguments.calibration:
        show.step("measuring the CPU costs with real validators; keep the machine idle until the simulation starts")
        if start(calibration_scenario(scenario), source, show).failed:
            raise Unavailable(f"the calibration failed; see {write_report(source)}")
    results = simulate_scenario(scenario, costs_from(source), out, show)
    report = write_report(out)
    print(f"{SIMULATED}\n\n{tables.plain(tables.summary(results.points))}")
    return _conclude(results, report)


def _scenario(arguments: argparse.Namespace) -> Scenario:
    """Load the scenario, and apply the options that change it."""
    path = Path(arguments.scenario)
    scenario = load(path)
    if path.name == SCENARIO and (recorded := path.with_name(ENVIRONMENT)).exists():
        for change in differences(json.loads(recorded.read_text()), describe(Path(), scenario.seed)):
            print(f"bench: this differs from the recorded run: {change}", file=sys.stderr)
    if arguments.time_scale != 1:
        scenario = scaled(scenario, arguments.time_scale)
    wan = arguments.wan and {"preset": arguments.wan}
    top, each_stage = {"seed": arguments.seed, "rounds": arguments.rounds, "wan": wan}, {"n": arguments.n, "wan": wan}
    given = [{key: value for key, value in one.items() if value is not None} for one in (top, each_stage)]
    return overridden(scenario, *given)


def _new_folder(given: str | None, name: str) -> Path:
    out = Path(given) if given else RESULTS / f"{name}-{time.strftime('%Y%m%d-%H%M%S')}"
    if out.exists():
        raise InvalidInput(f"{out} already exists; choose a new folder with --out, so that results are not mixed")
    return out


def _stop_on_signals() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background jobs ignore SIGINT.
    signal.signal(signal.SIGTERM, _interrupt)  # Treat SIGTERM like Ctrl-C, which stops all subprocesses.


def _conclude(results: Results, report: Path) -> int:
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
    if not arguments.margin >= 0:
        raise InvalidInput(f"--margin must be 0 or more, but is {arguments.margin:g}")
    runs = {folder: load_results(Path(folder)) for folder in (arguments.before, arguments.after)}
    before, after = runs[arguments.before].points, runs[arguments.after].points
    lines, single = compare(before, after)
    for line in lines:
        print(line.text(arguments.margin))
    for name in single:
        print(f"alone   {name} is in only one of the runs")
    notes = [f"{folder} is incomplete" for folder, results in runs.items() if not results.is_complete]
    notes += changed_conditions(before, after) + changed_costs(Path(arguments.before), Path(arguments.after))
    words = Counter(line.verdict(arguments.margin) for line in lines)
    if any(line.interval is None for line in lines):
        notes.append("a single round cannot show the noise, so only the margin decided; run with --rounds 5")
    if words["unclear"]:
        notes.append("`unclear` means that the rounds vary too much to tell; run more of them with --rounds")
    for note in notes:
        print(f"note    {note}")
    print(f"{words['better']} better, {words['same']} the same, {words['worse']} worse, {words['unclear']} unclear")
    if arguments.out is not None and lines:
        methods = dict.fromkeys("simulated" if point.is_simulated else "measured" for point in (*before, *after))
        _write_comparison(arguments, lines, " and ".join(methods))
    return 1 if words["worse"] or not lines else 0


def _write_comparison(arguments: argparse.Namespace, lines: list[FigureComparison], method: str) -> None:
    arguments.out.mkdir(parents=True, exist_ok=True)
    comparison_files.write_csv(lines, arguments.margin, method, arguments.out)
    title = f"{Path(arguments.before).name} → {Path(arguments.after).name} ({method})"
    try:
        comparison_files.draw(lines, title, arguments.out)
    except ImportError:
        print("note    there is no plot, because matplotlib is missing; install it with 'make .venv/.bench'")


def list_scenarios(arguments: argparse.Namespace) -> int:
    """List the built-in scenarios."""
    for path in sorted(SCENARIOS.glob("*.toml")):
        scenario = load(path)
        seconds = scenario.rounds * sum(
            (point.warm_up_s + point.duration_s) * len(stage.n) for stage in scenario.stages for point in stage.points
        )
        print(f"{path.stem:12} {scenario.title} ({seconds:.0f} s of load)")
    return 0


def _add_scenario_options(command: argparse.ArgumentParser, out: str = _OUT, default: str | None = None) -> None:
    command.add_argument(
        "scenario",
        nargs="?" if default else None,
        default=default,
        help="a built-in name, a TOML file, or the scenario.json of a run to repeat",
    )
    command.add_argument("--out", help=out)
    command.add_argument("--seed", type=int, help="override the scenario's random seed")
    command.add_argument("--rounds", type=int, help="override the number of rounds")
    command.add_argument("--n", type=int, nargs="+", help="run every stage with these numbers of validators")
    command.add_argument(
        "--wan", choices=PRESETS, help="replace every wan with these cloud regions, without jitter or loss"
    )
    command.add_argument("--time-scale", type=float, default=1.0, help="multiply all durations and prefills by this")


def _add_load_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("scenario", nargs="?", help="a scenario without faults; default: one load, set by the options")
    command.add_argument(
        "--home", type=Path, action="append", required=True, help="a sending member's home; repeatable"
    )
    command.add_argument(
        "--organisation-keys",
        type=Path,
        action="append",
        default=[],
        metavar="DIR",
        help="one for each --home, if its keys are elsewhere",
    )
    command.add_argument(
        "--node",
        action="append",
        default=[],
        metavar="NAME=HOST:PORT",
        help="a client port; default: the homes' own nodes",
    )
    command.add_argument("--rate", type=float, help="transactions per second; default: as many as possible")
    command.add_argument("--seconds", type=float, help="the length of the measurement; default 10")
    command.add_argument(
        "--workload",
        help="minimal (the default), consents, health, regional, or your own as FILE.py:NAME or MODULE:NAME",
    )
    command.add_argument("--rounds", type=int, help="override the number of rounds")
    command.add_argument("--out", help=_OUT)
    command.add_argument("--yes", action="store_true", help="accept that the transactions stay on the chain")
    command.set_defaults(do=load_consortium)


def _add_kubernetes_options(command: argparse.ArgumentParser) -> None:
    _add_scenario_options(command, "a new file for the manifests; default NAME.yaml")
    command.add_argument("--image", required=True, help="the image that was built from bench/remote/Containerfile")
    command.add_argument("--name", help="the name of the run's objects; default bench-SCENARIO")
    command.add_argument("--pods", type=int, help="the number of pods for validators; default: one for each")
    command.add_argument("--client-pods", type=int, default=0, help="the number of further pods for load processes")
    command.add_argument("--cpu", default="1", help="each pod's CPU request; default 1")
    command.add_argument("--memory", default="1Gi", help="each pod's memory request; default 1Gi")
    command.add_argument(
        "--kubernetes-version", default="", metavar="X.Y", help="validate against these schemas; default: the newest"
    )
    command.set_defaults(do=kubernetes)


def main() -> int:
    """Parse the arguments and run the command. Report a failure as one line on stderr."""
    parser = argparse.ArgumentParser(prog="python -m bench", description=__doc__)
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    command = commands.add_parser("run", help="run a scenario with real validators")
    _add_scenario_options(command)
    command.add_argument("--minutes", type=float, default=math.inf, help="start no stage after this many minutes")
    command.add_argument(
        "--external", metavar="COMMAND", help="also benchmark an external system through this adapter command"
    )
    command.add_argument(
        "--namespace", action="store_true", help="delay real packets in a network namespace (needs root)"
    )
    command.add_argument("--hosts", metavar="FILE", help="run on the SSH hosts in this file instead of this machine")
    command.set_defaults(do=run)
    command = commands.add_parser("side-by-side", help="compare the CPU time and memory of two checkouts on one chain")
    _add_scenario_options(command, default="side-by-side")
    command.add_argument("--before", type=Path, required=True, metavar="DIR", help="the unchanged checkout")
    command.add_argument(
        "--after", type=Path, default=Path(__file__).parents[1], metavar="DIR", help="default: this one"
    )
    command.set_defaults(do=compare_checkouts)
    _add_load_options(commands.add_parser("load", help="send load to a consortium that already runs"))
    _add_kubernetes_options(commands.add_parser("kubernetes", help="write a run as Kubernetes manifests"))
    command = commands.add_parser("simulate", help="run a scenario in virtual time, with measured CPU costs")
    _add_scenario_options(command)
    command.add_argument(
        "--calibration", metavar="DIR", help="take the CPU costs from this run; default: measure them first"
    )
    command.set_defaults(do=simulate)
    command = commands.add_parser("report", help="regenerate a run's tables, CSV files and plots")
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
    command.add_argument("--out", type=Path, metavar="DIR", help="also write the comparison as a CSV file and a plot")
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
