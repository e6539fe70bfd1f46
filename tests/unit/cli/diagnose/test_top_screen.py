"""What an operator sees first, on a terminal of 80 columns and 24 lines."""

import io
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import pytest
from rich.console import Console

from paxos_rsm.cli.diagnose.top_screen import ASCII_BARS, draw, plot
from paxos_rsm.client.cluster.members import Ballot, MemberStatus
from paxos_rsm.client.cluster.overview import (
    BusyClient,
    BusyKey,
    ClientName,
    MethodOverview,
    Overview,
    Place,
    Problem,
    QueueOverview,
    Samples,
    ServerOverview,
    SlowRequest,
    Step,
)

ALL = ("n1", "n2", "n3")
BUSY = Samples(
    writes_per_s=(0.0, 500.0, 1000.0),
    write_p99_us=(0, 900, 4200),
    reads_per_s=(0.0, 100.0, 50.0),
    read_p99_us=(0, 300, 700),
    sync_p99_us=(0, 1900, 1900),
    cpu_percent=(1.0, 30.0, 33.3),
)


def server(name: str, role: str = "follower", applied: int = 9_000, **more: Any) -> ServerOverview:
    """Returns the overview of a busy server whose cluster has decided 9,000 slots."""
    status = MemberStatus(
        name,
        int(name[1:]),
        f"{name}:2379",
        role,
        leader="n1",
        ballot=Ballot(3, 1),
        decided_slot=9_000,
        applied_slot=applied,
        revision=4_711,
        memory_bytes=100 << 20,
    )
    defaults = {"hears": ALL, "samples": BUSY, "disk_bytes": 200 << 30, "disk_free_bytes": 77 << 30}
    return ServerOverview(status, **(defaults | more))


def silent(name: str) -> ServerOverview:
    """Returns the overview of a server that does not answer."""
    return ServerOverview(MemberStatus(name, int(name[1:]), "", error="connection refused"))


HEALTHY = Overview("n2", (server("n1", "leader"), server("n2"), server("n3")))
NO_SPARE = Problem(
    "PaxosNoSpareVoter", True, "", "the next failure of a member stops the cluster", "Start it"
)
DOWN = Problem("PaxosMemberDown", False, "n1", "n1 does not answer: connection refused", "Start its server")
DISK = Problem(
    "PaxosDiskFillsUp", True, "n3", "the disk of n3 is full", "Free some space " + "and more " * 12
)
LOCK = QueueOverview(
    b"locks/printer", (Place(0xAB, 17, b""), Place(0xCD, 21, b"host-7"), Place(0xEF, 22, b"")), 2
)


def drawn(overview: Overview, width: int = 80, height: int = 24, **more: Any) -> list[str]:
    """Returns the lines of the screen, which must fit."""
    console = Console(width=width, height=height, file=io.StringIO(), markup=False, highlight=False)
    console.print(draw(console, overview, lines_max=height, **more))
    assert isinstance(console.file, io.StringIO)
    lines = console.file.getvalue().splitlines()
    assert len(lines) <= height
    assert max(map(len, lines)) <= width
    return [line.rstrip() for line in lines]


def row(lines: Sequence[str], start: str) -> str:
    """Returns the first line that starts with this text."""
    return next(line for line in lines if line.startswith(start))


def test_a_healthy_cluster_says_so_and_shows_its_load() -> None:
    lines = drawn(HEALTHY)
    assert lines[0].startswith("3 members, n1 leads, revision 4,711")
    assert lines[1] == "no problems"
    # Name, role, lag, writes/s, write and sync latency, CPU, free disk, and connected members.
    expected = "n1 leader 0 1,000 4.2 ms 1.9 ms 33 % 77.0 GiB all"
    assert row(lines, "n1").split() == expected.split()
    # The sum of three servers.
    assert re.fullmatch(r"writes/s +3,000   ▄█  up to 3,000", row(lines, "writes/s"))
    assert "700 µs" in lines[-2]


def test_the_footer_shows_keys_leases_watches_and_sessions() -> None:
    """Watches are summed over the servers. A custom state machine has no revision, and shows only sessions."""
    used = {"keys": 48_211, "state_bytes": 300 << 20, "quota_bytes": 2 << 30, "leases": 12, "watches": 2}
    used["old_bytes"] = 100 << 20
    asked, other = server("n2", **used), server("n1", **used)
    asked = replace(asked, status=replace(asked.status, sessions=5, snapshot_slot=8_000))
    lines = drawn(Overview("n2", (other, asked)), width=120)
    assert lines[-2:] == [
        "in use      keys 48,211 (300.0 MiB of 2.0 GiB)  leases 12  watches 4  sessions 5",
        "            100.0 MiB are old versions of keys",
    ]
    assert row(lines, "n2").split()[-3:] == ["9,000", "8,000", "all"]
    of_users = replace(asked, status=replace(asked.status, revision=0), old_bytes=0)
    assert drawn(Overview("n2", (of_users,)))[-1] == "in use      sessions 5"


def test_when_the_leader_was_killed_the_first_lines_say_what_to_do() -> None:
    killed = Overview(
        "n2", (silent("n1"), server("n2", "leader", hears=ALL[1:]), server("n3")), (NO_SPARE, DOWN)
    )
    lines = drawn(killed)
    assert lines[1:5] == [
        "! the next failure of a member stops the cluster",
        "  Start it",
        "! n1 does not answer: connection refused",
        "  Start its server",
    ]
    assert row(lines, "n1") == "n1      silent"


def test_a_remedy_that_two_problems_share_is_shown_once() -> None:
    other = replace(DOWN, text="n2 does not answer: connection refused")
    assert drawn(replace(HEALTHY, problems=(DOWN, other)))[1:5] == [
        "! n1 does not answer: connection refused",
        "  Start its server",
        "! n2 does not answer: connection refused",
        "",
    ]


def test_the_table_shows_the_lag_and_the_missing_connections_of_a_server() -> None:
    lagging = server("n3", applied=2_000, hears=("n1", "n3"))
    lines = drawn(replace(HEALTHY, servers=(*HEALTHY.servers[:2], lagging)))
    assert row(lines, "n3").split()[:3] == ["n3", "follower", "7,000"]  # 9,000 decided, 2,000 applied
    assert row(lines, "n3").endswith("not n2")


def test_a_contended_lock_is_seen_even_with_many_problems() -> None:
    crowded = replace(HEALTHY, problems=(DISK,) * 12, queues=(LOCK, *[replace(LOCK, waiting=0)] * 50))
    lines = drawn(crowded)
    held = row(lines, "locks/printer")
    assert held == "locks/printer  held by lease ab; 2 wait: host-7, lease ef"
    assert re.search(r"^  and \d more problems$", "\n".join(lines), re.MULTILINE)
    assert lines[-1].startswith("and ")


def test_several_holders_and_members_are_not_shown_as_waiting() -> None:
    """A queue has a name, its entries, and the number of waiters."""
    places = tuple(Place(1, 1, owner) for owner in (b"web-7d9f8b6c5-x2x4q:4711", b"[b]b", b"c"))
    queues = (
        QueueOverview(b"a", places, 1, other_holders=1),
        QueueOverview(b"b", places[1:], 0, other_holders=1),
        QueueOverview(b"c", places[1:], 0, other_holders=11, is_group=True),
    )
    lines = drawn(replace(HEALTHY, queues=queues))
    assert row(lines, "a  ") == "a  held by 2: web-7d9f8b6c5-x2x4q:4711, ...; 1 waits: c"
    assert row(lines, "b  ") == "b  held by 2: [b]b, c"
    assert row(lines, "c  ") == "c  12 members: [b]b, c, ..."


def test_a_lock_without_a_value_names_its_client() -> None:
    places = tuple(Place(lease, lease, b"", ClientName(f"c{lease}.example:5", "ann")) for lease in (1, 2))
    lines = drawn(replace(HEALTHY, queues=(QueueOverview(b"a", places, 1),)))
    assert row(lines, "a  ") == "a  held by c1.example:5 (ann); 1 waits: c2.example:5 (ann)"


def test_busy_keys_and_clients_are_named() -> None:
    """The figures are writes/s, reads/s, and then further clients of a key or the watches of a client."""
    ann, bob = ClientName("a.example:5", "ann"), ClientName("b.example:6")
    keys = (BusyKey(b"hot", 1_003.0, 0.0, ann, 2), BusyKey(b"cool", 0.0, 20.0, bob))
    clients = tuple(BusyClient(ann, 100.0 + each, 0.0, 1) for each in range(5))
    busy = server("n1", busy_keys=keys, busy_clients=(*clients, BusyClient(bob, 0.0, 0.0, 8_000)))
    lines = drawn(replace(HEALTHY, servers=(busy,)), height=40)
    assert lines[lines.index("busiest keys and clients of the last minute") + 1 :] == [
        "hot  1,003 writes/s by a.example:5 (ann) and 2 more  at n1",
        "cool  20 reads/s by b.example:6  at n1",
        "a.example:5 (ann)  104 writes/s, 1 watch  at n1",
        "a.example:5 (ann)  103 writes/s, 1 watch  at n1",
        "a.example:5 (ann)  102 writes/s, 1 watch  at n1",
        "b.example:6  8,000 watches  at n1",
        "a.example:5 (ann)  100 writes/s, 1 watch  at n1",
    ]


def test_slow_requests_show_their_steps_and_are_sorted_by_age_or_duration() -> None:
    steps = (Step("queue", 0), Step("disk", 1_100_000), Step("quorum", 80_000))
    requests = [SlowRequest(at_ms, "KV/Put", b"", b"", took) for at_ms, took in ((1, 300), (3, 400))]
    requests.append(SlowRequest(2, "KV/Put", b"a/1", b"", 1_200_000, steps))
    overview = replace(HEALTHY, servers=(server("n1", slow_requests=tuple(requests)),))
    newest, slowest = drawn(overview), drawn(overview, slowest_first=True)
    assert newest[-4] == "slow requests, newest first"
    assert newest[-2].endswith("n1  KV/Put a/1  1.2 s  disk 1.1 s, quorum 80 ms")
    took = [re.findall(r"Put.*?  ([\d.]+ \w+)", "\n".join(lines)) for lines in (newest, slowest)]
    assert took == [["400 µs", "1.2 s", "300 µs"], ["1.2 s", "400 µs", "300 µs"]]


@pytest.mark.parametrize(("width", "height"), [(20, 12), (40, 12), (80, 10), (200, 60)])
def test_every_size_of_a_terminal_shows_the_worst_problem(width: int, height: int) -> None:
    crowded = replace(HEALTHY, problems=(DISK, NO_SPARE), queues=(LOCK,))
    assert "disk" in " ".join(drawn(crowded, width, height)[1:3])


def test_control_characters_from_servers_and_users_are_escaped() -> None:
    evil = "\x1b]0;title\x07\x9b31m\u202e"
    raw = evil.encode()
    place, status = Place(1, 2, raw), MemberStatus(evil, 1, "", role=evil, leader=evil)
    slow = SlowRequest(0, evil, raw, b"", 9, (Step(evil, 9),))
    member = ServerOverview(status, (evil,), slow_requests=(slow,))
    overview = Overview(
        evil,
        (member, silent("n2")),
        (Problem(evil, True, evil, evil, evil),),
        (QueueOverview(raw, (place,) * 3, 2),),
    )
    text = "\n".join(drawn(overview, 200, 60, trouble="")) + "\n".join(drawn(overview, trouble=evil))
    assert not set("\x1b\x07\x9b\u202e") & set(text)
    assert "\\x1b]0;title" in text


def test_a_plot_shows_the_latest_values_and_distinguishes_small_ones_from_zero() -> None:
    assert plot([9, 0, 1, 50, 100], 4) == " ▁▄█"
    assert plot([0, 100], 9, ASCII_BARS) == " #"
    assert plot([], 5) == ""


def test_methods_are_a_table_with_the_busiest_first() -> None:
    quiet = MethodOverview("a.very." + "long." * 20 + "Bank/Close\x1b[2J", 1, 0, 0, 0)
    lines = drawn(
        replace(HEALTHY, methods=(quiet, MethodOverview("bank.Bank/Deposit", 1_093, 30, 1.5, 4200, 7)))
    )
    head, first, second = (line.split() for line in lines[lines.index(row(lines, "method")) :][:3])
    assert head == ["method", "calls", "failed", "raised", "calls/s", "p99"]
    assert first == ["bank.Bank/Deposit", "1,093", "30", "7", "1.5", "4.2", "ms"]
    assert second[0].endswith("Bank/Close\\x1b[2J")


def test_only_the_notes_with_an_alert_are_shown():
    differ = Problem("PaxosStatesDiffer", False, "", "the digests differ", "Restore")
    slow = Problem("", False, "", "not compared", "Wait")
    screen = "\n".join(drawn(replace(HEALTHY, notes=(differ, slow))))
    assert ("digests differ" in screen, "not compared" in screen) == (True, False)
