import pytest

from paxos_rsm.core.codec.kv import KvCodec
from paxos_rsm.machines.kv.machine import KeyValueMachine


@pytest.fixture
def machine():
    return KeyValueMachine(KvCodec())
