"""`p2pledger sim`: run many simulation seeds, replay one, or shrink a failing one."""

import json
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from p2pledger.cli.common.groups import CommandGroup
from p2pledger.cli.common.output import CommandContext, say, with_session
from p2pledger.primitives.errors import InvalidInput

if TYPE_CHECKING:
    from rich.progress import Progress

    from p2pledger.sim.failure import Failure
    from p2pledger.sim.plan import Plan
    from p2pledger.sim.runs import Kind, Tally
    from p2pledger.sim.workload import CallCounts
    from p2pledger.sim.world import World

GROUPS = {
    "agreement": ("view", "new view", "tip", "primary_unfair", "proposal", "blocks_synced", "sync_", "equivocation"),
    "crashes": ("crash", "restart", "failed write", "disk", "stalled", "rollback", "kill"),
    "health": ("access", "lease", "lines", "log ", "tree "),
    "gateways": ("gateway",),
    "network": ("partition", "one-way", "isolated", "disconnect", "message_rejected"),
    "liars": ("lie of",),
    "clients": ("client", "answer"),
    "clocks": ("clock",),
}


@click.group(cls=CommandGroup)
def sim() -> None:
    """Simulate consortia under faults and Byzantine validators.

    Whole clusters run in one process, without sockets, a real clock or any of your keys. The same seed gives the same
    run on every machine.
    """


def _simulation_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that determine which simulation a seed generates, and pass them on as the argument `kind`."""
    from p2pledger.chain.block import PROTOCOL_VERSION
    from p2pledger.sim.plan import PROFILES
    from p2pledger.sim.references import BUILT_IN
    from p2pledger.sim.runs import LAYERS

    @wraps(command)
    def with_kind(**arguments: Any) -> Any:
        return command(kind=_kind(arguments), **arguments)

    options = [
        click.option("--nodes", default=4, show_default=True, type=click.IntRange(1, 50), help="Number of validators."),
        click.option(
            "--byzantine",
            type=click.IntRange(0),
            help="Number of Byzantine validators. [default: random, up to the number tolerated]",
        ),
        click.option(
            "--profile",
            default="swarm",
            show_default=True,
            type=click.Choice(PROFILES),
            help="The mix of faults to inject.",
        ),
        click.option(
            "--layer",
            default="engine",
            show_default=True,
            type=click.Choice(LAYERS),
            help="Which parts of a node to simulate; see 'sim run --help'.",
        ),
        click.option(
            "--heights", default=20, show_default=True, type=click.IntRange(1), help="Number of blocks to commit."
        ),
        click.option(
            "--workload",
            metavar="NAME|FILE.py:NAME",
            help=f"A built-in workload ({', '.join(BUILT_IN)}), or your own, which brings its application; "
            "module:NAME works too. [default: the one that the scenario names, or else see 'sim run --help']",
        ),
        click.option(
            "--rules",
            type=click.IntRange(1, PROTOCOL_VERSION),
            help="The protocol version with which the chain starts. [default: the scenario's, or else the newest]",
        ),
    ]
    for option in reversed(options):
        with_kind = option(with_kind)
    return with_kind


def _kind(arguments: dict[str, Any]) -> "Kind":
    """Take the simulation options out of a command's arguments. Refuse those that the chosen layer would ignore."""
    from p2pledger.sim.runs import Kind

    given = {name: arguments.pop(name) for name in ("nodes", "profile", "byzantine", "heights", "layer", "rules")}
    kind = Kind(**given, workload=arguments.pop("workload") or "")
    if kind.layer != "engine" and (kind.byzantine is not None or kind.profile != Kind().profile):
        raise InvalidInput(
            f"--byzantine and --profile apply only to --layer engine; layer {kind.layer!r} chooses its own faults"
        )
    for option, layers in (("workload", ("engine", "node")), ("rules", ("engine", "node", "gateway"))):
        if getattr(kind, option) and kind.layer not in layers:
            raise InvalidInput(f"--{option} does not apply to --layer {kind.layer}, only to {', '.join(layers)}")
    return kind


_out_option = click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    default="sim-failures",
    show_default=True,
    help="The folder below which a failure's event log, diagram and scenario are saved.",
)


@sim.command()
@_simulation_options
@click.option("--seeds", default=100, show_default=True, type=click.IntRange(1), help="Number of seeds to run.")
@click.option("--first", default=0, show_default=True, type=click.IntRange(0), help="The first seed.")
@click.option("--jobs", default=1, show_default=True, type=click.IntRange(1), help="Number of worker processes.")
@click.option("--messages", type=click.IntRange(1), help="Stop early, after simulating this many messages.")
@click.option(
    "--journal", type=click.Path(path_type=Path), help="Record progress in this file, and resume from it if it exists."
)
@click.option("--report", type=click.Path(path_type=Path), help="Also write the summary to this JSON file.")
@_out_option
@with_session
def run(
    session: CommandContext,
    kind: "Kind",
    seeds: int,
    first: int,
    jobs: int,
    messages: int | None,
    journal: Path | None,
    report: Path | None,
    out: Path,
) -> None:
    """Run many seeds, and count the situations and the contract calls in them.

    A seed that violates an invariant is reported at once, and the first such seed is saved. The other seeds still run,
    and the exit status is 1. The layers are:

    \b
      engine   everything except sockets, disks and tasks
      core     only the consensus replicas; several times as fast
      twins    random scenarios in which faulty replicas run twice
      spares   every replica runs twice, and both copies share a signer
      node     the real tasks, LMDB stores and write-ahead log, in virtual
               time; a kill loses the writes that were not synced
      gateway  such nodes, and gateways that journal accesses while the
               chain stalls; needs the extra 'gateway'

    On the layer 'engine', each seed runs 'registers', one of the health workloads in turn, and the profile 'lies'. The
    layer 'node' takes 'hospital', 'restrictions' and their upgrades in turn. The built-in workloads are:

    \b
      registers             a key-value store, enough for consensus
      hospital              logs, leases, emergencies, expiry, a deeper tree
      upgrade               the hospital, from protocol version 2 up
      restrictions          restrictions, proxies, credentials and policies
      restrictions-upgrade  the same, from protocol version 3 up
      clinic                consents that are granted, used up and revoked
      leases                leases under such consents, as the weeks pass
      edge-cases            rare situations; added to one seed in seven

    \b
    Example:
      p2pledger sim run --seeds 200 --nodes 7 --jobs 2
    """
    from p2pledger.sim.references import build_workload
    from p2pledger.sim.runs import run_many

    kind.plan(first)  # Reject invalid options before any worker starts.
    build_workload(kind.workload)
    reported: dict[int, str] = {}
    with _progress(seeds) as bar:

        def advance(tally: "Tally") -> None:
            bar.update(bar.task_ids[0], advance=tally.seeds)
            _report_failures(kind, tally, reported, out)

        tally = run_many(
            kind,
            range(first, first + seeds),
            jobs,
            journal,
            advance,
            until=lambda total: messages is not None and total.messages >= messages,
        )
    _show_tally(session, kind, tally, report)
    if tally.failed:
        raise click.exceptions.Exit(1)


def _report_failures(kind: "Kind", tally: "Tally", reported: dict[int, str], out: Path) -> None:
    """Print a chunk's failures, add their headlines to `reported`, and save the lowest seed so far."""
    for seed, text in tally.failed.items():
        headline = text.partition("\n")[0]
        say(f"seed {seed}: {headline if headline in reported.values() else text}")  # In full only the first time.
        reported[seed] = headline
        if kind.layer == "engine" and seed == min(reported):
            _save_if_it_fails(kind.plans(seed), out)  # A worker returns only the message, not the timeline.


def _save_if_it_fails(plans: "list[Plan]", out: Path) -> None:
    from p2pledger.sim import Failure, run_plan

    seed = plans[0].seed
    try:
        for plan in plans:
            run_plan(plan)
    except Failure as failure:
        _save(failure, out / f"seed-{seed}")
    else:
        say(f"seed {seed} passed when it ran again: the contract or the workload is not deterministic")


def _save(failure: "Failure", folder: Path) -> None:
    try:
        say(failure.save(folder))
    except OSError as error:
        say(f"cannot save the failure in {folder}: {error}. Choose another folder with --out")


def _show_tally(session: CommandContext, kind: "Kind", tally: "Tally", report: Path | None) -> None:
    summary = {
        "kind": kind.name,
        "seeds": tally.seeds,
        "failed": len(tally.failed),
        "distinct schedules": len(tally.traces),
        "messages": tally.messages,
        "heights": tally.heights,
        "simulated hours": round(tally.simulated_ms / 3_600_000, 2),
        "messages per core second": round(tally.messages_per_cpu_s),
        "cluster hours per core hour": round(tally.cluster_hours_per_hour, 1),
    }
    details: dict[str, object] = {"situations": dict(sorted(tally.reached.items()))}
    if tally.calls:
        details["calls"] = _actions(tally.calls)
    if report:
        report.write_text(json.dumps(summary | details | {"failures": tally.failed}, indent=2) + "\n", encoding="utf-8")
    if session.form == "table" and len(tally.failed) == tally.seeds:
        session.show({key: summary[key] for key in ("kind", "seeds", "failed")})  # The rest counts only passing seeds.
    elif session.form == "table":
        session.show(summary)
        click.echo()
        session.show_all(_situations(tally.reached), ["kind", "situation", "times"])
        _show_calls(session, tally.calls)
    else:
        session.show(summary | details)


def _actions(calls: "CallCounts") -> list[dict[str, Any]]:
    """Return a row for each action, with its counts by result and by reason."""
    rows: dict[str, dict[str, Any]] = {}
    for (action, result, reason), count in sorted(calls.items(), key=lambda item: (item[0][0], -item[1], item[0])):
        row = rows.setdefault(action, {"action": action, "accepted": 0, "refused": 0, "faulted": 0, "reasons": {}})
        row[result] += count
        if reason:
            row["reasons"][reason] = row["reasons"].get(reason, 0) + count
    return list(rows.values())


def _show_calls(session: CommandContext, calls: "CallCounts") -> None:
    """Print the tables of a deployed contract's calls, and warn of actions that were not tested."""
    actions = _actions(calls)
    if not actions:
        return
    click.echo()
    session.show_all(actions, ["action", "accepted", "refused", "faulted"])
    reasons = [
        {"action": row["action"], "reason": reason, "times": times}
        for row in actions
        for reason, times in row["reasons"].items()
    ]
    if reasons:
        click.echo()
        session.show_all(reasons, ["action", "reason", "times"])
    if untested := [row["action"] for row in actions if not row["accepted"] and not row["reasons"]]:
        say(f"warning: these were not tested, because the workload never called them: {', '.join(untested)}")


def _progress(total: int, unit: str = "seeds") -> "Progress":
    """Return a progress bar for stderr, which is disabled unless stderr is a terminal."""
    from rich.console import Console
    from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

    console = Console(stderr=True)
    columns = (TextColumn(unit), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())
    progress = Progress(*columns, console=console, disable=not console.is_terminal)
    progress.add_task(unit, total=total)
    return progress


def _situations(reached: Counter[str]) -> list[dict[str, object]]:
    """Return a row for each situation that was reached, grouped by kind."""
    rows: list[dict[str, object]] = []
    for name, times in sorted(reached.items()):
        kind = next((group for group, starts in GROUPS.items() if name.startswith(starts)), "other")
        rows.append({"kind": kind, "situation": name, "times": times})
    return sorted(rows, key=lambda row: str(row["kind"]))


@sim.command()
@click.argument("seed")
@_simulation_options
@click.option("--trace", is_flag=True, help="Print every event (for the layers 'engine', 'node' and 'gateway').")
@click.option(
    "--diagram",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Write the space-time diagram to this HTML file, even if the run passes.",
)
@_out_option
@with_session
def replay(session: CommandContext, seed: str, kind: "Kind", trace: bool, diagram: Path | None, out: Path) -> None:
    """Run one seed or scenario file again.

    SEED is a number or the path of a scenario file. A scenario names its workload, whose code is imported and run.
    On the layer 'engine', a seed runs 'registers' unless --workload names another, as the command that a failure prints
    does. Exits with status 1 if the run violates an invariant.

    \b
    Example:
      p2pledger sim replay 42 --trace
    """
    from p2pledger.sim import Failure, run_plan
    from p2pledger.sim.diagram import render_diagram

    if kind.layer != "engine":
        if not seed.isdecimal():
            raise InvalidInput(
                f"{seed!r} is not a seed (a number). Scenario files can be replayed only with --layer engine"
            )
        if diagram is not None:
            raise InvalidInput(f"cannot draw a run of layer {kind.layer!r}: --diagram needs --layer engine")
        _replay_layer(session, kind, int(seed), trace)
        return
    plan = _plan(seed, kind)
    log: list[str] | None = [] if trace else None
    worlds: list[World] = []
    try:
        try:
            result = run_plan(plan, log=log, demands=worlds.append)
        finally:
            for line in log or ():
                click.echo(line)
    except Failure as failure:
        say(str(failure))
        _write(diagram, failure.diagram)
        _save(failure, out / (f"seed-{seed}" if seed.isdecimal() else "replay"))
        raise click.exceptions.Exit(1) from None
    timeline, nodes = worlds[0].timeline, len(worlds[0].nodes)
    _write(diagram, lambda: render_diagram(timeline, nodes, "The run passed", result.plan.describe()))
    session.show(
        {
            "seed": plan.seed,
            "heights": result.heights,
            "messages": result.messages,
            "simulated s": result.simulated_ms / 1_000,
            "liars": ", ".join(f"{index}: {name}" for index, name in sorted(plan.liars.items())),
            "trace": result.trace,
            "workload": plan.workload or "built-in",
            **({"calls": _actions(result.calls)} if result.calls and session.form != "table" else {}),
        }
    )
    if session.form == "table":
        _show_calls(session, result.calls)


def _write(path: Path | None, text: Callable[[], str]) -> None:
    """Write a file if the user has asked for it."""
    if path is not None:
        try:
            path.write_text(text(), encoding="utf-8", errors="backslashreplace")
        except OSError as error:
            raise InvalidInput(f"cannot write {path}: {error.strerror}") from error


def _replay_layer(session: CommandContext, kind: "Kind", seed: int, trace: bool) -> None:
    """Replay a seed on a layer other than `engine`."""
    from p2pledger.sim.runs import WHOLE_LAYERS, Tally, run_chunk

    tally = Tally()
    if kind.layer in WHOLE_LAYERS and trace:
        _replay_node(kind, seed, tally)
    else:
        tally = run_chunk(kind, [seed])
    for text in tally.failed.values():
        say(text)
        raise click.exceptions.Exit(1)
    session.show({"seed": seed, "height": tally.heights, "messages": tally.messages, "trace": min(tally.traces)})


def _replay_node(kind: "Kind", seed: int, tally: "Tally") -> None:
    """Replay a seed with whole nodes and print every event, even if the run fails."""
    from p2pledger.sim.checker import InvariantBroken
    from p2pledger.sim.invariants import in_words
    from p2pledger.sim.runs import run_node

    events: list[str] = []
    try:
        run_node(kind, seed, tally, events)
    except InvariantBroken as broken:
        tally.failed[seed] = in_words(str(broken))
    click.echo("\n".join(events))


@sim.command()
@click.option("--nodes", default=4, show_default=True, type=click.IntRange(4, 10), help="Number of validators.")
@click.option(
    "--views", default=2, show_default=True, type=click.IntRange(1, 8), help="Number of views in each scenario."
)
@click.option(
    "--phases",
    default=1,
    show_default=True,
    type=click.IntRange(1, 2),
    help="Number of network partitions in each view.",
)
@click.option(
    "--first", default=0, show_default=True, type=click.IntRange(0), help="Index of the first scenario to run."
)
@click.option("--scenarios", type=click.IntRange(1), help="Number of scenarios to run. [default: all the rest]")
@with_session
def twins(session: CommandContext, nodes: int, views: int, phases: int, first: int, scenarios: int | None) -> None:
    """Run every scenario in which faulty validators run as two copies ("twins").

    As many validators have a twin as the consortium tolerates faults. Scenarios that are symmetric to one another run
    only once.
    """
    from itertools import islice

    from p2pledger.sim.checker import InvariantBroken
    from p2pledger.sim.invariants import in_words
    from p2pledger.sim.runs import Tally, run_twins
    from p2pledger.sim.twins import count, enumerate_scenarios

    f = (nodes - 1) // 3
    left = max(0, count(nodes, f, views, phases) - first)
    wanted = left if scenarios is None else min(scenarios, left)
    tally = Tally()
    with _progress(wanted) as bar:
        every = enumerate_scenarios(nodes, f, views, phases)
        for place, scenario in enumerate(islice(every, first, first + wanted), first):
            try:
                run_twins(scenario, tally)
            except InvariantBroken as broken:
                same = f"--nodes {nodes} --views {views} --phases {phases} --first {place} --scenarios 1"
                say(f"{in_words(str(broken))}\nreplay with: p2pledger sim twins {same}")
                raise click.exceptions.Exit(1) from broken
            bar.update(bar.task_ids[0], advance=1)
    session.show({"scenarios": wanted, "of": left + first, "failed": 0, "messages": tally.messages})


@sim.command()
@click.argument("seed")
@_simulation_options
@click.option(
    "--attempts", default=150, show_default=True, type=click.IntRange(1), help="Maximum number of runs to try."
)
@click.option(
    "--to", "target", type=click.Path(path_type=Path), help="Write the scenario to this file. [default: stdout]"
)
@_out_option
@with_session
def shrink(session: CommandContext, seed: str, kind: "Kind", attempts: int, target: Path | None, out: Path) -> None:
    """Find a smaller scenario that fails in the same way as SEED, explain it and save it.

    SEED is a number or the path of a scenario file. The smaller scenario has fewer faults, and fewer and simpler
    operations.
    """
    from p2pledger.sim.shrink import shrink as shrink_plan

    if kind.layer != "engine":
        raise InvalidInput(
            f"cannot shrink a run of layer {kind.layer!r}: only --layer engine has scenarios that can be shrunk"
        )
    with _progress(attempts, "runs") as bar:
        failure = shrink_plan(_plan(seed, kind), None, attempts, lambda: bar.update(bar.task_ids[0], advance=1))
    assert failure.plan is not None
    say(f"{failure}\n{failure.summary()}")
    _save(failure, out / "shrunk")
    if target is None:
        click.echo(failure.plan.to_json(), nl=False)
    else:
        _write(target, failure.plan.to_json)
        say(f"written to {target}. Run it with: p2pledger sim replay {failure.plan.arguments(target)}")


def _plan(seed: str, kind: "Kind") -> "Plan":
    """Return the plan that a seed generates, or the one in a scenario file."""
    from p2pledger.sim.plan import Plan
    from p2pledger.sim.references import located

    if seed.isdecimal():
        return kind.plan(int(seed))
    try:
        plan = Plan.from_json(Path(seed).read_text(encoding="utf-8"))
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidInput(f"{seed!r} is neither a seed (a number) nor a readable scenario file: {error}") from error
    plan = replace(plan, rules=kind.rules or plan.rules)
    if kind.workload:
        return replace(plan, workload=kind.workload, application="")
    return replace(plan, workload=located(plan.workload, Path(seed)), application=located(plan.application, Path(seed)))
