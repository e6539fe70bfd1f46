"""Calls of an object in a program without asyncio."""

import pytest

from examples.inventory import Inventory
from paxos_rsm import AsyncClient, Client
from paxos_rsm.errors import InvalidArgument
from paxos_rsm.objects import Replicated, command


def test_both_ways_to_call_a_command_check_its_arguments():
    with Client("127.0.0.1:1") as client:
        shop = client.object(Inventory)
        with pytest.raises(InvalidArgument, match=r"Missing required argument 'count'"):
            shop.call(Inventory.add, "bolt")
        with pytest.raises(InvalidArgument, match=r"Missing required argument 'count'"):
            shop.methods.add("bolt")


async def test_a_subclass_of_the_client_sees_the_commands_of_objects():
    sent = []

    class Recorder(AsyncClient):
        async def submit(self, command, *, timeout_s=None):
            sent.append((command, timeout_s))
            return b"\0\x03"  # success, with the result 3

    async with Recorder("127.0.0.1:1") as client:
        assert await client.object(Inventory, timeout_s=30).add("bolt", 3) == 3
    assert sent == [(b"add\0\xc1\x93\x92\xa4bolt\x03\x90\xc2", 30)]  # as methods.py describes it


class Garage(Replicated):
    @command
    def lease(self, car: str) -> None: ...

    @command
    def methods(self, car: str) -> None: ...


def test_the_users_commands_take_precedence_over_proxy_methods_of_the_same_name():
    """The error about ``car`` shows that the call reached the command of Garage."""
    with Client("127.0.0.1:1") as client:
        garage = client.object(Garage)
        for name in ("lease", "methods"):
            with pytest.raises(InvalidArgument, match=rf"Garage.{name}: .* 'car'"):
                getattr(garage, name)()
