"""Opens sessions on a simulated server, and inspects what the server keeps for them."""

from tests.calls import SessionClient


async def opened(stage, token=""):
    """Returns a client with an open session."""
    client = SessionClient(stage.channel, token)
    await client.open()
    return client


def streams(stage):
    """Returns the server's open session streams."""
    return stage.server._services.api.sessions.streams


def account_of(stage):
    """Returns the server's memory budget for requests and responses."""
    return stage.server._services.ports.grpc.calls.budget
