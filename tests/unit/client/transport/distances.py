"""Distances between a client and the servers of a simulated world."""


def set_rtts(world, machine, round_trips):
    """Sets the round-trip times, in seconds, between a machine and some servers."""
    for server, round_trip_s in round_trips.items():
        world.network.round_trips[frozenset((machine, server.machine))] = round_trip_s


def server_of(cluster, stream):
    """Returns the server that a client's stream currently uses."""
    return next(
        each
        for each, endpoint in zip(cluster, cluster.endpoints, strict=True)
        if endpoint == stream.ring.current
    )


async def until(world, condition, within_s):
    """Polls until the condition holds. Fails after ``within_s`` simulated seconds."""
    deadline = world.now + within_s
    while not condition():
        assert world.now < deadline
        await world.sleep(0.1)
