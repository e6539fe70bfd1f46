import pytest

from tests.unit.server.http_stage import http_stage


@pytest.fixture
async def http(simulated_loop):
    """The HTTP of a server."""
    async with http_stage() as each:
        yield each
