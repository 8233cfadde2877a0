"""`contract abi` describes a contract. tests/processes/sdk/test_typescript.py compiles and uses what it writes."""

import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2pledger.cli.main import root
from p2pledger.contracts.checker import check
from p2pledger.contracts.parser import translate
from p2pledger.health.deployed.catalogue import program_hash
from p2pledger.primitives.errors import Code

SOURCE = """
from typing import NamedTuple
from p2pledger.contracts import Call, Code, Id, Index, OrderedTable, Table, action, emit, require

class Line(NamedTuple):
    code: Code
    units: int = -1

class number(NamedTuple):
    default: int
    rank: int

class Unused(NamedTuple):
    value: int

orders = Table[tuple[Id, int], Line]()
by_code = Index(orders, "code")
queue = OrderedTable[number, bool](per="default")

@action
def order(call: Call, stage: str, lines: tuple[Line, ...]) -> None:
    require(stage in ("new", "urgent"), "unknown stage")
    emit(lines[0])

@action
def nothing(call: Call) -> None:
    return
"""
LINE = {
    "row": "Line",
    "fields": [{"name": "code", "type": "Code"}, {"name": "units", "type": "int", "encodedDefault": "ff"}],
}


@pytest.fixture
def abi(tmp_path):
    (tmp_path / "orders.py").write_text(SOURCE)

    def written(form):
        words = ["contract", "abi", "orders", "--file", str(tmp_path / "orders.py"), "--format", form]
        result = CliRunner().invoke(root, words)
        assert result.exit_code == 0, result.output
        return result.stdout

    return written


def test_json_has_all_that_a_call_and_a_read_need(abi):
    found, data = json.loads(abi("json")), translate(SOURCE)
    assert found["format"] == "p2pledger/abi/1"
    assert (found["name"], found["program"]) == ("orders", program_hash(data).hex())
    assert found["actions"]["order"] == {
        "steps": check(data).actions["order"].steps,
        "parameters": [{"name": "stage", "type": "str"}, {"name": "lines", "type": {"list": LINE}}],
    }
    assert found["tables"]["orders"] == {"key": {"tuple": ["Id", "int"]}, "value": LINE}
    assert found["tables"]["queue"]["orderedPer"] == 1
    assert found["indexes"] == {
        "by_code": {"table": "orders", "fields": [{"name": "code", "of": "value", "position": 0}]}
    }
    assert found["events"] == {"Line": LINE}
    assert found["reasons"][found["faults"] :] == ["unknown stage"] and found["words"] == ["new", "urgent"]


def test_typescript_has_the_contracts_types_under_names_that_it_allows(abi):
    lines = [line.strip() for line in abi("ts").splitlines()]
    line = "{ code: string; units?: p2pledger.IntInput }"
    assert f'order: {{ stage: "new" | "urgent"; lines: readonly ({line})[] }}' in lines
    assert "nothing: { [none: string]: never }" in lines
    assert "by_code: { equal: readonly [code?: string]; key: [string, bigint]; value: Line }" in lines
    assert [one for one in lines if "interface" in one] == ["export interface Line {", "export interface number$ {"]
    assert any(one.startswith("queue: { equal: readonly [default$?: ") for one in lines)


def test_the_npm_package_has_the_codes_of_the_chain():
    source = (Path(__file__).parents[3] / "web/src/client/errors.ts").read_text()
    codes = {name: int(number) for name, number in re.findall(r"^  (E_\w+): (\d+),$", source, re.MULTILINE)}
    assert "E_CONTRACT" in codes and codes == {name: Code[name] for name in codes}
