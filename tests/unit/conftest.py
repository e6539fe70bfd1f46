import pytest

from tests.support.certificates import Authority
from tests.unit.server.http_stage import http_stage


@pytest.fixture(scope="session")
def authority(tmp_path_factory):
    """An authority for certificates, which all tests share."""
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture
async def http(simulated_loop):
    """The HTTP of a server."""
    async with http_stage() as each:
        yield each
