"""The options that narrow a consent or an access request to part of a chart, in addition to compartments."""

import functools
from collections.abc import Callable
from typing import Any

import click

from p2pledger.cli.common.values import Hex, MonthsValue


def scope_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the scope options, and pass them to the command as one `Scope` named `scope`."""

    @click.option(
        "--class",
        "classes",
        type=Hex(16),
        multiple=True,
        metavar="HANDLE",
        help="Only records of this class. Can be repeated.",
    )
    @click.option(
        "--months",
        type=MonthsValue(),
        metavar="FROM..TO",
        help="Only records from these months, such as 2022-01..2022-12.",
    )
    @click.option(
        "--author",
        "authors",
        type=Hex(16),
        multiple=True,
        metavar="HANDLE",
        help="Only records by this author. Can be repeated.",
    )
    @click.option(
        "--encounter",
        "encounters",
        type=Hex(16),
        multiple=True,
        metavar="HANDLE",
        help="Only records from this encounter. Can be repeated.",
    )
    @functools.wraps(command)
    def wrapped(
        *args: Any,
        classes: tuple[bytes, ...],
        months: tuple[int, int] | None,
        authors: tuple[bytes, ...],
        encounters: tuple[bytes, ...],
        **options: Any,
    ) -> Any:
        from p2pledger.wallet.consents import Scope

        named = (tuple(sorted(set(handles))) for handles in (authors, encounters))
        scope = Scope(tuple(sorted(set(classes))), None, months, (), *named)
        return command(*args, scope=scope, **options)

    return wrapped
