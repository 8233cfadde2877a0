"""The gateway benchmark gives no figures for a gateway that fails or shows too little, and favours none."""

import json
import os
import threading
import time
from collections import Counter
from itertools import combinations
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from bench.gateway import measurement, tables
from bench.gateway.clients import Answer, Client
from bench.gateway.measurement import Measurement, Meter, Opening, Way, in_order
from bench.gateway.openings import require_complete
from bench.gateway.setups import MODES, RELEASED, STORES, Setup, Site, setups_of
from p2pledger.gateway.api.affinity import worker_of
from p2pledger.primitives.errors import Unavailable

GOOD, BAD = Setup("overlay"), Setup("overlay", "PostgreSQL")


def found(*ids, has_next=False):
    entries = [{"resource": {"resourceType": "Goal", "id": one}} for one in ids]
    links = [{"relation": "next" if has_next else "self"}]
    return Answer(200, json.dumps({"entry": entries, "link": links}).encode(), 0.01)


def site_of(not_started):
    def program(host):
        return SimpleNamespace(url=f"http://{host}", process=SimpleNamespace(pid=os.getpid()))

    hospital = SimpleNamespace(
        people=["first", "second"],
        upstream=program("upstream"),
        vault=program("vault"),
        cluster=SimpleNamespace(pids=dict),
        token=str,
    )
    return Site(hospital, {RELEASED: program("old"), BAD: program("bad"), GOOD: program("good")}, (), not_started)


@pytest.mark.parametrize(
    ("reply", "not_started", "reason"),
    [
        (Answer(503, b"busy", 0.01), {}, "got 503"),
        (Answer(200, found("a").body, 0.01, {"warning": "chain is down"}), {}, "chain is down"),
        (found(), {}, "lacks 1 records"),
        (ConnectionRefusedError("refused"), {}, "refused"),
        (found("a"), {BAD: "did not start"}, "did not start"),
    ],
)
async def test_a_gateway_that_fails_is_named_and_the_others_are_measured(
    reply, not_started, reason, monkeypatch, autojump_clock
):
    async def ask(self, wanted):
        await trio.sleep(0.01)
        if self._host == "bad" and isinstance(reply, Exception):
            raise reply
        return reply if self._host == "bad" else found("a")

    monkeypatch.setattr(Client, "ask", ask)
    monkeypatch.setattr(Meter, "ms", lambda _: trio.current_time())
    monkeypatch.setattr(measurement, "family_of", lambda _: [])
    run = Measurement(site_of(not_started), set(), SimpleNamespace(step=len))
    await run.open_charts(warm_up=0)
    printed = [tables.openings_table(run.ways), tables.ratios_table(run.ways)]
    await run.time_searches(pairs=1)
    printed.append(tables.searches_table(run.ways))
    await run.run_loads(rounds=1, clients=2, seconds=0.015)
    for table in (*printed, tables.loads_table(run.ways, 2)):
        *_, bad, good = table.splitlines()
        assert bad.startswith(str(BAD)) and bad.endswith("FAILED")
        assert good.startswith(str(GOOD)) and table.count("FAILED") == 1
    assert run.failures and all(one.startswith(str(BAD)) and reason in one for one in run.failures)
    assert run.ways[-1].loads[0].reads_per_s == pytest.approx(200)


def test_only_sensitive_records_may_be_missing():
    require_complete([found("a")], [found("a", "b")], {"Goal/b"})
    require_complete([found("a", "c")], [found("a", "b", has_next=True)], set())
    with pytest.raises(Unavailable, match="such as Goal/b"):
        require_complete([found("a", "c")], [found("a", "b")], set())
    with pytest.raises(Unavailable, match="shows 1 records"):
        require_complete([found("a")], [found("a", "b", has_next=True)], set())


def test_the_ratios_divide_this_tree_by_the_release():
    old = Way(RELEASED, "", Meter(()), openings=[Opening(1, 1, 10, 0, 0, 100), Opening(1, 1, 30, 0, 0, 100)])
    new = Way(GOOD, "", Meter(()), openings=[Opening(1, 1, 20, 0, 0, 40), Opening(1, 1, 30, 0, 0, 80)])
    row = tables.ratios_table([old, new]).splitlines()[1].removeprefix(str(GOOD))
    assert [*map(float, row.split())] == [1.25, 1, 1.5, 2, 0.6, 0.4, 0.6, 0.8]
    old.failure = "down"
    assert "no ratios" in tables.ratios_table([old, new])


def test_each_way_precedes_each_other_one_equally_often():
    pairs = Counter(pair for turn in range(12) for pair in combinations(in_order(range(10), turn), 2))
    assert (len(pairs), {*pairs.values()}) == (90, {6})


def test_each_gateway_has_its_own_physicians_and_each_worker_as_many():
    setups = setups_of(MODES, STORES, (1, 2))
    assert len({name for one in setups for name in one.doctors}) == 8 * len(setups)
    assert [worker_of(name, 2) for name in setups[-1].doctors] == [0, 1] * 4


def test_the_time_of_a_compiler_thread_is_left_out():
    meters, spent = [Meter([os.getpid()]), Meter([os.getpid()], ("C2 Compiler",))], []

    def compile_for_a_while():
        Path("/proc/thread-self/comm").write_text("C2 CompilerThre")
        before, until_s = [one.ms() for one in meters], time.thread_time() + 0.06
        while time.thread_time() < until_s:
            pass
        spent.extend(one.ms() - early for one, early in zip(meters, before, strict=True))

    (thread := threading.Thread(target=compile_for_a_while)).start()
    thread.join()
    assert spent[0] - spent[1] == pytest.approx(60, abs=25)
