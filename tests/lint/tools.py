"""Run the tools. Each function yields its findings as text, or raises ToolFailed if it cannot tell."""

import difflib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.lint.selection import Sources
from web import build

WEB = build.SOURCES.resolve()
_USUAL_FOLDERS = (str(Path.home() / ".cargo/bin"), "/usr/local/go/bin")
"""Where the installers of Rust and Go put them. Root's PATH often lacks these."""


class ToolFailed(Exception):
    """A tool is missing, has crashed, or could not compile what it should check."""


@dataclass(frozen=True, slots=True)
class Tool:
    """A command, and how to install it."""

    name: str
    command: tuple[str | Path, ...]
    install: str
    findings_status: int | None = None
    """The exit status that means "there are findings", if the tool has one."""

    def run(self, arguments: Sequence[str], folder: Path, text: str = "") -> subprocess.CompletedProcess[str]:
        advice = f"If {self.name} is missing or broken, {self.install}."
        path = os.pathsep.join([*os.get_exec_path(), *_USUAL_FOLDERS])
        command, environ = [*self.command, *arguments], {"PYO3_PYTHON": sys.executable, **os.environ, "PATH": path}
        try:
            done = subprocess.run(
                command, cwd=folder, env=environ, input=text, capture_output=True, encoding="utf-8", check=False
            )
        except OSError as error:
            raise ToolFailed(f"cannot start {self.name}: {error}\n{advice}") from error
        if done.returncode not in (0, self.findings_status):
            output = "".join(_rendered(done.stdout)) + done.stderr
            raise ToolFailed(f"{self.name} ended with status {done.returncode} in {folder}:\n{output}\n{advice}")
        return done

    def findings(self, arguments: Sequence[str], folder: Path) -> Iterator[str]:
        """Yield the output of a tool that checks just the files that it is given, if it objects to any."""
        done = self.run(arguments, folder)
        if done.returncode:
            yield f"{self.name}:\n{done.stdout}{done.stderr}"


_GET_RUST = "install Rust with rustup, and run `rustup component add clippy rustfmt`"
_GET_GO = "install Go (https://go.dev/doc/install)"
SHELLCHECK = Tool("ShellCheck", ("shellcheck",), "run `apt-get install shellcheck`", findings_status=1)
# With the lints capped, an exempt file cannot stop the compilation, and so any status but 0 is a real failure.
# The release profile reuses the macro crates that `make native` has built.
CLIPPY = Tool(
    "clippy",
    ("cargo", "clippy", "-q", "--release", "--all-targets", "--message-format=json", "--", "--cap-lints=warn"),
    _GET_RUST,
)
RUSTFMT = Tool("rustfmt", ("rustfmt", "--edition=2024"), _GET_RUST)
# Most of the time goes into compiling the standard library, which is faster without optimisation.
GO_VET = Tool("go vet", ("go", "vet", "-json", "-gcflags=all=-N -l -dwarf=false", "./..."), _GET_GO)
GO_LIST = Tool("go list", ("go", "list", "-json=Dir,GoFiles,CgoFiles,TestGoFiles,XTestGoFiles", "./..."), _GET_GO)
GOFMT = Tool("gofmt", ("gofmt",), _GET_GO)


def _npm_tool(name: str, script: str, *options: str) -> Tool:
    path, install = WEB / "node_modules" / script, "run `make lint-pages`"
    if not path.exists():
        raise ToolFailed(f"{name} is missing: {install}.")
    return Tool(name, (build.node()[0], path, *options), install, findings_status=1)


def _run_prettier(sources: Sources, *options: str) -> Iterator[str]:
    """Run Prettier on the scripts, and on the portal's styles, pages and settings."""
    names = {*sources.new_in("javascript"), *(name for name in sources.new if name.startswith("web/"))}
    tool = _npm_tool("Prettier", "prettier/bin/prettier.cjs", "--config=.prettierrc.json", "--ignore-unknown", *options)
    if names:  # Prettier looks for its plugins in the working directory.
        yield from tool.findings([str(sources.root / name) for name in sorted(names)], WEB)


def prettier(sources: Sources) -> Iterator[str]:
    return _run_prettier(sources, "--check")


def eslint(sources: Sources) -> Iterator[str]:
    tool = _npm_tool("ESLint", "eslint/bin/eslint.js", f"--config={WEB / 'eslint.config.js'}", "--max-warnings=0")
    if names := sources.new_in("javascript"):
        yield from tool.findings(["--", *names], sources.root)


def shellcheck(sources: Sources) -> Iterator[str]:
    if names := sources.new_in("shell"):
        yield from SHELLCHECK.findings(["--", *names], sources.root)


def rustfmt(sources: Sources) -> Iterator[str]:
    return _differences(RUSTFMT, sources, "rust")


def gofmt(sources: Sources) -> Iterator[str]:
    return _differences(GOFMT, sources, "go")


def clippy(sources: Sources) -> Iterator[str]:
    compiled: set[Path] = set()
    for crate in _projects(sources, "rust", "Cargo.toml"):
        output = CLIPPY.run([], crate).stdout
        compiled.update(_compiled_rust(output, crate))
        yield from clippy_findings(output, _exempt_below(sources, crate))
    for name in _left_out(sources, "rust", compiled):
        yield f"clippy cannot check {name}, because its crate does not compile it. Declare it with `mod`."


def go_vet(sources: Sources) -> Iterator[str]:
    compiled: set[Path] = set()
    for module in _projects(sources, "go", "go.mod"):
        yield from vet_findings(GO_VET.run([], module).stdout, _exempt_below(sources, module))
        for package in _json_values(GO_LIST.run([], module).stdout):
            folder = Path(package.pop("Dir"))
            compiled.update(folder / name for names in package.values() for name in names)
    for name in _left_out(sources, "go", compiled):
        yield f"go vet cannot check {name}, because its path or a build constraint excludes it from the build."


def _compiled_rust(output: str, crate: Path) -> Iterator[Path]:
    """Yield the crate's source files that the compiler has read, from the dependency files beside its products."""
    for event in _json_values(output):
        if event["reason"] == "compiler-artifact" and Path(event["manifest_path"]).parent == crate:
            yield Path(event["target"]["src_path"])
            for product in (Path(name) for name in event["filenames"] if name.endswith(".rmeta")):
                rules = product.with_name(f"{product.stem.removeprefix('lib')}.d").read_text("utf-8").splitlines()
                yield from (crate / rule[:-1].replace("\\ ", " ") for rule in rules if rule.endswith(".rs:"))


def _left_out(sources: Sources, language: str, compiled: set[Path]) -> list[str]:
    """Return the new files of a language that are not among the compiled ones."""
    resolved = {path.resolve() for path in compiled}
    return [name for name in sources.new_in(language) if (sources.root / name).resolve() not in resolved]


def clippy_findings(output: str, is_exempt: Callable[[str], bool]) -> list[str]:
    """Return the messages in Cargo's JSON output, except those that point only at exempt files."""
    found = []
    for event in _json_values(output):
        if event["reason"] == "compiler-message":
            files = [_call_site(span) for span in event["message"]["spans"] if span["is_primary"]]
            if not files or not all(map(is_exempt, files)):
                found.append(f"clippy: {event['message']['rendered']}")
    return list(dict.fromkeys(found))  # The library and its tests are compiled separately, with the same messages.


def vet_findings(output: str, is_exempt: Callable[[str], bool]) -> Iterator[str]:
    """Yield the findings in the output of `go vet -json`, except those in exempt files."""
    for packages in _json_values(output):
        for package, analysers in packages.items():
            for analyser, findings in analysers.items():
                if not isinstance(findings, list):
                    raise ToolFailed(f"go vet could not run {analyser} on {package}: {findings}")
                for finding in findings:
                    if not is_exempt(finding["posn"].rsplit(":", 2)[0]):
                        yield f"go vet: {finding['posn']}: {finding['message']}"


def reformat(sources: Sources, language: str) -> Iterator[str]:
    """Rewrite the new files of a language that its formatter objects to."""
    if language == "javascript":
        yield from _run_prettier(sources, "--write")
    elif tool := {"rust": RUSTFMT, "go": GOFMT}.get(language):
        for name, _, formatted in _misformatted(tool, sources, language):
            (sources.root / name).write_text(formatted, "utf-8")


def _misformatted(tool: Tool, sources: Sources, language: str) -> Iterator[tuple[str, str, str]]:
    """Yield name, text and formatted text. Given a path, rustfmt would follow `mod` into old files."""
    for name in sources.new_in(language):
        path = sources.root / name
        text = path.read_text("utf-8")
        try:
            formatted = tool.run([], path.parent, text).stdout
        except ToolFailed as error:
            raise ToolFailed(f"{name}: {error}") from error
        if formatted != text:
            yield name, text, formatted


def _differences(tool: Tool, sources: Sources, language: str) -> Iterator[str]:
    for name, text, formatted in _misformatted(tool, sources, language):
        lines = difflib.unified_diff(text.splitlines(True), formatted.splitlines(True), name, name)
        yield f"{tool.name}:\n{''.join(lines)}"


def _projects(sources: Sources, language: str, manifest: str) -> list[Path]:
    """Return the crates or modules that have new files. The others need not be compiled."""
    folders = set()
    for name in sources.new_in(language):
        above = [sources.root / folder for folder in Path(name).parents if (sources.root / folder / manifest).exists()]
        if not above:
            raise ToolFailed(f"cannot check {name}, because no folder above it has a {manifest}.")
        folders.add(above[0])
    return sorted(folders)


def _exempt_below(sources: Sources, folder: Path) -> Callable[[str], bool]:
    """Return a test for the file names that a tool prints when it runs in `folder`."""
    return lambda name: sources.is_exempt(os.path.relpath(folder / name, sources.root))


def _call_site(span: dict[str, Any]) -> str:
    """Return the file of a span or, if a macro has produced the code, the file that calls the macro."""
    return _call_site(span["expansion"]["span"]) if span["expansion"] else str(span["file_name"])


def _json_values(output: str) -> Iterator[Any]:
    decoder = json.JSONDecoder()
    while output := output.lstrip():
        try:
            value, end = decoder.raw_decode(output)
        except json.JSONDecodeError as error:
            raise ToolFailed(f"expected JSON from the tool, but got: {output[:500]}") from error
        yield value
        output = output[end:]


def _rendered(output: str) -> Iterator[str]:
    """Yield a failed tool's output, with Cargo's JSON events reduced to the compiler's errors."""
    for line in output.splitlines(True):
        if not line.startswith('{"reason":'):
            yield line
        elif (message := json.loads(line).get("message")) and message["level"] != "warning":
            yield message["rendered"]


CHECKS = {"javascript": (prettier, eslint), "rust": (rustfmt, clippy), "go": (gofmt, go_vet), "shell": (shellcheck,)}
