"""`bench run --hosts` against real OpenSSH servers, each in its own network namespace."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from bench.run import load_results
from tests.processes.remote_bench.lab import ROOT, Lab, run_case, unpacked_sshd, until

pytestmark = [pytest.mark.extended("remote"), pytest.mark.timeout(1_200)]

FAULTS = f"""
name = "hosts"
floor_seconds = 0.2
baselines = ["etcd"]

[[stages]]
name = "own"
workload = "{ROOT}/examples/application/counters.py:Moves"
prefill = 500
wan = {{ one_way_ms = 100, bandwidth_mbit = 50 }}
parameters = {{ timeout_ms = 3000 }}

[[stages.points]]
name = "faults"
loop = "open"
rate = 20
warm_up_s = 1
duration_s = 14
drain_s = 90
proofs = 0.2
faults = [
    {{ at_s = 0, do = "cut" }}, {{ at_s = 1, do = "heal" }},
    {{ at_s = 2, do = "slow" }}, {{ at_s = 3, do = "resume" }},
    {{ at_s = 4, do = "pause" }}, {{ at_s = 5, do = "resume" }},
    {{ at_s = 6, do = "crash", who = "primary" }}, {{ at_s = 12, do = "restart" }},
]

[[stages]]
name = "health"
n = [5]
workload = "health"
patients = 20

[[stages.points]]
name = "away"
loop = "open"
rate = 20
warm_up_s = 0
duration_s = 3
drain_s = 90
catch_up = true
"""
LONG = """
name = "long"
floor_seconds = 0.1
[[stages]]
name = "long"
patients = 5
[[stages.points]]
name = "long"
loop = "open"
rate = 5
duration_s = 500
faults = [{ at_s = -3, do = "pause", who = "1" }]
"""


def runs_a_scenario_with_every_fault(lab: Lab) -> None:
    lab.start_ssh_servers()
    assert lab.run(FAULTS, lab.hosts_file(last_role="clients")).wait() == 0
    results = load_results(lab.out)
    own, health = results.points
    assert results.is_complete and "baseline etcd" in results.missing[0]
    assert (own.workload, own.fail, health.fail, health.n) == ("counters.py:Moves", 0, 0, 5)
    assert own.succ > 200 and own.executed_before == 500 and own.proof_latency is not None
    assert own.latency is not None and own.latency.min_s > 0.3, "three hops of 100 ms each"
    assert [note.text.split()[0].rstrip(":") for note in own.faults] == (
        ["cut", "heal", "slow", "resume", "pause", "resume", "crash", "restart"]
    )
    assert health.catch_up is not None and health.catch_up.executed >= 0
    assert sum(one is not None and one.cpu_us_per_tx > 0 for one in health.validators) == 4
    starts = [path.read_text().count("node_started") for path in sorted(lab.out.glob("raw/own-n4-logs/*.log"))]
    assert sorted(starts) == [1, 1, 1, 2]
    environment = (lab.out / "environment.json").read_text()
    assert [host["role"] for host in json.loads(environment)["hosts"]] == ["validators", "validators", "clients"]
    assert "10.74.20" not in environment and (lab.out / "report.md").exists()
    assert lab.leftovers() == []


def _load_is_running(lab: Lab) -> subprocess.Popen[bytes]:
    lab.start_ssh_servers()
    bench = lab.run(LONG, lab.hosts_file())
    lab.wait_for_output(bench, "open loop")
    until(lambda: any("bench.client" in command for command in lab.processes().values()), "a load process")
    assert all(any("p2pledger start" in one for one in lab.processes(index).values()) for index in range(3))
    return bench


def cleans_up_and_collects_after_ctrl_c(lab: Lab) -> None:
    bench = _load_is_running(lab)
    bench.send_signal(signal.SIGINT)
    assert bench.wait() == 130
    assert lab.leftovers() == []
    assert not load_results(lab.out).is_complete
    assert sum("node_started" in path.read_text() for path in lab.out.glob("raw/*-logs/*.log")) == 4


def cleans_up_after_the_controller_is_killed(lab: Lab) -> None:
    _load_is_running(lab).kill()
    until(lambda: not lab.leftovers(), "the hosts to clean up")


def reports_and_cleans_up_after_an_agent_is_killed(lab: Lab) -> None:
    bench = _load_is_running(lab)
    (agent,) = [pid for pid, command in lab.processes(1).items() if "-m bench.remote.agent" in command]
    os.kill(agent, signal.SIGKILL)
    assert bench.wait() == 1
    (failure,) = load_results(lab.out).failed
    assert "root@10.74.20.2" in failure
    assert lab.leftovers() == []


def reports_a_node_that_does_not_start(lab: Lab) -> None:
    lab.start_ssh_servers()
    scenario = LONG.replace("patients = 5", 'patients = 5\nsettings = { "node.log_level" = "loud" }')
    assert lab.run(scenario, lab.hosts_file()).wait() == 1
    assert "LOG_LEVEL" in load_results(lab.out).failed[0]
    assert lab.leftovers() == []


def refuses_unknown_changed_and_revoked_host_keys(lab: Lab) -> None:
    lab.start_ssh_servers()
    known = lab.folder / "known_hosts"
    *others, last = known.read_text().splitlines(keepends=True)
    changed = f"10.74.20.3 {(lab.folder / 'stranger.pub').read_text()}"
    for line in ("", changed, f"{last}@revoked {last}"):
        known.write_text("".join(others) + line)
        assert lab.run(LONG, lab.hosts_file()).wait() == 1
        assert "root@10.74.20.3: its host key is not in" in lab.output
        assert "Accepted" not in (lab.folder / "sshd-2.log").read_text()
        assert lab.leftovers() == [] and not lab.out.exists()


def explains_a_refused_login_and_a_missing_python(lab: Lab) -> None:
    lab.start_ssh_servers()
    assert lab.run(LONG, lab.hosts_file(identity="stranger")).wait() == 1
    assert "the login was refused" in lab.output
    assert lab.run(LONG, lab.hosts_file(python="python9")).wait() == 1
    assert "python9" in lab.output and "not found" in lab.output


def logs_in_through_the_ssh_agent_if_the_key_has_a_passphrase(lab: Lab) -> None:
    lab.start_ssh_servers()
    identity, address = lab.folder / "identity", lab.folder / "agent"
    os.environ["SSH_AUTH_SOCK"] = str(address)
    subprocess.Popen(["ssh-agent", "-D", "-a", address], stdout=subprocess.DEVNULL)
    until(address.exists, "the SSH agent")
    others = [lab.folder / f"other-{number}" for number in range(7)]  # sshd hangs up after six wrong keys.
    for other in others:
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", other], check=True)
    subprocess.run(["ssh-add", "-q", *others, identity], check=True)
    subprocess.run(["ssh-keygen", "-q", "-p", "-P", "", "-N", "a passphrase", "-f", identity], check=True)
    hosts = lab.hosts_file(python="python9")  # The host's own complaint shows that its shell was reached.
    assert lab.run(LONG, hosts).wait() == 1
    assert "python9: not found" in lab.output
    subprocess.run(["ssh-add", "-q", "-D"], check=True)
    assert lab.run(LONG, hosts).wait() == 1
    assert "the login was refused" in lab.output and "ssh-add" in lab.output


def names_an_unreachable_host_and_cleans_up_the_others(lab: Lab) -> None:
    """The laboratory has no server on the first port, and no machine at the second address."""
    lab.start_ssh_servers()
    for unreachable in ("10.74.20.3:2222", "10.74.20.9"):
        hosts = lab.hosts_file()
        hosts.write_text(hosts.read_text().replace("10.74.20.3", unreachable))
        assert lab.run(LONG, hosts).wait() == 1
        assert f"root@{unreachable}: it cannot be reached" in lab.output and "Traceback" not in lab.output
        assert lab.leftovers() == [] and not lab.out.exists()


def _installing(lab: Lab, wheels: Path) -> Path:
    """Return a hosts file whose hosts have a bare Python, and install from a folder of wheels."""
    hosts = lab.hosts_file(python=str(Path(sys.executable).resolve()), install=True)
    environment = f'[defaults]\nenvironment = {{ PIP_NO_INDEX = "1", PIP_FIND_LINKS = "{wheels}" }}'
    hosts.write_text(hosts.read_text().replace("[defaults]", environment).rpartition("[[hosts]]")[0])
    return hosts


def installs_on_bare_hosts(lab: Lab) -> None:
    lab.start_ssh_servers()
    assert lab.run(LONG, _installing(lab, lab.folder / "home")).wait() == 1
    assert "installing the dependencies failed" in lab.output
    assert lab.leftovers() == []
    scenario = LONG.replace("duration_s = 500", "duration_s = 2").partition("faults")[0]
    assert lab.run(scenario, _installing(lab, lab.folder / "wheels")).wait() == 0
    (point,) = load_results(lab.out).points
    assert point.succ > 0 and point.fail == 0
    assert "pytest" not in json.loads((lab.out / "environment.json").read_text())["packages"]
    assert lab.leftovers() == []


@pytest.mark.parametrize(
    "case",
    [
        runs_a_scenario_with_every_fault,
        cleans_up_and_collects_after_ctrl_c,
        cleans_up_after_the_controller_is_killed,
        reports_and_cleans_up_after_an_agent_is_killed,
        reports_a_node_that_does_not_start,
        refuses_unknown_changed_and_revoked_host_keys,
        explains_a_refused_login_and_a_missing_python,
        logs_in_through_the_ssh_agent_if_the_key_has_a_passphrase,
        names_an_unreachable_host_and_cleans_up_the_others,
    ],
)
def test_a_run_over_ssh(case: Callable[[Lab], None], tmp_path: Path) -> None:
    unpacked_sshd()
    run_case(case, tmp_path)


def test_a_run_installs_its_dependencies_on_bare_hosts(tmp_path: Path) -> None:
    """The laboratory reaches no package index, so the pinned wheels are downloaded first."""
    unpacked_sshd()
    download = ["download", "--quiet", "--require-hashes", "-r", str(ROOT / "requirements" / "runtime.txt")]
    subprocess.run([sys.executable, "-m", "pip", *download, "--dest", str(tmp_path / "wheels")], check=True)
    run_case(installs_on_bare_hosts, tmp_path)
