"""During an upgrade, a member refuses the fields that its methods outside the log set too early."""

import grpc
import pytest

from paxos_rsm.services.messages.calls import encode_call
from paxos_rsm.services.messages.schema import schema_of
from paxos_rsm.services.unreplicated.new_fields import refuse_new_fields
from tests.support.protos import release
from tests.support.till import noticed, restored

pytestmark = pytest.mark.slow

OLD = """
syntax = "proto3";
service Echo { rpc Call(M) returns (M); }
message M { int32 a = 1; Part one = 2; repeated Part many = 3; map<string, Part> named = 4; map<int32, int32> n = 5; }
message Part { int32 b = 1; }
"""
NEW = OLD.replace("int32 a = 1;", "int32 a = 1; int32 added = 9;").replace("b = 1;", "b = 1; int32 deep = 2;")


class Echo:
    def Call(self, request, context):
        return request

    def dump(self):
        return b""

    def load(self, state):
        pass


def send(machine, **fields):
    request_type = schema_of(type(machine)).methods["/Echo/Call"].request_type
    refuse_new_fields(machine, encode_call("/Echo/Call", request_type(**fields).SerializeToString()))


def upgraded(old=OLD, new=NEW, **attributes):
    """A member with the new code, in a cluster that still has the old terms."""
    machine = release(new, Echo, code_version=2, oldest_compatible_version=1, **attributes)()
    return restored(machine, noticed(release(old, Echo, **attributes)()))


def refusal_of(machine, **fields):
    with pytest.raises(grpc.RpcError) as raised:
        send(machine, **fields)
    assert raised.value.code() is grpc.StatusCode.UNIMPLEMENTED
    return raised.value.details()


@pytest.mark.parametrize(
    ("fields", "name"),
    [
        ({"added": 1}, "M.added"),
        ({"one": {"deep": 1}}, "Part.deep"),
        ({"many": [{}, {"deep": 1}]}, "Part.deep"),
        ({"named": {"k": {"deep": 1}}}, "Part.deep"),
    ],
)
def test_a_new_field_is_refused_at_any_depth(fields, name):
    assert name in refusal_of(upgraded(), **fields)


def test_old_fields_pass_and_new_methods_are_left_to_the_terms():
    send(upgraded(), a=1, one={"b": 1}, n={1: 2})
    refuse_new_fields(upgraded(), encode_call("/Echo/Unknown", b""))


def test_a_retired_field_is_not_new():
    send(upgraded(retired_names=["M.a"]), a=1)


def test_a_new_value_of_a_closed_enum_is_refused():
    old = """
    syntax = "proto2";
    service Echo { rpc Call(M) returns (M); }
    enum Kind { OLD = 1; }
    message M { repeated Kind kinds = 1; }
    """
    machine = upgraded(old, old.replace("OLD = 1;", "OLD = 1; ADDED = 2;"))
    send(machine, kinds=[1])
    assert "M.kinds" in refusal_of(machine, kinds=[1, 2])


def test_a_new_field_passes_once_the_cluster_has_the_new_terms():
    send(noticed(release(NEW, Echo, code_version=2)()), added=1)
