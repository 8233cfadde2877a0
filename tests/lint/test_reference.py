"""The reference pages are what the code says today."""

import pytest

from docs.generate import FOLDER, PAGES, render
from docs.generate.markdown import one_line, paragraphs, table

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", PAGES)
def test_a_generated_page_is_up_to_date(name):
    is_current = (FOLDER / name).read_text(encoding="utf-8") == render(name)
    assert is_current, "run `make reference` and commit the result"


def test_help_text_is_not_read_as_markup():
    assert one_line("a <b>\n  *c* `<d>` [e]") == r"a \<b> \*c\* `<d>` \[e]"
    assert table(["Option"], [["`--form [a|b]`"]]).endswith(r"| `--form [a\|b]` |")
    assert (
        paragraphs("Run it.\n\n\b\nExample:\n  p2pledger demo") == "Run it.\n\n```text\nExample:\n  p2pledger demo\n```"
    )
