"""Members with different protos and limits agree, or the code that cannot agree is refused."""

import json
from functools import singledispatchmethod
from itertools import count
from random import Random
from zlib import crc32

import grpc
import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.json_format import MessageToDict

from paxos_rsm.errors import MachineFailed
from paxos_rsm.grpcio import ServiceMachine, new_uuid, no_side_effects, servicer_pb2
from paxos_rsm.machines.base import VERSION, NewForm, Timeout
from paxos_rsm.machines.interfaces import interfaces_of
from paxos_rsm.machines.user_code.programs import source_hash
from paxos_rsm.machines.version_floor import VersionFloor
from paxos_rsm.services.messages.calls import decode_call, decode_result, encode_call, response_of
from paxos_rsm.testing.simulating.drawn_requests import DrawnRequests
from paxos_rsm.util.protobuf import imports_first
from paxos_rsm.util.varint import length_delimited
from tests.support.forms import short_or_long
from tests.support.protos import compiled, release
from tests.support.tallies import SecondTally
from tests.support.till import ADD, AT, Entry, Till, logged_terms, notice_of, noticed, outcome, restored

pytestmark = pytest.mark.slow

FIELDS = "int32 a = 1; int32 b = 2; string s = 3; optional bool o = 4; Colour c = 5; M inner = 6;"
PROTO = f"""
syntax = "proto3";
service Echo {{ rpc Call(M) returns (M); rpc Other(M) returns (Reply); }}
enum Colour {{ RED = 0; BLUE = 1; }}
message M {{ {FIELDS} }}
message Reply {{ repeated int32 r = 1; }}
"""
GROWN = PROTO.replace(FIELDS, f"{FIELDS} string added = 7;").replace("rpc", "rpc New(M) returns (M); rpc", 1)
PROTO2 = """
syntax = "proto2";
service Echo { rpc Call(M) returns (M); }
enum Colour { RED = 0; }
message M { optional int32 a = 1; optional string s = 2; optional Colour c = 3; }
"""
NAMES, NUMBERS = (b"B", b"ab", b"a", b"b", "é".encode(), b""), (-1, -2, 10, 1, 0)
"""Keys of maps, in the order in which protobuf writes them. It promises no order."""


class Echo:
    """Its state depends on every field that its proto knows. Its response also has all of the proto's strings."""

    checksum = 0

    def Call(self, request, context):
        known = MessageToDict(request, use_integers_for_enums=True)
        self.checksum = crc32(json.dumps(known, sort_keys=True).encode(), self.checksum)
        for field in request.DESCRIPTOR.fields:
            if field.type == field.TYPE_STRING and not (field.is_repeated or field.containing_oneof):
                setattr(request, field.name, "!")
        return request

    Other = New = Call

    def dump(self):
        return b"%d" % self.checksum

    def load(self, state):
        self.checksum = int(state)


def echo(proto=PROTO, version=1, **attributes):
    """Every version promises the results of the first one, so it executes commands under earlier terms."""
    return release(proto, Echo, code_version=version, oldest_compatible_version=1, **attributes)()


def call(machine, request, method="Call", key=""):
    return machine.apply(encode_call(f"/Echo/{method}", request, [("idempotency-key", key)]), AT)


@pytest.mark.parametrize(
    ("proto", "old", "new", "named"),
    [
        (PROTO, "rpc Call(M) returns (M);", "", "/Echo/Call"),
        (PROTO, "Call(M)", "Call(stream M)", "/Echo/Call"),
        (PROTO, "int32 a = 1;", "", "M.a"),
        (PROTO, "int32 a", "int64 a", "M.a"),
        (PROTO, "repeated int32 r", "int32 r", "Reply.r"),
        (PROTO, "optional bool", "bool", "M.o"),
        (PROTO, "a = 1; int32 b = 2;", "a = 2; int32 b = 1;", "M.a, M.b"),
        (PROTO, "int32 a = 1; int32 b = 2;", "oneof x { int32 a = 1; int32 b = 2; }", "M.a, M.b"),
        (PROTO, "M inner", "Reply inner", "M.a, M.b, M.c, M.inner, M.o, M.s"),
        (PROTO, "BLUE = 1;", "", "Colour.BLUE"),
        (PROTO, "BLUE = 1;", "GREEN = 1; BLUE = 2;", "Colour.BLUE"),
        (PROTO2, "a = 1", "a = 1 [default = 5]", "M.a"),
        (PROTO2, "proto2", "proto3", "M.c, M.s"),
    ],
    ids=lambda value: value.strip()[:20],
)
def test_code_that_would_read_other_values_is_refused_by_the_log_and_by_a_snapshot(proto, old, new, named):
    changed = proto.replace(old, new)
    with pytest.raises(MachineFailed, match=f"uses {named}, which"):
        echo(changed, 2).time_out(notice_of(echo(proto)), AT)
    with pytest.raises(MachineFailed, match=f"uses {named}, which"):
        restored(echo(changed, 2), noticed(echo(proto)))


@pytest.mark.parametrize(
    ("grown", "named"),
    [
        (GROWN, "/Echo/New, M.added"),
        (PROTO.replace("BLUE = 1;", "BLUE = 1; GREEN = 2;"), "Colour.GREEN"),
        (PROTO.replace("int32 a", "optional int32 a"), "M.a"),
    ],
    ids=["method and field", "enum value", "presence"],
)
def test_an_addition_that_the_program_does_not_show_needs_a_new_version(grown, named):
    with pytest.raises(MachineFailed, match=f"adds {named}. Raise code_version"):
        restored(echo(grown), noticed(echo()))
    assert restored(echo(grown, 2), noticed(echo())).cluster_version == 1


def test_fields_messages_and_enum_values_may_be_renamed():
    renamed = PROTO.replace(" a = ", " z = ").replace("Reply", "Answer").replace("BLUE", "AZURE")
    old = noticed(echo())
    assert call(restored(echo(renamed), old), b"\x08\x01") == call(old, b"\x08\x01")


@pytest.mark.parametrize(
    ("old", "new", "warned"),
    [
        (" a = 1", " z = 1", ["M.a"]),
        (" r = 1", ' r = 1 [json_name = "z"]', ["Reply.r"]),
        ("BLUE", "AZURE", ["Colour.BLUE"]),
        (" a = 1", ' z = 1 [json_name = "a"]', []),
        ("BLUE = 1;", "BLUE = 1; AZURE = 1; option allow_alias = true;", []),
    ],
)
def test_another_json_name_is_warned_of(caplog, old, new, warned):
    for version in (1, 2):
        caplog.clear()
        restored(echo(PROTO.replace(old, new), version), noticed(echo()))
        assert [each.args[0] for each in caplog.records if "JSON" in each.msg] == warned


def test_additions_begin_when_all_members_have_them_and_a_late_notice_does_not_end_them():
    late, added = notice_of(echo()), length_delimited(7, b"!")
    new = restored(echo(GROWN, 2), noticed(echo()))
    for lowest in (0, 1):
        new.time_out(notice_of(new, lowest), AT)
        new.time_out(notice_of(echo(GROWN, 2), lowest), AT)  # of a member that has not applied any terms
    first = call(new, added, key="k")
    assert added not in response_of(first)
    assert "UNIMPLEMENTED" in outcome(call(new, b"", "New"))
    noticed(new).time_out(late, AT)
    assert added in response_of(call(new, b"", "New"))
    assert call(new, added, key="k") == first


@pytest.mark.parametrize("depth", [1, 62, 63, 99, 100, 101])
def test_a_new_field_is_dropped_at_any_depth(depth):
    request = length_delimited(7, b"new")
    for _ in range(depth):
        request = length_delimited(6, request)
    old = noticed(echo())
    new = restored(echo(GROWN, 2), old)
    assert (call(old, request), old.digest()) == (call(new, request), new.digest())


def test_new_limits_wait_for_the_next_version(caplog):
    same, newer = (noticed(restored(echo(PROTO, n, idempotency_bytes=1), noticed(echo()))) for n in (1, 2))
    assert "until you raise code_version" in caplog.text
    assert call(same, b"", key="a") == call(same, b"", key="b") == call(newer, b"", key="a")
    assert "RESOURCE_EXHAUSTED" in outcome(call(newer, b"", key="b"))


def terms_of(machine):
    """Returns the version and the format of the terms in a machine's snapshot."""
    terms = servicer_pb2.ServiceTerms.FromString(logged_terms(machine))
    return terms.code_version, terms.format


@pytest.mark.parametrize("first_lowest", [0, 1], ids=["without a version", "with a version"])
def test_a_cluster_of_format_1_gets_the_newest_format_as_soon_as_all_members_are_known(first_lowest):
    upgraded = noticed(echo(), lowest=first_lowest, knows_format_2=False)
    assert not any(isinstance(each, NewForm) for each in notice_of(upgraded, lowest=0))
    upgraded.time_out(notice_of(echo(), lowest=0), AT)  # of a member that has not applied any terms
    assert terms_of(upgraded) == (1, 1)
    assert terms_of(noticed(upgraded)) == (1, 4)
    assert not any(isinstance(each, NewForm) for each in notice_of(upgraded))


def test_a_new_version_has_the_format_that_its_notice_offers():
    second = noticed(restored(echo(PROTO, 2), noticed(echo(), knows_format_2=False)), knows_format_2=False)
    assert terms_of(second) == (2, 1)
    assert terms_of(noticed(restored(echo(PROTO, 3), second))) == (3, 4)


def test_the_format_never_decreases():
    newer = restored(echo(PROTO, 2), noticed(echo()))
    newer.time_out(notice_of(echo(PROTO, 2), knows_format_2=False), AT)
    assert terms_of(newer) == (1, 4)
    assert terms_of(noticed(newer)) == (2, 4)


def test_the_bytes_of_a_normalized_map():
    """Members compare these bytes. If a new protobuf fails this test, normalizing must keep this order itself."""
    proto = PROTO.replace(FIELDS, "map<string, int32> names = 1; map<sint32, bool> numbers = 2;")
    names = {key: length_delimited(1, length_delimited(1, key) + b"\x10\x01") for key in NAMES}
    numbers = {key: length_delimited(2, bytes([8, 2 * abs(key) - (key < 0), 0x10, 1])) for key in NUMBERS}
    machine = noticed(echo(proto))
    request = b"".join(sorted([*names.values(), *numbers.values()]))
    assert response_of(call(machine, request)) == b"".join([*names.values(), *numbers.values()])


def test_old_code_is_refused_by_a_snapshot_and_by_every_notice():
    new = noticed(echo(GROWN, 2))
    with pytest.raises(MachineFailed, match="needs version 2"):
        restored(echo(), new)
    with pytest.raises(MachineFailed, match="needs version 2"):
        VersionFloor(interfaces_of(echo())).apply(notice_of(new), slot=1)


@pytest.mark.parametrize("own_forms", [{}, {VERSION: 7}])
def test_other_machines_with_announcements_have_no_version_floor(own_forms):
    class Formed(SecondTally):
        forms = own_forms

        def announcements(self, versions, others):
            return [Timeout(VERSION, 3)]

    floor = VersionFloor(interfaces_of(Formed()))
    floor.apply(notice_of(Formed()), slot=1)
    assert floor.version == 1


def test_a_method_must_not_hide_one_of_the_machine():
    with pytest.raises(TypeError, match="method query"):
        echo(PROTO.replace("Other", "query"), query=Echo.Call)


def test_one_class_may_implement_two_services():
    proto = (
        'syntax = "proto3"; package two; service Echo { rpc Call(M) returns (M); } message M { int32 a = 1; }'
    )
    both = noticed(
        type("Both", (Till, compiled("two", proto).EchoServicer), {"Call": Echo.Call, "checksum": 0})()
    )
    for path in ("/two.Echo/Call", "/till.Till/Add"):
        assert outcome(both.apply(encode_call(path, b"\x08\x05"), AT)) == 5


def test_two_services_share_a_method_with_the_same_messages():
    proto = PROTO.replace("service Echo", "service Twin { rpc Call(M) returns (M); } service Echo")
    module = compiled("twins", proto.replace('3";', '3"; package twins;'))
    both = noticed(type("Both", (Echo, ServiceMachine, module.EchoServicer, module.TwinServicer), {})())
    for path in ("/twins.Echo/Call", "/twins.Twin/Call"):
        assert outcome(both.apply(encode_call(path, b"\x08\x05"), AT)) == 5


def test_two_services_with_different_messages_need_a_variant_and_a_mark_for_each():
    proto = "service Other { rpc Add(Own) returns (Own); } message Own { uint32 cents = 1; }"
    servicer = compiled("other", f'syntax = "proto3"; package other; {proto}').OtherServicer
    with pytest.raises(TypeError, match="singledispatchmethod"):
        type("Plain", (Till, servicer), {})()

    class Both(Till, servicer):
        @no_side_effects
        @singledispatchmethod
        def Add(self, request, context):
            return type(request)(cents=self.cents)

        Add.register(Entry, Till.Add)

    both = noticed(Both())
    assert "is a command" in outcome(both.query(encode_call(ADD, b"\x08\x05")))
    assert outcome(both.apply(encode_call(ADD, b"\x08\x05"), AT)) == 5
    assert outcome(both.query(encode_call("/other.Other/Add", b""))) == 5


def test_a_file_with_many_import_paths_is_visited_once():
    pool, files = DescriptorPool(), []
    for number in range(40):
        proto = FileDescriptorProto(name=f"{number}.proto", dependency=[each.name for each in files[::-1]])
        files.append(pool.AddSerializedFile(proto.SerializeToString()))
    assert imports_first(files[-1:]) == tuple(files)


def detailed(self, request, context):
    """A command whose state shows its ID, and whether its context can send error details."""
    self.checksum = crc32(new_uuid(context).bytes, self.checksum)
    context.set_trailing_metadata([("checksum", str(self.checksum))])
    self.checksum += 1
    context.abort(grpc.StatusCode.ABORTED, "always")


def reading(rnd):
    """Returns a method that changes nothing. Half of them are marked as queries."""

    def read(self, request, context):
        if self.checksum % 2:
            context.retry_on_change()
        return request

    return rnd.choice([no_side_effects, lambda method: method])(read)


def grown_releases(rnd):
    """Yields versions of a service. Each has more methods, fields and enum values, and other limits and marks."""
    fields, methods, numbers = {"A": "", "B": ""}, {}, count(1)
    for version in count(1):
        for _ in range(rnd.randint(1, 4)):
            message, number = rnd.choice("AB"), next(numbers)
            kind = rnd.choice(
                ["int32", "sint64", "fixed64", "double", "bool", "string", "string", "bytes", *"ABE"]
            )
            shape = rnd.choice(["{}", "{}", "optional {}", "repeated {}", "map<string, {}>"])
            fields[message] += f"{shape.format(kind)} f{number} = {number};"
        methods[f"Call{rnd.randrange(version)}{rnd.choice('AB')}"] = Echo.Call
        methods |= {"DetailedA": detailed, "ReadA": reading(rnd), "ReadB": reading(rnd)}
        rpcs = "".join(f"rpc {name}({name[-1]}) returns ({name[-1]});" for name in methods)
        values = "".join(f"V{number} = {number};" for number in range(version))
        proto = f'syntax = "proto3"; service Echo {{{rpcs}}} enum E {{{values}}}'
        proto += "".join(f"message {name} {{{text}}}" for name, text in fields.items())
        limits = {"idempotency_ms": rnd.randint(1, 200), "idempotency_bytes": rnd.randint(1, 3000)}
        numbered = {"code_version": version, "oldest_compatible_version": max(1, version - 1)}
        yield release(proto, Echo, **numbered, **methods, **limits)


class Members:
    """Three machines with one log of notices and commands."""

    def __init__(self, cls):
        self.machines = [cls() for _ in range(3)]
        self.log = []
        self.snapshots = [(0, list(self.machines[0].snapshot()))]

    @staticmethod
    def _apply(machine, entry):
        return machine.apply(entry, AT) if isinstance(entry, bytes) else machine.time_out(entry, AT)

    def decide(self, entry):
        self.log.append(entry)
        outcomes = {(self._apply(each, entry), each.digest()) for each in self.machines}
        assert len(outcomes) == 1, entry
        return outcomes.pop()[0]

    def restart(self, index, cls, snapshot):
        applied, slices = snapshot
        self.machines[index] = machine = cls()
        machine.restore(slices)
        for entry in self.log[applied:]:
            self._apply(machine, entry)


@pytest.mark.parametrize("seed", range(short_or_long(10, 60)))
def test_members_stay_equal_through_rolling_upgrades_to_random_protos(seed):
    rnd = Random(seed)
    growing = grown_releases(rnd)
    releases = [next(growing) for _ in range(5)]
    members, notices = Members(releases[0]), []
    upgraded_at = rnd.randint(2, 5)
    """The first version that runs on a release with a later format than 1."""

    def notice(machine, lowest):
        knows = min(each.code_version for each in members.machines) >= upgraded_at
        return notice_of(machine, lowest, len(members.log), knows_format_2=knows)

    def step():
        index, action = rnd.randrange(3), rnd.random()
        machine = members.machines[index]
        if action < 0.1:
            members.snapshots.append((len(members.log), list(machine.snapshot())))
        elif action < 0.15:
            members.restart(index, type(machine), rnd.choice(members.snapshots))
        elif action < 0.35:  # a member may be disconnected, and a notice may be late
            lowest = rnd.choice([0, min(each.code_version for each in members.machines)])
            notices.append(notice(machine, lowest))
            members.decide(rnd.choice([notices[-1], rnd.choice(notices)]))
        else:  # a client of any version, whose request may be damaged
            workload = DrawnRequests(rnd.choice(releases))
            drawn = decode_call(rnd.choice([workload.command(rnd, 0, 0), workload.query(rnd)]))
            if action < 0.45:
                drawn.request += length_delimited(rnd.randint(1, 12), rnd.randbytes(2))
            # A channel asks a member first, unless it remembers that the method is a command.
            if action > 0.8 or b"is a command" in machine.query(drawn.SerializeToString()):
                members.decide(drawn.SerializeToString())

    members.decide(notice(members.machines[0], lowest=0))
    for newer in releases[1:]:
        # As in the manual: the running version is in a snapshot before the next promise names it.
        members.decide(notice(members.machines[0], lowest=newer.code_version - 1))
        members.snapshots = [(len(members.log), list(members.machines[0].snapshot()))]
        for index in rnd.sample(range(3), 3):
            members.restart(index, newer, rnd.choice(members.snapshots))
            for _ in range(30):
                step()
        assert terms_of(members.machines[0])[1] == 1 or newer.code_version >= upgraded_at
    members.decide(notice_of(members.machines[0]))
    assert decode_result(members.decide(encode_call("/Echo/DetailedA", b""))).trailers
    assert all(each.checksum and each.cluster_version == 5 for each in members.machines)


def test_doctor_does_not_compare_generated_code():
    assert source_hash(release(PROTO, Echo)) == source_hash(release(GROWN, Echo)) != ""
