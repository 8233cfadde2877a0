"""Prometheus' own tool loads the alerting rules, and fires each on what a node shows of its fault."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.alerts import FAULTS, RULES, WELL

pytestmark = pytest.mark.system
PROMTOOL = Path(sys.executable).with_name("promtool")


def promtool(*arguments: str | Path) -> None:
    done = subprocess.run([PROMTOOL, *arguments], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_loads_the_rules() -> None:
    promtool("check", "rules", RULES)


@pytest.mark.parametrize("step", ["1m", "1h"])
def test_every_alert_fires_for_its_fault_and_not_before(step: str, tmp_path: Path) -> None:
    """The values are those that tests compare with a node's metrics when they provoke the fault."""
    faults = {alert: fault for alert, fault in FAULTS.items() if fault.step == step}
    tests = [
        {
            "name": alert,
            "interval": step,
            "input_series": [{"series": one, "values": fault.values(one)} for one in fault.series],
            "promql_expr_test": [
                {
                    "expr": f'count(ALERTS{{alertname="P2PLedger{alert}", alertstate="firing"}})',
                    "eval_time": f"{steps}{step[-1]}",
                    "exp_samples": [{"labels": "{}", "value": 1}] if is_there else [],
                }
                for steps, is_there in ((WELL, False), (WELL + fault.steps, True))
            ],
        }
        for alert, fault in faults.items()
    ]
    document = {"rule_files": [str(RULES)], "evaluation_interval": step, "tests": tests}
    (tmp_path / "test.yml").write_text(json.dumps(document))  # JSON is YAML
    promtool("test", "rules", tmp_path / "test.yml")


def test_one_failed_request_on_a_quiet_night_pages_nobody(tmp_path: Path) -> None:
    series = {"series": 'p2pledger_gateway_request_seconds_count{status="503"}', "values": "0x10 1x30"}
    silent = [{"alertname": "P2PLedgerGatewayErrors", "eval_time": f"{minute}m"} for minute in range(40)]
    tests = [{"interval": "1m", "input_series": [series], "alert_rule_test": silent}]
    (tmp_path / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": tests}))
    promtool("test", "rules", tmp_path / "test.yml")


def test_prometheus_parses_the_queries_of_the_gateways_dashboard(tmp_path: Path) -> None:
    panels = json.loads((RULES.parents[1] / "dashboards" / "gateway.json").read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel["targets"]]
    rules = [{"record": f"query{number}", "expr": query} for number, query in enumerate(queries)]
    (tmp_path / "rules.yml").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules.yml")
