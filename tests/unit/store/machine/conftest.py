import pytest

from paxos_rsm.store.codec import KvCodec
from paxos_rsm.store.machine.machine import KeyValueMachine


@pytest.fixture
def machine():
    return KeyValueMachine(KvCodec())
