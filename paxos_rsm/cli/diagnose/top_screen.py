"""Draws an overview of the cluster for a terminal: problems first, then members, figures, methods, locks, objects,
what is busy, and slow requests.

If the terminal has too few lines, each part is cut at its end and says how much is missing. Text from users and servers
is escaped, so it cannot control the terminal.
"""

import time
from collections.abc import Callable, Iterable, Sequence
from heapq import nlargest
from itertools import zip_longest
from typing import TYPE_CHECKING

from rich.console import Console, Group, RenderableType
from rich.text import Text

from paxos_rsm.cli.output import fitting_table, text_of
from paxos_rsm.util.units import human_bytes

if TYPE_CHECKING:
    from paxos_rsm.client.cluster.overview import (
        BusyClient,
        BusyKey,
        ClientName,
        MethodOverview,
        ObjectOverview,
        Overview,
        Place,
        Problem,
        QueueOverview,
        ServerOverview,
        SlowRequest,
    )

FIGURES: "dict[str, Callable[[ServerOverview], str]]" = {
    "writes/s": lambda server: _rate(_last(server.samples.writes_per_s)),
    "reads/s": lambda server: _rate(_last(server.samples.reads_per_s)),
    "write p99": lambda server: _time(_last(server.samples.write_p99_us)),
    "sync p99": lambda server: _time(_last(server.samples.sync_p99_us)),
    "cpu": lambda server: f"{_last(server.samples.cpu_percent):.0f} %",
    "memory": lambda server: human_bytes(server.status.memory_bytes),
    "disk free": lambda server: human_bytes(server.disk_free_bytes) if server.disk_bytes else "",
    "applied": lambda server: f"{server.status.applied_slot:,}",
    "snapshot": lambda server: f"{server.status.snapshot_slot:,}" if server.status.snapshot_slot else "none",
}
"""Columns with figures of each member."""
COLUMNS = ("member", "role", "behind", *FIGURES, "hears")
OPTIONAL = (
    "snapshot",
    "applied",
    "memory",
    "reads/s",
    "cpu",
    "sync p99",
    "disk free",
    "writes/s",
    "write p99",
    "behind",
    "hears",
)
"""Columns to leave out on a narrow terminal, in this order."""
STYLES = {"leader": "bold green", "silent": "bold red", "candidate": "yellow", "forming": "yellow"}

BARS, ASCII_BARS = " ▁▂▃▄▅▆▇█", " .:-=+*%#"
PLOT_LINES = 4
NAMES_SHOWN = 3
BUSY_SHOWN = 3
WATCHERS_SHOWN = 2


def draw(
    console: Console,
    overview: "Overview",
    *,
    lines_max: int = 10_000,
    member: str = "",
    trouble: str = "",
    keys: str = "",
    slowest_first: bool = False,
) -> Group:
    """Returns the screen.

    ``member``: plots the figures of this member instead of the cluster's. ``trouble`` says why there is no newer
    overview, and ``keys`` what the keys do. Without ``slowest_first``, the newest of the slow requests come first.
    """
    # Three lines: the first one, the head of the table, and a blank one before it.
    free_lines = lines_max - len(overview.servers) - 3
    load = [*_plots(console, overview, member), *_usage(overview)] if free_lines > 2 * PLOT_LINES else []
    queues = _queues(overview.queues, overview.more_queues)
    # A lock for which others wait must be seen, however many problems there are.
    queue_lines = 4 if any(queue.waiting for queue in overview.queues) else 0
    problem_lines = free_lines - len(load) - bool(load) - queue_lines
    alerts = [*overview.problems, *(each for each in overview.notes if each.alert)]
    problems = _problems(console, alerts, trouble, problem_lines)
    free_lines -= len(problems)
    rows: list[RenderableType] = [_head(overview, keys), *problems, Text(), _members(console, overview)]
    slow = _slow_requests(overview.servers, slowest_first, keys and "s: sort")
    for part in (
        load,
        _methods(console, overview.methods),
        queues,
        _objects(overview.objects),
        _busiest(overview.servers),
        slow,
    ):
        if shown := _shortened(part, free_lines - 1):
            rows += [Text(), *shown]
            free_lines -= len(shown) + 1
    return Group(*rows)


def plot(values: Sequence[float], width: int, bars: str = BARS) -> str:
    """Returns the latest ``width`` values as bars of one line. The highest bar is the largest value."""
    shown, steps = values[-width:], len(bars) - 1
    top = max(shown, default=0) or 1
    # A small value still gets a bar, unlike 0.
    return "".join(bars[min(steps, max(1, round(steps * each / top))) if each > 0 else 0] for each in shown)


# ---- parts -----------------------------------------------------------------------------------------------


def _head(overview: "Overview", keys: str) -> Text:
    """Returns the title line: members, leader, revision, time and the help for the keys."""
    statuses = [server.status for server in overview.servers if not server.status.error]
    leader = max((each for each in statuses if each.leader), key=lambda each: each.ballot, default=None)
    # Without a login, the overview has only the endpoints.
    count = max([len(overview.servers), *(server.voters for server in overview.servers)])
    leadership = "no leader" if leader is None else f"{_plain(leader.leader)} leads"
    revision = max((status.revision for status in statuses), default=0)
    title = f"{count} member{'s' * (count != 1)}, {leadership}" + f", revision {revision:,}" * (revision > 0)
    source = f"   {time.strftime('%H:%M:%S')} from {_plain(overview.asked)}"
    return _line((title, "bold"), source, (f"   {keys}", "dim"))


def _problems(console: Console, problems: "Sequence[Problem]", trouble: str, lines_max: int) -> list[Text]:
    """Returns as many problems and remedies as fit into ``lines_max``. A connection error replaces them all."""
    if trouble:
        return _wrapped(console, f"! {trouble}", "bold red")
    if not problems:
        return [_line(("no problems", "green"))]
    lines: list[Text] = []
    for at, problem in enumerate(problems):
        text = _wrapped(console, f"! {problem.text}", "bold red" if problem.critical else "bold yellow")
        is_repeated = at > 0 and problem.remedy == problems[at - 1].remedy
        remedy = [] if is_repeated else _wrapped(console, f"  {problem.remedy}", "")
        remaining = len(problems) - at - 1
        lines_left = lines_max - len(lines) - bool(remaining)  # reserves a line for "and N more"
        if at and len(text) > lines_left:  # the first problem is always shown
            return [
                *lines,
                _line((f"  and {remaining + 1} more problem{'s' * (remaining > 0)}", "bold yellow")),
            ]
        lines += text
        # Always shows the remedy of the worst problem, and those of others if all problems still fit.
        if len(text) + len(remedy) + (remaining if at else 0) <= lines_left:
            lines += remedy
    return lines


def _members(console: Console, overview: "Overview") -> RenderableType:
    decided = max((server.status.decided_slot for server in overview.servers), default=0)
    running = {server.status.name for server in overview.servers if not server.status.error}
    rows = [_member(server, decided, running) for server in overview.servers]
    return fitting_table(console, COLUMNS, rows, COLUMNS[2:-1], OPTIONAL, is_plain=True)


def _member(server: "ServerOverview", decided: int, running: set[str]) -> list[str | Text]:
    status = server.status
    name = _plain(status.name) or f"{status.member_id:x}"
    if server.status.error:
        return [name, Text("silent", STYLES["silent"]), *[""] * (len(COLUMNS) - 2)]
    role = "learner" if status.learner else _plain(status.role)
    unheard = sorted(running - set(server.hears))
    hears = Text("all") if not unheard else Text(f"not {', '.join(map(_plain, unheard))}", "bold red")
    figures = [figure(server) for figure in FIGURES.values()]
    return [name, Text(role, STYLES.get(role, "")), f"{decided - status.applied_slot:,}", *figures, hears]


def _plots(console: Console, overview: "Overview", member: str) -> list[Text]:
    """Plots the rates and latencies of ``member``, or of the whole cluster if it is empty."""
    chosen = [server for server in overview.servers if member in ("", server.status.name)]
    samples = [server.samples for server in chosen]
    bars = ASCII_BARS if console.options.ascii_only else BARS
    rows: tuple[tuple[str, Sequence[float], Callable[[float], str]], ...] = (
        (f"writes/s {_plain(member)}", _joined(sum, [each.writes_per_s for each in samples]), _rate),
        ("  p99", _joined(max, [each.write_p99_us for each in samples]), _time),
        ("reads/s", _joined(sum, [each.reads_per_s for each in samples]), _rate),
        ("  p99", _joined(max, [each.read_p99_us for each in samples]), _time),
    )
    lines = []
    for label, values, format_value in rows:
        drawn = plot(values, max(console.width - 40, 1), bars)
        lines.append(_line(f"{label:<12}{format_value(_last(values)):>9}  ", (drawn, "cyan")))
        if any(values):
            lines[-1].append(f"  up to {format_value(max(values))}", "dim")
    return lines


def _usage(overview: "Overview") -> list[Text]:
    """Returns what the cluster stores and what clients have open, as the asked server knows it."""
    own = next((server for server in overview.servers if server.status.name == overview.asked), None)
    if own is None:
        return []
    parts = [f"sessions {own.status.sessions:,}"]
    if own.status.revision:  # the key-value store
        size = human_bytes(own.state_bytes) + f" of {human_bytes(own.quota_bytes)}" * (own.quota_bytes > 0)
        watches = sum(server.watches for server in overview.servers)
        parts = [f"keys {own.keys:,} ({size})", f"leases {own.leases:,}", f"watches {watches:,}", *parts]
    lines = [_line(f"{'in use':<12}{'  '.join(parts)}")]
    if own.old_bytes:
        lines.append(_line(f"{'':<12}{human_bytes(own.old_bytes)} are old versions of keys"))
    return lines


def _methods(console: Console, methods: "Sequence[MethodOverview]") -> list[Text]:
    """Returns a table with one line for each method, the busiest first. A long name loses its beginning."""
    rows = [("method", "calls", "failed", "raised", "calls/s", "p99")] if methods else []
    for each in sorted(methods, key=lambda each: -each.calls_per_s):
        counts = f"{each.calls:,}", f"{each.failures:,}", f"{each.exceptions:,}"
        rows.append((_plain(each.name), *counts, _rate(each.calls_per_s), _time(each.p99_us)))
    width = min(max((len(row[0]) for row in rows), default=0), max(console.width - 50, 10))
    lines = ("{:<{}}{:>14}{:>10}{:>8}{:>9}{:>9}".format(name[-width:], width, *rest) for name, *rest in rows)
    return [_line((line, "" if at else "bold")) for at, line in enumerate(lines)]


def _queues(queues: "Sequence[QueueOverview]", more: int) -> list[Text]:
    if not queues:
        return []
    lines = [_line(("locks and elections", "bold"))]
    for queue in queues:
        holders = 1 + queue.other_holders
        if queue.is_group:
            state = f"{holders:,} member{'s' * (holders > 1)}: "
        else:
            state = f"held by {holders:,}: " if queue.other_holders else "held by "
        # Only one holder is named if others wait, so that the waiters fit into the line.
        names = _names(queue.places[: 1 if queue.waiting else holders], holders)
        lines.append(_line(f"{text_of(queue.name, 40)}  {state}{names}"))
        if queue.waiting:
            lines[-1].append(f"; {queue.waiting:,} wait{'s' * (queue.waiting == 1)}: ", "yellow")
            lines[-1].append(_names(queue.places[holders:], queue.waiting))
    if more:
        lines.append(_line((f"and {more:,} more", "dim")))
    return lines


def describe_object(found: "ObjectOverview") -> str:
    count = f"{found.count:,} object{'s' * (found.count != 1)}, " * found.name.endswith("/")
    size = human_bytes(found.memory_bytes)
    return f"{_plain(found.name)}  {_plain(found.class_name)}  {count}about {size}".lstrip()


def _objects(objects: "Sequence[ObjectOverview]") -> list[Text]:
    lines = [_line(describe_object(each)) for each in objects]
    return [_line(("objects", "bold")), *lines] if lines else []


def _names(places: "Sequence[Place]", total: int) -> str:
    names = [_owner_name(place) for place in places[:NAMES_SHOWN]]
    return ", ".join(names + ["..."] * (total > len(names)))


def _owner_name(place: "Place") -> str:
    if place.value:
        return text_of(place.value, 40)
    return _client(place.client) if place.client.address else f"lease {place.lease:x}"


def _busiest(servers: "Iterable[ServerOverview]") -> list[Text]:
    """Returns the keys with the most requests, and the clients with the most requests, watches or buffered bytes."""
    keys = [(busy, server.status.name) for server in servers for busy in server.busy_keys]
    clients = [(busy, server.status.name) for server in servers for busy in server.busy_clients]
    if not keys and not clients:
        return []
    lines = [_line(("busiest keys and clients of the last minute", "bold"))]
    for key, server in nlargest(BUSY_SHOWN, keys, key=_load):
        more = f" and {key.more_clients:,} more" if key.more_clients else ""
        summary = f"{text_of(key.key, 30)}  {_describe_load(key)}"
        lines.append(_line(f"{summary} by {_client(key.client)}{more}  at {_plain(server)}"))
    watchers = nlargest(WATCHERS_SHOWN, clients, key=lambda each: each[0].watches)
    buffering = [each for each in clients if _buffered_bytes(each[0])]
    most_buffered = nlargest(BUSY_SHOWN, buffering, key=lambda each: sum(_buffered_bytes(each[0]).values()))
    for busy, server in dict.fromkeys((*nlargest(BUSY_SHOWN, clients, key=_load), *watchers, *most_buffered)):
        lines.append(_line(f"{_client(busy.client)}  {_describe_load(busy)}  at {_plain(server)}"))
    return lines


def _load(reported: "tuple[BusyKey | BusyClient, str]") -> float:
    return reported[0].writes_per_s + reported[0].reads_per_s


def _buffered_bytes(busy: "BusyKey | BusyClient") -> dict[str, int]:
    sizes = {kind: getattr(busy, f"{kind}_bytes", 0) for kind in ("request", "answer", "event")}
    return {kind: size for kind, size in sizes.items() if size}


def _describe_load(busy: "BusyKey | BusyClient") -> str:
    watches = getattr(busy, "watches", 0)
    amounts = (
        f"{_rate(busy.writes_per_s)} writes/s" if busy.writes_per_s else "",
        f"{_rate(busy.reads_per_s)} reads/s" if busy.reads_per_s else "",
        f"{watches:,} watch{'es' * (watches > 1)}" if watches else "",
        *(f"{human_bytes(size)} of {kind}s" for kind, size in _buffered_bytes(busy).items()),
    )
    return ", ".join(filter(None, amounts))


def _client(client: "ClientName") -> str:
    user = f" ({text_of(client.user.encode(), 30)})" if client.user else ""
    return (_plain(client.address) or "unknown") + user


def _slow_requests(servers: "Iterable[ServerOverview]", slowest_first: bool, key: str) -> list[Text]:
    """Returns a heading and a line per slow request. ``key`` is the keyboard hint for the heading."""
    found = [(slow, server.status.name) for server in servers for slow in server.slow_requests]
    if not found:
        return []
    found.sort(key=lambda each: -each[0].took_us if slowest_first else -each[0].at_ms)
    order = "slowest" if slowest_first else "newest"
    heading = _line((f"slow requests, {order} first", "bold"), (f"   {key}", "dim"))
    return [heading, *(_slow(slow, name) for slow, name in found)]


def _slow(slow: "SlowRequest", server: str) -> Text:
    clock = time.strftime("%H:%M:%S", time.localtime(slow.at_ms / 1000))
    steps = ", ".join(f"{_plain(step.name)} {_time(step.took_us)}" for step in slow.steps if step.took_us)
    what = f"{_plain(slow.method)} {text_of(slow.key, 30)}".rstrip()
    return _line(f"{clock}  {_plain(server)}  {what}  ", (_time(slow.took_us), "yellow"), f"  {steps}")


# ---- lines and numbers -----------------------------------------------------------------------------------


def _line(*parts: str | tuple[str, str]) -> Text:
    line = Text(no_wrap=True, overflow="ellipsis")
    for part in parts:
        line.append(part) if isinstance(part, str) else line.append(*part)
    return line


def _wrapped(console: Console, text: str, style: str) -> list[Text]:
    """Breaks a sentence into lines. All but the first are indented."""
    first, *others = Text(_plain(text), style).wrap(console, max(console.width - 2, 10))
    return [first, *(Text("  ").append_text(other) for other in others)]


def _shortened(lines: list[Text], lines_max: int) -> list[Text]:
    """Cuts a section to ``lines_max`` lines, the last of which counts the rest. Drops it if only the heading fits."""
    if len(lines) <= lines_max:
        return lines
    if lines_max < 2:
        return []
    missing = len(lines) - lines_max + 1
    return [*lines[: lines_max - 1], _line((f"and {missing:,} more", "dim"))]


def _plain(text: str) -> str:
    return text_of(text.encode("utf-8", "surrogatepass"), 1_000)


def _joined(join: Callable[[Iterable[float]], float], columns: Sequence[Sequence[float]]) -> list[float]:
    """Combines the samples of several servers, aligned at the latest ones."""
    rows = zip_longest(*map(reversed, columns), fillvalue=0)
    return [join(row) for row in rows][::-1]


def _last(values: Sequence[float]) -> float:
    return values[-1] if values else 0


def _rate(per_s: float) -> str:
    return f"{per_s:,.0f}" if per_s >= 10 or not per_s else f"{per_s:.1f}"


def _time(us: float) -> str:
    if not us:
        return ""
    if us < 1_000:
        return f"{us:.0f} µs"
    return f"{us / 1e3:.3g} ms" if us < 999_500 else f"{us / 1e6:.3g} s"
