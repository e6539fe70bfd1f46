"""Enums whose values the state stores, instead of their names."""

import enum
import json
from dataclasses import make_dataclass

import pydantic
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from typing_extensions import TypedDict

from paxos_rsm.errors import MachineFailed
from paxos_rsm.services.state.codec import DeclaredCodec
from tests.support.declared_states import create, declared, dump, version

BY_VALUE = pydantic.ConfigDict(use_enum_values=True)


def in_model(names):
    return pydantic.create_model("Order", status=enum.Enum("Status", names), __config__=BY_VALUE)


def in_dataclass_of_pydantic(names):
    cls = make_dataclass("Order", [("status", list[enum.Enum("Status", names)])])
    return pydantic.dataclasses.dataclass(cls, config=BY_VALUE)


def deep_in_model(names):
    row = TypedDict("Row", {"status": enum.Enum("Status", names)})  # noqa: UP013
    return pydantic.create_model("Order", line=make_dataclass("Line", [("row", row)]), __config__=BY_VALUE)


def proto_pool(names):
    file = descriptor_pb2.FileDescriptorProto(name="order.proto", syntax="proto3")
    status = file.enum_type.add(name="Status")
    for number, name in enumerate(names.split()):
        status.value.add(name=name, number=number)
    file.message_type.add(name="Order").field.add(
        name="status", number=1, type="TYPE_ENUM", type_name=".Status"
    )
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    return pool


def in_message(names):
    return message_factory.GetMessageClass(proto_pool(names).FindMessageTypeByName("Order"))


def proto_annotation(names):
    return EnumTypeWrapper(proto_pool(names).FindEnumTypeByName("Status"))


def check(old, new, **body):
    logged = declared(version(1, {"value": old})).encoded_shape
    DeclaredCodec(declared(version(2, {"value": new}, **body))).check_values(logged, 1)


@pytest.mark.parametrize(
    "holder", [in_model, in_dataclass_of_pydantic, deep_in_model, in_message, proto_annotation]
)
def test_a_renumbered_member_needs_a_migration(holder):
    old = holder("NEW PAID")
    check(old, holder("NEW PAID SENT"))
    check(old, holder("NEW REFUSED PAID"), migrations={2: lambda state: state})
    with pytest.raises(MachineFailed, match=r"Status\.PAID from .*migrations"):
        check(old, holder("NEW REFUSED PAID"))


@pytest.mark.parametrize(("old", "new"), [("payed", "paid"), (0.5, 0.25), ((1, 2), 1)])
def test_any_changed_value_needs_a_migration(old, new):
    with pytest.raises(MachineFailed, match=r"Status\.PAID"):
        check(in_model({"PAID": old}), in_model({"PAID": new}))


def test_only_a_proto_may_rename_or_remove_a_value():
    check(in_message("NEW PAID"), in_message("NEW SETTLED"))
    with pytest.raises(MachineFailed, match=r"removes Status\.PAID"):
        check(in_model("NEW PAID"), in_model("NEW SETTLED"))


def test_an_enum_that_is_saved_by_name_may_be_renumbered():
    def by_name(names):
        inner = pydantic.create_model("Line", status=enum.Enum("Status", names))
        return pydantic.create_model("Order", line=inner, __config__=BY_VALUE)

    check(by_name("NEW PAID"), by_name("PAID NEW"))


def test_dumps_and_the_terms_of_older_releases_have_no_values():
    old = version(1, {"value": in_message("NEW PAID")})
    shape = json.loads(dump(create(old)))["shape"]
    assert shape.keys() == {".Order", "self"}

    renumbered = DeclaredCodec(declared(version(1, {"value": in_message("PAID NEW")})))
    renumbered.check_values(json.dumps(shape).encode(), 1)
    assert renumbered.has_shape(json.dumps(shape).encode())
