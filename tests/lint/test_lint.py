"""New files are checked in every language, old ones are not, and a tool that cannot run is a failure."""

import json
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.lint import tools
from tests.lint.__main__ import main
from tests.lint.selection import EXEMPT, Sources, exempt_names
from tests.lint.tools import Tool, ToolFailed, clippy_findings, vet_findings

ROOT = Path(__file__).parents[2]


def checkout(root, files, exempt=()):
    subprocess.run(["git", "init", "-q", root], check=True)
    for name, text in {**files, EXEMPT: "\n".join(["# A comment", "", *exempt])}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def test_files_are_chosen_by_suffix_or_first_line_unless_they_are_exempt_or_ignored(tmp_path):
    plain = ["a.sh", "b/c.mjs", "d.svelte", "e.rs", "f.go", "old.rs", "b/old.rs", "generated/g.ts", "build/h.go"]
    scripts = {
        "env": "#!/usr/bin/env bash\n",
        "postinst": "#!/bin/sh -e\n",
        "python": "#!/usr/bin/env python3\n",
        "fish": "#!/usr/bin/fish\n",
        "page.md": "Write\n#!/bin/sh\n",
    }
    files = dict.fromkeys(plain, "") | scripts | {".gitignore": "build/\n"}
    sources = Sources(checkout(tmp_path, files, exempt=["old.rs", "generated/"]))
    assert {language: sources.new_in(language) for language in tools.CHECKS} == {
        "javascript": ["b/c.mjs", "d.svelte"],
        "rust": ["b/old.rs", "e.rs"],
        "go": ["f.go"],
        "shell": ["a.sh", "env", "postinst"],
    }


@pytest.mark.parametrize("outer", [None, {".gitignore": "dist/\n"}], ids=["alone", "ignored by a repository above"])
def test_an_unpacked_source_archive_is_checked_like_a_clone(tmp_path, outer):
    files = dict.fromkeys(["my tools/new.sh", "old.sh", "build/made.sh"], "") | {".gitignore": "build/\n"}
    if outer:
        checkout(tmp_path, outer)
    archive = checkout(tmp_path / "dist" / "unpacked", files, exempt=["old.sh"])
    shutil.rmtree(archive / ".git")
    assert Sources(archive).new_in("shell") == ["my tools/new.sh"]


def test_every_exempt_file_exists():
    """Otherwise a new file could take over the exemption of a deleted one."""
    assert [name for name in exempt_names(ROOT) if not (ROOT / name).exists()] == []


def test_of_clippys_messages_only_those_about_exempt_files_are_dropped():
    def span(file, called_from=None, is_primary=True):
        return {"file_name": file, "is_primary": is_primary, "expansion": called_from and {"span": span(called_from)}}

    messages = {
        "in an old file": [span("old.rs"), span("new.rs", is_primary=False)],
        "in a new file": [span("new.rs"), span("old.rs", is_primary=False)],
        "in a macro that an old file calls": [span("new.rs", called_from="old.rs")],
        "in a macro that a new file calls": [span("old.rs", called_from="new.rs")],
        "in no file": [],
    }
    events = [{"reason": "compiler-message", "message": {"rendered": k, "spans": v}} for k, v in messages.items()]
    output = "\n".join(map(json.dumps, [*events, *events, {"reason": "build-finished"}]))
    assert clippy_findings(output, {"old.rs"}.__contains__) == [
        "clippy: in a new file",
        "clippy: in a macro that a new file calls",
        "clippy: in no file",
    ]


def test_of_go_vets_findings_only_those_in_exempt_files_are_dropped():
    findings = [{"posn": f"{name}:3:2", "message": "wrong"} for name in ("old.go", "new.go")]
    output = "{}\n" + json.dumps({"package": {"printf": findings}}, indent=1)
    assert list(vet_findings(output, {"old.go"}.__contains__)) == ["go vet: new.go:3:2: wrong"]


@pytest.mark.parametrize("output", ['{"package": {"printf": {"error": "it broke"}}}', "panic: it broke"])
def test_output_that_is_not_a_list_of_findings_is_a_failure(output):
    with pytest.raises(ToolFailed, match="it broke"):
        list(vet_findings(output, lambda _: True))


@pytest.mark.parametrize("command", [("no-such-program",), (sys.executable, "-Sc", "raise SystemExit(2)")])
def test_a_tool_that_is_missing_or_crashes_fails_the_check_with_advice(tmp_path, monkeypatch, capsys, command):
    monkeypatch.setattr(tools, "SHELLCHECK", Tool("ShellCheck", command, "install it", findings_status=1))
    assert main(["shell"], checkout(tmp_path, {"a.sh": ""})) == 1
    assert "If ShellCheck is missing or broken, install it." in capsys.readouterr().out


def test_a_file_that_no_compiler_would_see_is_a_failure(tmp_path):
    with pytest.raises(ToolFailed, match=r"cannot check stray\.go"):
        list(tools.go_vet(Sources(checkout(tmp_path, {"stray.go": ""}))))


CRATE = {
    "a/Cargo.toml": '[package]\nname = "a"\nversion = "0.1.0"\nedition = "2024"\n',
    "a/src/lib.rs": "pub mod new;\npub mod old;\n",
}
MODULE = {"a/go.mod": "module a\n\ngo 1.24\n"}
PLANTED = {
    "javascript": ({}, "a/{}.mjs", "export const NAME = (a) => a == b;\n", ["Prettier:", "eqeqeq", "no-undef"]),
    "rust": (CRATE, "a/src/{}.rs", "pub fn NAME(a: u8)->bool { a == a }\n", ["rustfmt:", "eq_op"]),
    "go": (MODULE, "a/{}.go", "package a\nfunc NAME(a int) { a = a }\n", ["gofmt:", "self-assignment"]),
    "shell": ({}, "-a b/{}", "#!/bin/sh\necho $1\n", ["SC2086"]),
}
"""For each language: the project around a bad file, the file's path and text, and what the tools must say."""


@pytest.mark.system
@pytest.mark.parametrize("language", tools.CHECKS)
def test_the_real_tools_object_to_a_bad_file_but_not_to_its_exempt_twin(tmp_path, capsys, language):
    project, path, text, expected = PLANTED[language]
    twins = {path.format(name): text.replace("NAME", f"{name}One") for name in ("old", "new")}
    assert main([language], checkout(tmp_path, project | twins, exempt=[path.format("old")])) == 1
    output = capsys.readouterr().out
    assert [words for words in [*expected, path.format("new")] if words not in output] == []
    assert path.format("old").removeprefix("a/") not in output.replace(str(tmp_path), "")
    assert "missing or broken" not in output


@pytest.mark.system
@pytest.mark.parametrize("language", ["rust", "go"])
def test_an_exempt_file_that_does_not_compile_fails_the_check(tmp_path, capsys, language):
    """The new files beside it could not be checked."""
    project, path, _, _ = PLANTED[language]
    old, new = {"rust": ("pub fn f() { absent() }\n", "\n"), "go": ("package a\nvar _ = absent\n", "package a\n")}[
        language
    ]
    files = project | {path.format("old"): old, path.format("new"): new}
    assert main([language], checkout(tmp_path, files, exempt=[path.format("old")])) == 1
    assert "absent" in capsys.readouterr().out


@pytest.mark.system
@pytest.mark.parametrize(
    ("language", "files", "stray"),
    [
        ("rust", CRATE | {"a/src/lib.rs": '#[path = "b c.rs"]\npub mod b;\n', "a/src/b c.rs": "\n"}, "a/src/stray.rs"),
        ("go", MODULE | {"a/a.go": "package a\n", "a/a_test.go": "package a\n"}, "a/a_windows.go"),
    ],
)
def test_a_file_that_the_build_leaves_out_fails_the_check(tmp_path, capsys, language, files, stray):
    assert main([language], checkout(tmp_path, files | {stray: {"rust": "\n", "go": "package a\n"}[language]})) == 1
    finding, _verdict = capsys.readouterr().out.splitlines()
    assert f"cannot check {stray}," in finding
