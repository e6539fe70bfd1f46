"""Connections between the machines of a simulated world."""

import asyncio

import pytest

from paxos_rsm.testing.engine.bandwidth import Bandwidth
from paxos_rsm.testing.world.network import WINDOW_BYTES
from tests.unit.testing.world.worlds import play

PORT = 7


async def echo():
    """Sends back everything it receives."""

    async def serve(reader, writer):
        while data := await reader.read(1_000_000):
            writer.write(data)
            await writer.drain()
        writer.close()

    async with await asyncio.start_server(serve, "0.0.0.0", PORT) as server:
        await server.serve_forever()


async def connect(world, main=echo):
    """Starts a server. Returns its process, its end of a connection to it, and our two streams."""
    server = world.process(main)
    await world.sleep(0.1)
    reader, writer = await asyncio.open_connection(server.name, PORT)
    (end,) = (each for each in world.network.ends if each.process is server.process)
    return server, end, reader, writer


async def bytes_come_back_in_order_and_take_their_time(world):
    _, _, reader, writer = await connect(world)
    sent = bytes(range(256)) * 40_000
    began = world.now
    writer.write(sent)
    writer.write_eof()
    assert await reader.read() == sent
    assert len(sent) / world.network.bytes_per_s < world.now - began < 1


async def a_narrow_link_takes_its_time_and_delivers_in_pieces(world):
    server, _, reader, writer = await connect(world)
    world.network.slow_links[server.machine] = 100_000
    began = world.now
    writer.write(bytes(200_000))
    pieces = [len(await reader.read(1_000_000))]
    while sum(pieces) < 200_000:
        pieces.append(len(await reader.read(1_000_000)))
    assert 2 < world.now - began < 2.5
    assert max(pieces) < 10_000


async def connections_share_a_limit_fairly_also_after_healing(world):
    server, end, *first = await connect(world)
    second = await asyncio.open_connection(server.name, PORT)
    limit = world.network.limits[end.peer.machine, server.machine] = Bandwidth(100_000)
    await world.heal()
    began = world.now

    async def echo_s(reader, writer, size):
        sent = world.random.randbytes(size)
        writer.write(sent)
        writer.write_eof()
        assert await reader.read() == sent
        return world.now - began

    took_s = await asyncio.gather(echo_s(*first, 400_000), echo_s(*second, 50_000))
    assert took_s == pytest.approx([4.5, 1.0], abs=0.05)
    assert limit.carried_bytes == 450_000


async def a_receiver_that_does_not_read_stops_the_sender(world):
    async def ignore(_reader, writer):
        await asyncio.sleep(1_000)
        writer.close()

    async def sleep():
        async with await asyncio.start_server(ignore, "0.0.0.0", PORT) as server:
            await server.serve_forever()

    _, _, _, writer = await connect(world, sleep)
    writer.write(bytes(4 * WINDOW_BYTES))
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(writer.drain(), 60)


def test_data_arrives_in_order_and_is_limited_by_bandwidth_and_window():
    play(
        bytes_come_back_in_order_and_take_their_time,
        a_narrow_link_takes_its_time_and_delivers_in_pieces,
        connections_share_a_limit_fairly_also_after_healing,
        a_receiver_that_does_not_read_stops_the_sender,
    )


async def a_port_without_a_server_refuses_and_a_name_without_a_machine_is_not_found(world):
    server, *_ = await connect(world)
    with pytest.raises(ConnectionRefusedError):
        await asyncio.open_connection(server.name, PORT + 1)
    with pytest.raises(OSError, match="this world has no machine nobody"):
        await asyncio.open_connection("nobody", PORT)


async def what_is_sent_through_a_cut_link_arrives_after_it_has_healed(world):
    server, end, reader, writer = await connect(world)
    world.network.cuts.add((server.machine, end.peer.machine))
    writer.write(b"first")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(100), 5)
    world.network.cuts.clear()
    writer.write(b"second")
    assert await reader.readexactly(11) == b"firstsecond"


async def a_killed_server_closes_its_connections_and_one_without_power_does_not(world):
    server, _, reader, _ = await connect(world)
    server.kill()
    assert await reader.read() == b""
    server, _, reader, writer = await connect(world)
    server.lose_power()
    writer.write(b"is anybody there?")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(), 60)
    server.start()
    with pytest.raises(ConnectionResetError):
        await reader.read()


async def a_connection_breaks_in_the_middle_of_what_is_sent(world):
    _, end, reader, writer = await connect(world)
    writer.write(b"first")
    assert await reader.read(100) == b"first"
    torn = asyncio.Event()
    end.tear(torn.set)
    writer.write(b"second")
    assert b"second".startswith(part := await reader.read(100))
    assert len(part) < len(b"second")
    with pytest.raises(ConnectionResetError):
        await reader.read(100)
    assert torn.is_set()
    assert not {end, end.peer} & world.network.ends.keys(), "both ends of the connection are closed"


async def the_end_of_a_half_open_connection_hears_nothing(world):
    _, end, reader, writer = await connect(world)
    end.vanish()
    await world.sleep(1)
    assert end.is_gone
    writer.write(b"is anybody there?")
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(reader.read(), 60)
    assert not writer.is_closing()
    world.network.silent.clear()
    with pytest.raises(ConnectionResetError):
        await reader.read()


def test_connections_fail_as_real_ones_do():
    play(
        a_port_without_a_server_refuses_and_a_name_without_a_machine_is_not_found,
        what_is_sent_through_a_cut_link_arrives_after_it_has_healed,
        a_killed_server_closes_its_connections_and_one_without_power_does_not,
        a_connection_breaks_in_the_middle_of_what_is_sent,
        the_end_of_a_half_open_connection_hears_nothing,
    )
