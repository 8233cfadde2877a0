"""Commands do not depend on each other, and `status` loads only what it needs."""

import re
import subprocess
import sys
from pathlib import Path

from p2pledger import cli
from tests.support.client.town import Town

FOLDER = Path(cli.__file__).parent
SOURCES = {
    ".".join(("p2pledger", "cli", *file.relative_to(FOLDER).with_suffix("").parts)): file.read_text()
    for file in FOLDER.rglob("*.py")
}
COMMANDS = {name for name, text in SOURCES.items() if re.search(r"^@\w+\.(command|group)\(", text, re.MULTILINE)}
NOT_FOR_STATUS = (
    *(
        f"p2pledger.{name}"
        for name in ("health", "contracts", "custodian", "wallet", "client.ledger", "engine.messages")
    ),
    *("structlog", "rich", "asyncio", "sqlalchemy", "prometheus_client"),
)


def imports_of(source: str) -> set[str]:
    """Return whatever may be a module among a file's imports, including those inside functions."""
    found = set(re.findall(r"^ *import (\S+)", source, re.MULTILINE))
    for module, names in re.findall(r"^ *from (\S+) import (\([^)]*|.*)", source, re.MULTILINE):
        found |= {module, *(f"{module}.{name}" for name in re.findall(r"\w+", names))}
    return found


def test_no_module_of_the_command_line_imports_a_command() -> None:
    """A group names its subcommands in `LazyCommands`, and what two commands share has a module of its own."""
    assert imports_of("def f():\n    from p2pledger.cli.node import top\n") & COMMANDS == {"p2pledger.cli.node.top"}
    assert {name: found for name, text in SOURCES.items() if (found := imports_of(text) & COMMANDS)} == {}


def test_status_loads_neither_the_health_application_nor_another_command(town: Town) -> None:
    """Importing takes nearly all of this command's time."""
    code = (
        "import sys; from p2pledger.cli.main import root; "
        "root.main(sys.argv[1:], standalone_mode=False); print(*sys.modules, file=sys.stderr)"
    )
    words = [sys.executable, "-c", code, "status", "--home", str(town.home())]
    done = subprocess.run(words, capture_output=True, text=True, timeout=60, check=True)
    loaded = set(done.stderr.split())
    assert town.founding.chain.hex() in done.stdout
    assert loaded & COMMANDS == {"p2pledger.cli.main", "p2pledger.cli.node.status"}
    assert loaded.intersection(NOT_FOR_STATUS) == set()
