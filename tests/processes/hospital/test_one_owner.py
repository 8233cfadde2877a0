"""The home's rules reach a real gateway, and `config check` refuses a copy that differs or a new naming."""

from pathlib import Path

import pytest

from p2pledger.demo.reference import charts
from p2pledger.demo.reference.launcher import until
from p2pledger.demo.reference.region import Plan, open_region
from p2pledger.demo.staff import NURSE

pytestmark = pytest.mark.slow


@pytest.mark.extended("settings")
@pytest.mark.timeout(900)
def test_the_home_owns_label_tables_role_limits_and_naming(tmp_path):
    plan = Plan(modes=["overlay"], has_pages=False, settings={"roles.nurse.types": ["Patient"]})
    with open_region(tmp_path, plan) as region:
        city, chart = region.city, charts.plain("1")
        city.keep(chart)
        until(lambda: city.results("1") == ["1-result-0-0"], "the doctor reads")
        until(lambda: city.read("Patient/p1", NURSE).status_code == 200, "the nurse reads")
        assert city.results("1", NURSE) == 403

        table = "system,code,label\n{system},{code},HIV\n".format(**chart[-1]["code"]["coding"][0])
        ours, copy = (Path(f"{city.home}{folder}/labels/own.csv") for folder in ("", "-gateway"))
        for file in (ours, copy):
            file.parent.mkdir(exist_ok=True)
            file.write_text(table)
            until(lambda: city.results("1") == [], "the gateway has the home's table", 1)
            city.run("config", "check")
        copy.write_text(table.replace("HIV", "N"))
        done = city.attempt("config", "check")
        assert done.status == 78 and "own.csv" in done.stderr
        copy.unlink()

        city.store("1", [chart[-1] | {"id": "local", "code": {"coding": [{"system": "urn:local", "code": "x"}]}}])
        city.attempt("gateway", "check", f"{city.home}-gateway")
        assert "urn:local,x" in (city.home / "unclassified.csv").read_text()

        moved = city.upstream.replace("127.0.0.1", "localhost")
        city.configure({"gateway.overlay.upstream": moved})
        assert f'overlay.people = "{city.upstream}"' in city.attempt("member", "setup").stderr
        pid = city.pid("1")
        city.change({"gateway.overlay.people": city.upstream})
        assert city.results("1") == ["local"] and city.run("patient", "show", "p1")["pid"] == pid
