"""Generate the client in go/client.go: `python -m tests.processes.sdk.go_client`.

It is committed because `go vet` cannot check go/main.go without it, and building the generator is too slow for CI.
Generate it again when main.go needs something that it lacks. The test always generates its own, from a running API.
"""

import json
import subprocess
import tempfile
from pathlib import Path

from p2pledger.contracts.checker.definitions import check
from p2pledger.contracts.parser import translate
from p2pledger.sdk.server import openapi

HERE = Path(__file__).parent
GENERATE = ["go", "tool", "oapi-codegen", "-package", "main", "-generate", "types,client", "-o", "client.go"]

if __name__ == "__main__":
    program = check(translate((HERE / "orders.py").read_text()))
    with tempfile.NamedTemporaryFile("w", suffix=".json") as document:
        json.dump(openapi.describe("orders", 1, program), document)
        document.flush()
        subprocess.run([*GENERATE, document.name], cwd=HERE / "go", check=True)
