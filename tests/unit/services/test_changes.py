"""``retired_names`` and ``oldest_compatible_version``, without a server."""

import json
from itertools import count
from random import Random
from zlib import crc32

import pytest
from google.protobuf.json_format import MessageToDict

from paxos_rsm.errors import MachineFailed
from paxos_rsm.machines.base import CLOCK, Timeout
from paxos_rsm.services.messages.calls import decode_call, decode_result, encode_call, response_of
from paxos_rsm.testing.simulating.drawn_requests import DrawnRequests
from tests.support.forms import short_or_long
from tests.support.protos import release
from tests.support.till import AT, GET, Till, add, call_of, notice_of, noticed, outcome, restored

PROTO = """
syntax = "proto3";
package p;
service Echo { rpc Call(M) returns (M); rpc Other(M) returns (M); }
enum Colour { RED = 0; BLUE = 1; }
message M {
  message Inner { int32 i = 1; int32 j = 2; }
  optional int32 a = 1;
  oneof one { int32 b = 2; }
  oneof two { int32 c = 3; int32 d = 4; }
  Inner inner = 5;
  Colour colour = 6;
  map<int32, int32> pairs = 7;
}
"""


class Ledger:
    """Its state has the number of calls, and depends on every field that they had. Each dump format has an offset."""

    calls = checksum = 0

    def Call(self, request, context):
        known = MessageToDict(request, use_integers_for_enums=True)
        self.calls += 1
        self.checksum = crc32(json.dumps(known, sort_keys=True).encode(), self.checksum)
        return request

    Other = Call

    def dump(self):
        return json.dumps([self.calls + 1000 * self.breaks[-1], self.checksum]).encode()

    def load(self, state):
        stored, self.checksum = json.loads(state)
        self.calls = stored - 1000 * max(each for each in self.breaks if each <= max(self.cluster_version, 1))


def ledger(proto=PROTO, version=1, **attributes):
    usual = {"breaks": [1], "oldest_compatible_version": 1}
    return release(proto, Ledger, code_version=version, **usual | attributes)()


def call(machine, request, method="Call"):
    return machine.apply(encode_call(f"/p.Echo/{method}", request), AT)


@pytest.mark.parametrize(
    ("name", "text", "request_bytes", "kept"),
    [
        ("p.M.a", "optional int32 a = 1;", b"\x08\x01\x20\x01", b"\x20\x01"),
        ("p.M.b", "oneof one { int32 b = 2; }", b"\x10\x01\x18\x01\x20\x01", b"\x20\x01"),
        ("p.M.d", "int32 d = 4;", b"\x18\x01\x20\x01", b"\x18\x01"),
        ("p.M.Inner.i", "int32 i = 1;", b"\x2a\x04\x08\x01\x10\x01", b"\x2a\x02\x10\x01"),
        ("p.M.pairs", "map<int32, int32> pairs = 7;", b"\x3a\x04\x08\x01\x10\x01", b""),
        ("p.Colour.BLUE", "BLUE = 1;", b"\x30\x01", b"\x30\x01"),
    ],
)
def test_a_retired_name_is_dropped_once_all_members_have_its_version_and_may_then_be_deleted(
    name, text, request_bytes, kept
):
    old, deleted = noticed(ledger()), PROTO.replace(text, "")
    retiring = restored(ledger(PROTO, 2, retired_names=[name]), old)
    assert call(noticed(retiring, lowest=1), request_bytes) == call(old, request_bytes)
    with pytest.raises(MachineFailed, match=f"{name}.*retired_names.*oldest_compatible_version"):
        restored(ledger(deleted, 2), retiring)
    last = restored(ledger(deleted, 2), noticed(retiring))
    assert response_of(call(retiring, request_bytes)) == response_of(call(last, request_bytes)) == kept
    assert retiring.digest() == last.digest()


@pytest.mark.parametrize("name", ["p.Echo.Other", "/p.Echo/Other"])
def test_a_retired_method_is_refused(name):
    retiring = restored(ledger(PROTO, 2, retired_names=[name]), noticed(ledger()))
    assert outcome(call(retiring, b"", "Other")) == 0
    assert "UNIMPLEMENTED" in outcome(call(noticed(retiring), b"", "Other"))
    assert restored(ledger(PROTO.replace("rpc Other(M) returns (M);", ""), 2), retiring).calls == 1


def test_retiring_and_its_reversal_need_a_new_version():
    retiring = {"retired_names": ["p.M.a"]}
    with pytest.raises(MachineFailed, match=r"retires p\.M\.a.*code_version"):
        restored(ledger(**retiring), noticed(ledger()))
    with pytest.raises(MachineFailed, match=r"adds p\.M\.a.*code_version"):
        restored(ledger(), noticed(ledger(**retiring)))


@pytest.mark.parametrize(
    ("attributes", "word"),
    [
        ({"retired_names": ["M.a"]}, "'M.a'"),
        ({"retired_names": ["p.M"]}, "'p.M'"),
        ({"retired_names": "p.M.a"}, "must list"),
        ({"retired_names": ["p.Colour.RED"]}, "zero.*oldest_compatible_version"),
        ({"oldest_compatible_version": 2}, "at most code_version"),
        ({"oldest_compatible_version": "1"}, "positive integer"),
    ],
)
def test_the_constructor_names_a_mistake(attributes, word):
    with pytest.raises(TypeError, match=word):
        ledger(**attributes)


def test_a_refusal_names_only_what_has_changed_even_if_the_dump_does_not_load():
    changed = ledger(PROTO.replace("int32 d = 4;", ""), 2, breaks=[])
    with pytest.raises(MachineFailed, match=r"uses p\.M\.d, which"):
        restored(changed, noticed(ledger()))


def test_the_implicit_default_of_a_closed_enum_cannot_be_retired():
    proto = 'syntax = "proto2"; service Echo {rpc Call(M) returns (M);} enum K {A = 1; B = 2;}'
    proto += "message M {optional K k = 1;}"
    ledger(proto, retired_names=["K.B"])
    with pytest.raises(TypeError, match=r"M\.k.*oldest_compatible_version"):
        ledger(proto, retired_names=["K.A"])


class InEuros(Till):
    code_version = oldest_compatible_version = 2

    def dump(self):
        return b"%.2f" % (self.cents / 100)

    def load(self, state):
        self.cents = int(state) if self.cluster_version < 2 else round(float(state) * 100)

    def next_deadline_ms(self):
        return 10


def test_during_the_pause_only_queries_run_and_snapshots_keep_the_old_dump():
    old = noticed(Till())
    assert add(old, 5, key="k") == 5
    new = restored(InEuros(), old)
    assert (outcome(new.query(call_of(GET))), new.take_timers(), new.digest()) == (5, (), old.digest())
    for entry in (
        lambda: add(new),
        lambda: new.time_out([Timeout(CLOCK, 2)], AT),
        lambda: noticed(new, lowest=1),
    ):
        with pytest.raises(MachineFailed, match="earlier code"):
            entry()
    assert restored(Till(), new).cents == 5

    noticed(new)
    assert new.take_timers()
    assert [add(new, 5, key="k"), add(new), restored(InEuros(), new).cents] == [5, 6, 6]
    with pytest.raises(MachineFailed, match="needs version 2"):
        restored(Till(), new)


def test_a_new_cluster_begins_with_the_new_dump_and_never_runs_an_old_log():
    new = InEuros()
    new.cents = 5
    assert restored(InEuros(), new).cents == 5
    with pytest.raises(MachineFailed, match="oldest_compatible_version"):
        InEuros().time_out(notice_of(Till()), AT)


class History:
    """Draws the releases of a service, whose proto grows, shrinks, and has fields retyped and renumbered."""

    KINDS = ("int32", "sint64", "double", "bool", "string", "bytes", "M", "E")

    def __init__(self, rnd):
        self.rnd, self.numbers, self.version, self.breaks = rnd, count(1), 1, [1]
        self.fields, self.methods, self.retired = {}, {"Call"}, []
        self.grow()

    def grow(self):
        for _ in range(3):
            shape, number = self.rnd.choice(["", "optional ", "repeated "]), next(self.numbers)
            self.fields[f"f{number}"] = shape + self.rnd.choice(self.KINDS), number
        self.methods.add(f"Call{number}")

    def current(self):
        fields = "".join(f"{kind} {name} = {number};" for name, (kind, number) in self.fields.items())
        rpcs = "".join(f"rpc {name}(M) returns (M);" for name in sorted(self.methods))
        proto = f'syntax = "proto3"; service Echo {{{rpcs}}} enum E {{A = 0; B = 1;}} message M {{{fields}}}'
        oldest = max(self.breaks[-1], self.version - 1)
        versions = {"code_version": self.version, "oldest_compatible_version": oldest}
        methods = dict.fromkeys(self.methods, Ledger.Call)
        return release(
            proto, Ledger, breaks=[*self.breaks], retired_names=[*self.retired], **versions, **methods
        )

    def next(self, kind):
        """Returns the release after a change of this kind. It also deletes what the previous release has retired."""
        for name in self.retired:
            self.fields.pop(name.removeprefix("M."), None)
            self.methods.discard(name.removeprefix("Echo."))
        self.retired, self.version = [], self.version + (kind != "delete")
        if kind != "delete":
            self.grow()
        removed, retyped = self.rnd.sample(sorted(self.fields), 2)
        method = self.rnd.choice(sorted(self.methods - {"Call"}))
        if kind == "retire":
            self.retired = [f"M.{removed}", f"Echo.{method}"]
        if kind == "break":
            self.breaks.append(self.version)
            self.methods.remove(method)
            self.fields[retyped] = self.rnd.choice(self.KINDS), self.fields.pop(removed)[1]
        return self.current()


class Cluster:
    """Three machines with one log. Each has the snapshot from which it would start, and its position in the log."""

    def __init__(self, rnd, cls):
        self.rnd, self.log, self.acknowledged, self.notices = rnd, [], 0, []
        self.machines = [cls() for _ in range(3)]
        self.snapshots = [(0, list(each.snapshot())) for each in self.machines]
        self.decide(notice_of(self.machines[0]))

    def _apply(self, machine, entry):
        return machine.apply(entry, AT) if isinstance(entry, bytes) else machine.time_out(entry, AT)

    def decide(self, entry):
        self.log.append(entry)
        ((result, _),) = {(self._apply(each, entry), each.digest()) for each in self.machines}
        self.acknowledged += decode_result(result or b"").HasField("response")
        assert {each.calls for each in self.machines} == {self.acknowledged}

    def start(self, index, cls, *, was_killed=False):
        if not was_killed:
            self.snapshots[index] = len(self.log), list(self.machines[index].snapshot())
        (applied, slices), machine = self.snapshots[index], cls()
        machine.restore(slices)
        for entry in self.log[applied:]:
            self._apply(machine, entry)
        self.machines[index] = machine

    def work(self, clients):
        """Serves clients of any release, with crashes, new members, and late notices."""
        rnd = self.rnd
        for _ in range(12):
            index, action = rnd.randrange(3), rnd.random()
            machine = self.machines[index]
            if action < 0.1:
                self.start(index, type(machine), was_killed=True)
            elif action < 0.2:  # a new member, which gets another one's state
                self.snapshots[index] = len(self.log), list(rnd.choice(self.machines).snapshot())
                self.start(index, type(machine), was_killed=True)
            elif action < 0.35:
                lowest = rnd.choice([0, min(each.code_version for each in self.machines)])
                self.notices.append(notice_of(machine, lowest, len(self.log)))
                self.decide(rnd.choice(self.notices))
            else:
                drawn = decode_call(DrawnRequests(rnd.choice(clients)).command(rnd, 0, 0))
                self.decide(encode_call(drawn.path, drawn.request))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(short_or_long(5, 40)))
def test_members_stay_equal_or_stop_with_a_way_out_while_protos_shrink_and_change(seed):
    rnd = Random(seed)
    history = History(rnd)
    releases, backups = [history.current()], []
    cluster = Cluster(rnd, releases[0])
    for kind in [*rnd.sample(["grow", "retire", "break", "retire"], 4), "delete", "break"]:
        old, new = releases[-1], history.next(kind)
        releases.append(new)
        cluster.decide(encode_call("/Echo/Call", b""))
        backups.append((cluster.acknowledged, list(cluster.machines[0].snapshot())))
        if kind == "break":
            with pytest.raises(MachineFailed, match="earlier code"):
                cluster.start(rnd.randrange(3), new, was_killed=True)
            # A member is upgraded by mistake while the others serve a command, and goes back.
            cluster.start(1, new)
            cluster.snapshots[1] = len(cluster.log), list(cluster.machines[1].snapshot())
            with pytest.raises(MachineFailed, match="earlier code"):
                cluster.machines[1].apply(encode_call("/Echo/Call", b""), AT)
            cluster.start(1, old, was_killed=True)
            cluster.work(releases)
        for index in rnd.sample(range(3), 3):
            cluster.start(index, new)
            if kind != "break":
                cluster.work(releases)
        cluster.decide(notice_of(cluster.machines[0]))
        cluster.work(releases)
    for acknowledged, slices in backups:
        machine = releases[-1]()
        machine.restore(slices)
        noticed(machine).apply(encode_call("/Echo/Call", b""), AT)
        assert restored(releases[-1](), machine).calls == acknowledged + 1
