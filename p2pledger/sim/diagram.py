"""Draw a run as a space-time (Lamport) diagram: one HTML page with inline SVG, which needs no script or network.

Each node is a vertical line, and time runs downwards. The time axis is not to scale: busy moments are stretched so that
every event has a line of text, and idle periods are cut short.
"""

import html
from collections.abc import Iterator, Sequence

from p2pledger.sim.notation import shortened
from p2pledger.sim.timeline import Event, Message, Timeline, describe_broadcast

MESSAGES_MAX = 6_000
"""How many of the latest messages are drawn. A browser slows down with many more; the trace has the others."""
LEFT_PX, TOP_PX, ROW_PX, TEXT_PX, GAP_PX_MAX = 110, 14, 17, 760, 34
LABEL_MAX = 105
"""The number of characters that fit beside the diagram. An event's tooltip has its whole text."""

_LAYERS = {
    "proposal": ("PRE-PREPARE", "#0072b2"),
    "prepare": ("PREPARE", "#009e73"),
    "commit": ("COMMIT", "#e69f00"),
    "view": ("VIEW-CHANGE, NEW-VIEW", "#cc79a7"),
    "data": ("transactions, block sync", "#56b4e9"),
    "other": ("status and others", "#999999"),
}
"""The groups of messages that the reader can show or hide. Okabe and Ito's colours suit colour-blind readers."""
_LAYER_OF = {
    "PRE-PREPARE": "proposal",
    "PREPARE": "prepare",
    "COMMIT": "commit",
    **dict.fromkeys(("VIEW-CHANGE", "NEW-VIEW"), "view"),
    **dict.fromkeys(("BATCH-PUSH", "RANGE-REQUEST", "RANGE-REPLY", "CERTIFIED", "TRANSFER"), "data"),
}
_STYLE = """
body { font: 14px system-ui, sans-serif; margin: 0 20px 20px; color: #1a1a1a; background: #fff; width: max-content }
h1, pre, p, ul { max-width: 1200px; overflow-wrap: anywhere }
h1 { font-size: 20px } h2 { font-size: 15px; margin-bottom: 4px } ul { margin-top: 0 }
pre { background: #f5f5f5; padding: 10px; white-space: pre-wrap }
header { position: sticky; top: 0; background: #fff; border-bottom: 1px solid #ccc; padding-top: 6px }
label { margin-right: 14px; white-space: nowrap } label b { display: inline-block; width: 18px; height: 4px;
  margin: 0 4px 3px 0 }
svg { display: block; font-size: 12px } .name { font-weight: 600; text-anchor: middle }
.time { text-anchor: end; fill: #666 } .rule { stroke: #ececec } .life { stroke: #444; stroke-width: 2 }
.down { stroke: #fff; stroke-width: 4 } .gone { stroke: #c00; stroke-width: 2; stroke-dasharray: 2 5 }
path { fill: none; opacity: .7 } path:hover { stroke-width: 3; opacity: 1 } .lost { stroke-dasharray: 3 3 }
.client { fill: #0059a0 } .block { fill: #1a1a1a } .note { fill: #666 } .start { fill: #00704f; font-weight: 600 }
.crash, .fault, .network { fill: #b00000; font-weight: 600 } .band { fill: #fff0d0 } .failed { fill: #ffdada }
"""


def render_diagram(
    timeline: Timeline,
    nodes: int,
    report: str,
    plan: Sequence[str] = (),
    failed: tuple[int, int | None] | None = None,
) -> str:
    """Return the page. `report` is the text at the top, and `failed` holds the time and the node of a failure."""
    headline, _, details = report.partition("\n")
    messages = [entry for entry in timeline.entries if isinstance(entry, Message)]
    drawn, events = messages[-MESSAGES_MAX:], timeline.events()
    if failed is not None:
        events.append(Event(failed[0], "fault", failed[1], f"FAILURE: {headline}"))
    layout = _Layout(nodes, events, drawn)
    departures = list(layout.departures(timeline))[-MESSAGES_MAX:]
    parts = [
        '<!doctype html>\n<html lang="en"><meta charset="utf-8">',
        f"<title>{html.escape(shortened(headline))}</title><style>{_STYLE}{_layer_styles()}</style>",
        f"<h1>{html.escape(headline)}</h1>",
        f"<pre>{html.escape(details)}</pre>" if details else "",
        f"<h2>The plan</h2><ul>{''.join(f'<li>{html.escape(line)}</li>' for line in plan)}</ul>" if plan else "",
        "<p>Time runs downwards, not to scale. A dashed arrow that ends in a cross is a lost message, and a dotted red "
        "line is a node that is down. Point at an arrow to read it.",
        f" Messages before {drawn[0].at_ms} ms are not drawn." if len(drawn) < len(messages) else "",
        "" if timeline.is_complete else f" The diagram starts at {timeline.entries[0].at_ms} ms.",
        "" if failed is None else ' <a href="#failure">Go to the failure.</a>',
        "</p>",
        _header(layout),
        f'<svg width="{layout.width}" height="{layout.height}" role="img" aria-label="Space-time diagram">',
        *_rows(layout, events, failed is not None),
        *_lifelines(layout, events),
        *(
            _arrow(layout, message, y, delay)
            for message, y in zip(drawn, departures, strict=True)
            for delay in message.delays or (None,)
        ),
        *(_event(layout, event, y) for event, y in zip(events, layout.rows, strict=True)),
        '</svg><div id="failure"></div></html>',
    ]
    return "\n".join(filter(None, parts))


class _Layout:
    """The positions of nodes and moments on the page."""

    def __init__(self, nodes: int, events: Sequence[Event], messages: Sequence[Message]) -> None:
        self.nodes = nodes
        self.column = max(56, min(130, 520 // max(1, nodes)))
        self.text_x = self.x(nodes - 1) + 40
        self.width = self.text_x + TEXT_PX
        self.end_ms = max((entry.at_ms for group in (events, messages) for entry in group), default=0)
        moments = _moments(messages) | {event.at_ms for event in events}
        # Messages that are hidden at first get hardly any room, or idle periods would fill the page.
        shown = _moments([one for one in messages if _layer_of(one) != "other"]) | {event.at_ms for event in events}
        self.rows: list[int] = []
        """The vertical position of each event."""
        self._tops: dict[int, int] = {}
        y, before = TOP_PX, 0
        for at_ms in sorted(moment for moment in moments if moment <= self.end_ms):
            y += min(GAP_PX_MAX, 3 * (at_ms - before)) if at_ms in shown else 1
            self._tops[at_ms], before = y, at_ms
            while len(self.rows) < len(events) and events[len(self.rows)].at_ms <= at_ms:
                y = max(y, self.rows[-1] + ROW_PX) if self.rows else y
                self.rows.append(y)
        self.height = y + 2 * ROW_PX

    def x(self, node: int) -> int:
        return LEFT_PX + node * self.column

    def arrival_y(self, at_ms: int) -> int:
        return self._tops[at_ms] if at_ms <= self.end_ms else self.height

    def departures(self, timeline: Timeline) -> Iterator[int]:
        """Yield where each message starts: below the events before it, and above those later in its millisecond."""
        rows, latest = iter(self.rows), 0
        for entry in timeline.entries:
            if isinstance(entry, Event):
                latest = next(rows)
            else:
                yield max(latest, self._tops.get(entry.at_ms, 0))


def _moments(messages: Sequence[Message]) -> set[int]:
    """Return the times at which these messages leave and arrive."""
    return {message.at_ms + delay for message in messages for delay in (0, *message.delays)}


def _layer_of(message: Message) -> str:
    return _LAYER_OF.get(message.described.kind, "other")


def _layer_styles() -> str:
    return (
        "".join(
            f"path.{layer} {{ stroke: {colour}; marker-end: url(#tip-{layer}) }} "
            f"body:has(#show-{layer}:not(:checked)) path.{layer} {{ display: none }}\n"
            for layer, (_, colour) in _LAYERS.items()
        )
        + "svg path.lost { marker-end: url(#cross) }"
    )


def _header(layout: _Layout) -> str:
    """Return the legend, whose boxes show and hide messages, and the nodes' names. Both stay in view."""
    boxes = "".join(
        f'<label><input type="checkbox" id="show-{layer}"{"" if layer == "other" else " checked"}>'
        f'<b style="background: {colour}"></b>{name}</label>'
        for layer, (name, colour) in _LAYERS.items()
    )
    marker = '<marker id="{}" markerWidth="8" markerHeight="8" refX="{}" refY="4" orient="auto" '
    marker += 'markerUnits="userSpaceOnUse">{}</marker>'
    tips = "".join(
        marker.format(f"tip-{layer}", 8, f'<polygon points="0,1 8,4 0,7" fill="{colour}"/>')
        for layer, (_, colour) in _LAYERS.items()
    )
    cross = marker.format("cross", 4, '<polyline points="1,1 7,7 4,4 1,7 7,1" fill="none" stroke="#c00"/>')
    names = "".join(f'<text class="name" x="{layout.x(i)}" y="20">node {i}</text>' for i in range(layout.nodes))
    return f'<header>{boxes}<svg width="{layout.width}" height="26"><defs>{tips}{cross}</defs>{names}</svg></header>'


def _rows(layout: _Layout, events: Sequence[Event], has_failed: bool) -> Iterator[str]:
    """Yield the background of each event's row: a rule, or a band if the event concerns the whole world."""
    for number, (event, y) in enumerate(zip(events, layout.rows, strict=True), 1):
        band = "failed" if has_failed and number == len(events) else "band" if event.node is None else ""
        if band:
            yield f'<rect class="{band}" y="{y - ROW_PX // 2}" width="{layout.width}" height="{ROW_PX}"/>'
        else:
            yield f'<line class="rule" x1="{LEFT_PX - 30}" x2="{layout.text_x - 6}" y1="{y}" y2="{y}"/>'


def _lifelines(layout: _Layout, events: Sequence[Event]) -> Iterator[str]:
    def line(style: str, node: int, top: int, bottom: int) -> str:
        return f'<line class="{style}" x1="{layout.x(node)}" x2="{layout.x(node)}" y1="{top}" y2="{bottom}"/>'

    for node in range(layout.nodes):
        yield line("life", node, 0, layout.height)
        changes = [
            (event.kind, y)
            for event, y in zip(events, layout.rows, strict=True)
            if event.node == node and event.kind in ("crash", "start")
        ]
        for (kind, top), (_, bottom) in zip(changes, [*changes[1:], ("start", layout.height)], strict=False):
            if kind == "crash":
                yield line("down", node, top, bottom) + line("gone", node, top, bottom)


def _arrow(layout: _Layout, message: Message, y: int, delay: int | None) -> str:
    """Return the arrow for one copy of a message, starting at `y`. It is lost if `delay` is None."""
    layer = _layer_of(message)
    x, target_x = layout.x(message.source), layout.x(message.target)
    if delay is None:
        layer, end = f"{layer} lost", f"{target_x + (layout.column if x > target_x else -layout.column) // 3} {y + 10}"
    else:
        end = f"{target_x} {max(y, layout.arrival_y(message.at_ms + delay))}"
    title = html.escape(f"{message.at_ms} ms: {describe_broadcast([message])}")
    return f'<path class="{layer}" d="M{x} {y}L{end}"><title>{title}</title></path>'


def _event(layout: _Layout, event: Event, y: int) -> str:
    text, mark = event.text, ""
    if event.node is not None:
        x = layout.x(event.node)
        square, dot = f'<rect x="{x - 5}" y="{y - 5}" width="10" height="10"/>', f'<circle cx="{x}" cy="{y}" r="5"/>'
        mark = square if event.kind == "block" else dot
    return (
        f'<g class="{event.kind}"><title>{html.escape(text)}</title>{mark}'
        f'<text class="time" x="{LEFT_PX - 36}" y="{y + 4}">{event.at_ms} ms</text>'
        f'<text x="{layout.text_x}" y="{y + 4}">{html.escape(shortened(text, LABEL_MAX))}</text></g>'
    )
