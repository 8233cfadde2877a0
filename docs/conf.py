"""Sphinx settings for `make docs`, which builds the site from the repository's Markdown files as they are.

The source folder is the repository's root, so links to the README and to files beside the code work both here and in a
Git host's file view. The site's navigation is made from the lists in docs/README.md.
"""

import re
from pathlib import Path

from pygments.lexers.special import TextLexer
from sphinx.application import Sphinx

from p2pledger import __version__

project = "p2pledger"
release = __version__
html_title = f"p2pledger {release}"
html_theme = "furo"
html_show_copyright = False
extensions = ["myst_parser", "sphinxcontrib.mermaid"]
root_doc = "docs/README"
include_patterns = ["*.md", "web/README.md"]
include_patterns += [f"{folder}/**.md" for folder in ("docs", "bench", "configs", "examples", "tests")]
highlight_language = "none"
myst_heading_anchors = 4
myst_fence_as_directive = ["mermaid"]
suppress_warnings = ["toc.not_included"]  # READMEs beside the code are reached by links alone.


def setup(app: Sphinx) -> None:
    """Register the hooks below."""
    for language in ("csv", "haproxy"):  # Pygments has no lexers for these.
        app.add_lexer(language, TextLexer)
    app.connect("source-read", _add_navigation)
    app.connect("build-finished", _add_start_page)


def _add_navigation(app: Sphinx, name: str, source: list[str]) -> None:
    if name == root_doc:
        for section in source[0].split("\n## ")[1:]:
            caption = section.partition("\n")[0]
            pages = "\n".join(re.findall(r"^- \[[^]]+\]\(([^)#]+)\.md\)", section, re.MULTILINE))
            source[0] += f"\n```{{toctree}}\n:hidden:\n:caption: {caption}\n\n{pages}\n```\n"


def _add_start_page(app: Sphinx, error: Exception | None) -> None:
    redirect = f'<!doctype html><meta http-equiv="refresh" content="0; url={root_doc}.html">\n'
    Path(app.outdir, "index.html").write_text(redirect)
