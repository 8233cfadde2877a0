"""Check the files that are not in tests/lint/exempt.txt with their language's linter and formatter."""

import argparse
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from tests.lint.selection import Sources
from tests.lint.tools import CHECKS, ToolFailed, reformat


def problems(sources: Sources, language: str, formats_only: bool) -> Iterator[str]:
    """Yield the findings and failures of a language's tools. A tool that fails does not stop the next."""
    for step in [partial(reformat, language=language)] if formats_only else CHECKS[language]:
        try:
            yield from step(sources)
        except ToolFailed as error:
            yield str(error)


def main(arguments: list[str], root: Path) -> int:
    parser = argparse.ArgumentParser("python -m tests.lint", description=__doc__)
    parser.add_argument("languages", nargs="*", metavar="LANGUAGE", help=f"{', '.join(CHECKS)}; all by default")
    parser.add_argument("--format", action="store_true", help="rewrite the files instead of checking them")
    options = parser.parse_args(arguments)
    if unknown := set(options.languages) - CHECKS.keys():
        parser.error(f"unknown language {', '.join(sorted(unknown))}; choose from {', '.join(CHECKS)}")
    sources, has_failed = Sources(root), False
    for language in options.languages or CHECKS:
        found = list(problems(sources, language, options.format))
        verdict = "FAILED" if found else "ok"
        print(*found, f"{language}: {verdict} (new files: {len(sources.new_in(language))})", sep="\n", flush=True)
        has_failed |= bool(found)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:], Path(__file__).parents[2]))
