"""Run a microbenchmark by name. `minimal`, `ten` and `health` are in blocks.py."""

import sys
from importlib import import_module

BENCHMARKS = (
    "port",
    "policies",
    "shares",
    "release",
    "disk",
    "headers",
    "tree",
    "epochs",
    "intake",
    "charts",
    "details",
    "state_copy",
    "vitals",
    "medicines",
)


def main() -> None:
    """Choose the benchmark by the first argument, and pass it the others. Only that one's dependencies are needed."""
    given = sys.argv[1:]
    name = given.pop(0) if given and given[0] in BENCHMARKS else "blocks"
    import_module(f"bench.micro.{name}").main(given)


if __name__ == "__main__":
    main()
