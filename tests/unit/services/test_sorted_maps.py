"""The steps and queries of a service see protobuf's maps in order."""

import pytest
from google.protobuf.json_format import MessageToDict
from google.protobuf.struct_pb2 import Struct

from paxos_rsm.v1.paxos_pb2 import Hello
from tests.support.lottery import Lottery, asked, drawn, of_format_2, seeded

NUMBERS = [(7 * each) % 31 - 9 for each in range(31)]
NAMES = [f"key {each}" for each in NUMBERS]


def struct():
    message = Struct()
    message.update(dict.fromkeys(NAMES, 1))
    return message


def versions():
    return Hello(machine_versions=dict.fromkeys(NUMBERS, 1)).machine_versions


USES = {
    "keys": (lambda: list(versions()), sorted(NUMBERS)),
    "items": (lambda: [key for key, _ in struct().fields.items()], sorted(NAMES)),
    "popitem": (lambda: versions().popitem()[0], min(NUMBERS)),
    "text": (lambda: str(versions()), dict.fromkeys(sorted(NUMBERS), 1)),
    "json": (lambda: list(MessageToDict(struct())), sorted(NAMES)),
    "bytes": (lambda: struct().SerializeToString(), struct().SerializeToString(deterministic=True)),
}


class Mapping(Lottery):
    unordered_maps = ["a released class may list anything"]  # noqa: RUF012

    def value_of(self, expression):
        return str(USES[expression][0]())


@pytest.mark.parametrize("call", [drawn, asked])
@pytest.mark.parametrize("use", USES)
def test_a_map_is_sorted(call, use):
    assert call(seeded(Mapping()), use) == str(USES[use][1])


def test_earlier_terms_and_other_code_keep_the_order_of_protobuf():
    assert drawn(of_format_2(Mapping()), "items") != str(sorted(NAMES))
    assert list(struct().fields) != sorted(NAMES)
