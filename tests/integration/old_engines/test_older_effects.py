"""This version opens the snapshots and the logged effects of objects that release 0.3.0 wrote."""

import json
from collections import Counter, OrderedDict, defaultdict, deque
from datetime import date, timedelta
from decimal import Decimal
from itertools import islice
from uuid import UUID

import pytest

from paxos_rsm.errors import PaxosRsmError
from paxos_rsm.objects import Folder
from paxos_rsm.recipes import Counter as ReplicatedCounter
from tests.compatibility.effect_log.classes import (
    NOON,
    SCALARS,
    YEARS_S,
    Address,
    Colour,
    Crate,
    Customer,
    Depot,
    Job,
    Library,
    Mails,
    Padded,
    Place,
    Price,
    Report,
    Seal,
    Shop,
    UrgentJob,
)
from tests.compatibility.effect_log.record import FOLDER, OBJECTS, STORED_IN, reach_next_digest
from tests.compatibility.record import unpack
from tests.integration.clients import DEADLINE_S, TIMEOUT, client_at
from tests.integration.command_line import ask, printed
from tests.integration.upgrades.older_clusters import started
from tests.integration.waiting import eventually, same_state

DEPOTS = [folder + name for folder in ("", "depots/") for name in STORED_IN]
DAY = date(2024, 2, 29)


def report(recent, **groups):
    extra = {"any": [1, 2.0, None, {"a": b"b"}]}
    return Report(SCALARS, Job("audit"), NOON, deque(recent, maxlen=2), defaultdict(list, groups), extra)


def rupees(amount):
    return Price(amount=Decimal(amount), currency="INR")


def ann(**fields):
    return Customer(fullName="Ann", since=NOON, addresses=[Address(city="Pune")], **fields)


RECORDED = {
    "untouched": Place("initial", 1),
    "changes": 1,
    "ratio": 0.25,
    "amount": Decimal("2.20"),
    "colour": Colour.BLUE,
    "opened": NOON,
    "scalars": SCALARS,
    "report": report([9, 1], g1=[1]),
    "padded": Padded(11),
    "jobs": {UUID(int=1): Job("pack", [], Job("ship", ["step 1"])), UUID(int=3): UrgentJob("repair")},
    "crates": [Crate(Place("a"), {0, 1}, {Colour.RED: 5})],
    "customers": {"ann": ann(credit=rupees(1), visits=1)},
    "prices": {Place("c"): rupees(1), Place("a"): Price(amount=Decimal("9.90"))},
    "seals": {Seal(b"kept", DAY)},
    "visits": {NOON: {(Colour.RED, 1): [timedelta(1)]}},
    "plain_union": [None, True, "1", 1.0, 1],
    "text_union": ["red", Colour.RED, b"red", "1", Decimal(1), UUID(int=1), DAY, NOON],
    "frozen_union": [Place("a"), Seal(b"s", DAY), Price(amount=Decimal(1))],
    "mutable_union": [Job("j"), Crate(Place("b"), set(), {}), Customer(fullName="Bo", since=NOON), [0, 1], 7],
    "recent": deque([8, 9, 1], maxlen=3),
    "limits": {"l1": 11},
    "tally": Counter(a=3, b=1),
    "order": OrderedDict(b=2, c=3, a=1),
    "news": (4, [Place("news", 1), Place("news", 2), Job("change 1")]),
}
CHANGED = RECORDED | {
    "changes": 2,
    "amount": Decimal("4.40"),
    "report": report([1, 2], g1=[1], g2=[2]),
    "padded": Padded(21),
    "jobs": RECORDED["jobs"] | {UUID(int=1): Job("pack", [], Job("ship", ["step 1", "step 2"]))},
    "crates": [Crate(Place("a"), {0, 1, 2}, {Colour.RED: 5})],
    "customers": {"ann": ann(credit=rupees(2), visits=2)},
    "prices": RECORDED["prices"] | {Place("c"): rupees(2)},
    "visits": {NOON: {(Colour.RED, 1): [timedelta(2), timedelta(1)]}},
    "plain_union": [1, 1.0, "1", True, None],
    "mutable_union": [*RECORDED["mutable_union"][:3], [0, 1, 2], 7],
    "recent": deque([9, 1, 2], maxlen=3),
    "limits": {"l1": 11, "l2": 12},
    "tally": Counter(a=4, b=1),
    "order": OrderedDict(c=3, a=1, b=2),
    "news": (5, [Place("news", 2), Job("change 1"), Job("change 2")]),
}
"""The state after another call of ``Depot.change``."""
FIRED = [
    (UrgentJob("positional"), NOON, None),
    (Crate(Place("mixed"), {1}, {Colour.BLUE: 2}), None, SCALARS),
    (Customer(fullName="Named", since=NOON), DAY, None),
]
PENDING = [
    {"id": 5, "method": "note", "arguments": {"text": "at", "times": 2}, "at": "2200-01-01T00:00:00Z"},
    {"id": 6, "method": "note", "arguments": {"text": "lease", "times": 3}, "after_s": YEARS_S, "lease": 6},
]


def opened(name, new_cluster, directory):
    with (FOLDER / f"{name}.tar.xz").open("rb") as archive:
        unpack(archive, directory)
    return started(new_cluster(3, directory=directory, objects=OBJECTS[name]))


def dump_of(cluster, name):
    return json.loads(printed(cluster, "object", "dump", name, *TIMEOUT))


def keys_of(client):
    return {kv.key: kv.value for kv in client.range(prefix="")}


def check_no_alarm(cluster):
    eventually(lambda: same_state(cluster), "equal states")
    assert len(cluster.running) == 3
    assert not printed(cluster, "alarm", "list", *TIMEOUT)
    assert not any("different digest" in log for log in cluster.logs().values())


def restart(cluster, *, from_snapshot):
    check_no_alarm(cluster)
    if from_snapshot:
        printed(cluster, "snapshot", "take", *TIMEOUT)
    cluster.kill()
    cluster.start()


def check_values(cluster, expected):
    """Checks the values at each server, both as its methods see them and as a client receives them."""
    position, news = expected["news"]
    for server in cluster:
        with client_at(server.endpoint) as client:
            assert keys_of(client) == {b"snapshot": b"1", b"log": b"2"}
            assert client.object(Folder, "depots/").names() == ["both", "log", "snapshot"]
            for name in DEPOTS:
                depot = client.object(Depot, name)
                assert depot.state() == {key: repr(value) for key, value in expected.items()}, name
                assert depot.records() == (expected["report"], expected["crates"], expected["customers"]), (
                    name
                )
                with depot.watch(Depot.news, after=position - len(news)) as events:
                    assert list(islice(events, len(news))) == news, name
            for title in ("snapshot", "log"):
                assert client.object(Library, "library").read(title) == [
                    f"{page:04}" * 1000 for page in range(300)
                ]


def check_timers(cluster, client):
    """Checks that each short timer fires once with its arguments, and that the long ones keep theirs."""
    depots = [client.object(Depot, name) for name in DEPOTS]
    eventually(lambda: all(len(depot.rings()) >= len(FIRED) for depot in depots), "timers")
    for depot in depots:
        assert sorted(depot.rings()) == sorted(map(repr, FIRED))
    for name in STORED_IN:
        assert dump_of(cluster, name)["timers"] == PENDING, name


def test_a_healthy_cluster_keeps_its_values_and_timers(new_cluster, tmp_path):
    cluster = opened("healthy", new_cluster, tmp_path)
    client = cluster.client(timeout_s=DEADLINE_S)
    check_values(cluster, RECORDED)

    assert client.object(Shop, "shop").sell() == 4
    for name in DEPOTS:
        assert client.object(Depot, name).change() == 2
    reach_next_digest(client)
    check_values(cluster, CHANGED)
    check_timers(cluster, client)

    for from_snapshot, sold in ((False, 5), (True, 6)):
        restart(cluster, from_snapshot=from_snapshot)
        check_values(cluster, CHANGED)
        check_timers(cluster, client)
        assert client.object(Shop, "shop").sell() == sold
    assert dump_of(cluster, "shop")["state"] == {"sold": 6}
    check_no_alarm(cluster)
    assert not any("level=error" in log for log in cluster.logs().values())


def quarantines(cluster):
    """Returns the lines in which ``doctor`` reports a quarantine."""
    lines = ask(cluster, "doctor", *TIMEOUT).stdout.decode().splitlines()
    assert lines
    return [line for line in lines if "quarantined" in line]


def check_quarantined(cluster):
    for server in cluster:
        with client_at(server.endpoint) as client:
            mails = client.object(Mails, "mails")
            with pytest.raises(PaxosRsmError, match="quarantined"):
                mails.put("refused")
            with pytest.raises(PaxosRsmError, match="quarantined"):
                mails.size()
    assert any("mails" in line for line in quarantines(cluster))


def check_last_whole_state(dump):
    assert dump["state"]["waiting"] == {"0": [{"id": 3, "item": "c", "priority": 0, "attempt": 0}]}
    assert dump["state"]["taken"] == {
        "1": [{"id": 1, "item": "a", "priority": 1, "attempt": 1}, 1],
        "2": [{"id": 2, "item": "b", "priority": 1, "attempt": 1}, 2],
    }
    assert [timer["arguments"] for timer in dump["timers"]] == [{"id": 1}, {"id": 2}]
    assert (dump["state"]["made"], dump["timers_made"]) == (3, 2)


@pytest.mark.parametrize(("repair", "size", "first"), [("load", 3, "c"), ("delete", 0, "new")])
def test_a_poisoned_queue_is_quarantined_until_it_is_repaired(new_cluster, tmp_path, repair, size, first):
    cluster = opened("poisoned", new_cluster, tmp_path)
    client = cluster.client(timeout_s=DEADLINE_S)
    mails, sent = client.object(Mails, "mails"), client.object(ReplicatedCounter, "sent")

    # The transaction with the bad effect has also written the key `last`, and added 2 to the counter's 5.
    keys = {b"first": b"kept", b"batch": b"taken", b"last": b"logged"}
    assert keys_of(client) == keys
    assert sent.add(1) == 8
    client.put("new", "value")
    reach_next_digest(client)
    check_quarantined(cluster)
    check_last_whole_state(dump := dump_of(cluster, "mails"))

    for from_snapshot in (False, True):
        restart(cluster, from_snapshot=from_snapshot)
        check_quarantined(cluster)
        assert dump_of(cluster, "mails") == dump

    if repair == "load":
        file = tmp_path / "mails.json"
        file.write_text(json.dumps(dump))
        printed(cluster, "object", "load", "mails", str(file), *TIMEOUT)
        assert dump_of(cluster, "mails") == dump
    else:
        printed(cluster, "object", "delete", "mails", *TIMEOUT)
    assert mails.put("new") == size + 1

    restart(cluster, from_snapshot=False)
    assert mails.size() == size + 1
    assert mails.take(YEARS_S).item == first
    assert keys_of(client) == keys | {b"new": b"value"}
    assert sent.read() == 8
    check_no_alarm(cluster)
    assert not quarantines(cluster)
