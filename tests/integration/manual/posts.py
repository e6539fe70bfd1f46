"""Sends the POST requests that a page shows. CI may lack curl itself."""

import re
from contextlib import closing
from http.client import HTTPConnection


def post(url):
    port, target = re.fullmatch(r"http://127\.0\.0\.1:(\d+)(/.*)", url).groups()
    with closing(HTTPConnection("127.0.0.1", int(port))) as connection:
        connection.request("POST", target)
        return connection.getresponse().read().decode()


def assert_posts(block):
    """Checks that each ``curl`` of a console block gets the answer below it."""
    requests = re.findall(r"\$ curl -X POST '(\S+)'\n(.*)\n", block)
    assert len(requests) == block.count("$ ") > 0
    for url, shown in requests:
        assert post(url) == shown
