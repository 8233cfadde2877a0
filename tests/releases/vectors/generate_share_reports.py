"""Write share_reports.json: a node's reports with and without a key share, and the state value that they leave.

Run `python -m tests.releases.vectors.generate_share_reports`.
"""

import json
from pathlib import Path
from typing import Any

from p2pledger.health import state_keys
from p2pledger.health.threshold_key.share_reports import ShareReport, proof_context
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.seats import active
from tests.unit.health.threshold_key.test_holder_rules import Consortium

PATH = Path(__file__).with_name("share_reports.json")


def vectors() -> dict[str, Any]:
    members = Consortium()
    key, berg = active(members).key, members.nodes["Berg"].node.public
    reports = {"Berg": ShareReport(1, 0, members.proof("Berg")), "Tal": ShareReport(1, 0, None)}
    for name, report in reports.items():
        assert members.submit(members.nodes[name].node, report) == Code.OK
    return {
        "chain": members.chain.hex(),
        "key": encode(key).hex(),
        "node": berg.hex(),
        "context": proof_context(members.chain, berg, key).hex(),
        "with_share": encode(reports["Berg"]).hex(),
        "without_share": encode(reports["Tal"]).hex(),
        "state_key": state_keys.share_reports(1).hex(),
        "state_value": members.state.get(state_keys.share_reports(1)).hex(),
    }


if __name__ == "__main__":
    PATH.write_text(json.dumps(vectors(), indent=1) + "\n")
