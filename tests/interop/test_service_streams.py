"""grpcurl and grpc-js read the lists, watches and error details of a replicated service."""

import json
import subprocess
from contextlib import contextmanager
from itertools import islice

import pytest

from paxos_rsm.services.machine.streams import FULL_STEPS
from paxos_rsm.testing.local.cluster import LocalCluster
from tests.integration.services.feed import (
    MACHINE,
    PROTO,
    STATUS,
    FeedStub,
    Post,
    channel_to,
    check_posts,
)
from tests.integration.waiting import TIMEOUT_S
from tests.interop.programs import command, grpcurl, node_modules

POSTS = 2 * FULL_STEPS + 500
"""A list of this length takes at least three runs."""
NODE_PROGRAM = """
const grpc = require("@grpc/grpc-js");
const { Feed } = grpc.loadPackageDefinition(require("@grpc/proto-loader").loadSync("news.proto")).news;
const [server, method, request] = process.argv.slice(1);
const feed = new Feed(server, grpc.credentials.createInsecure());
const print = (post) => console.log(JSON.stringify(post, null, 2));
function fail({ code, details, metadata }) {
  const status = metadata.get("grpc-status-details-bin")[0]?.toString("hex");
  console.log(`${grpc.status[code]}: ${details}\\nhint: ${metadata.get("hint")}\\n${status}`);
  process.exitCode = 64 + code;
}
if (method === "Read") feed.Read(JSON.parse(request)).on("data", print).on("error", fail);
else feed[method](JSON.parse(request), (error, post) => (error ? fail(error) : print(post)));
"""
"""Prints responses and exits as grpcurl does."""
ERROR_TEXTS = {
    "grpcurl": ["google.rpc.ErrorInfo", '"reason": "NO_TEXT"'],
    "grpc-js": [STATUS.SerializeToString().hex()],
}


@pytest.fixture(params=ERROR_TEXTS)
def client(request):
    return request.param


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(3, machine=MACHINE) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def feed(cluster):
    with channel_to(cluster["n1"]) as channel:
        yield FeedStub(channel)


@pytest.fixture(scope="module")
def posts(feed):
    """All acknowledged posts. A test that publishes another one appends it."""
    calls = [feed.Publish.future(Post(text=f"post {number}"), TIMEOUT_S) for number in range(POSTS)]
    return [each.result() for each in calls]


@pytest.fixture
def call(client, cluster, tmp_path):
    """Starts the client's process for one call, at another member than the one that takes the posts."""
    (tmp_path / "news.proto").write_text(PROTO)

    @contextmanager
    def start(method, **fields):
        server, request, environment = cluster["n2"].endpoint, json.dumps(fields), {}
        if client == "grpcurl":
            arguments = [grpcurl(), "-v", "-plaintext", "-d", request, server, f"news.Feed/{method}"]
        else:
            arguments = [command("node"), "-e", NODE_PROGRAM, server, method, request]
            environment = {"NODE_PATH": str(node_modules())}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        with subprocess.Popen(arguments, cwd=tmp_path, env=environment, **pipes) as process:
            try:
                yield process
            finally:
                process.kill()

    return start


def posts_in(lines):
    """Yields the JSON objects that begin and end at the start of a line."""
    text = ""
    for line in lines:
        text = line if line.startswith("{") else text + line
        if line.startswith("}"):
            yield Post(**json.loads(text))


def test_a_list_of_several_runs_is_complete(call, posts):
    with call("Read") as process:
        check_posts(list(posts_in(process.stdout)), posts)
        assert process.wait(TIMEOUT_S) == 0


def test_a_watch_sends_the_old_posts_and_then_each_new_one(call, feed, posts):
    with call("Read", follow=True) as process:
        watch = posts_in(process.stdout)
        found = list(islice(watch, len(posts)))
        for _ in range(3):
            posts.append(feed.Publish(Post(text="new"), TIMEOUT_S))
            found.append(next(watch))
        check_posts(found, posts)
        assert process.poll() is None


@pytest.mark.parametrize(("method", "fields"), [("Publish", {}), ("Read", {"fail": True})])
def test_an_error_has_its_trailers(client, call, posts, method, fields):
    with call(method, **fields) as process:
        output = process.stdout.read()
        assert process.wait(TIMEOUT_S) == 64 + STATUS.code, output[-2000:]
    check_posts(list(posts_in(output.splitlines())), posts if method == "Read" else [])
    for text in (STATUS.message, "hint: write more", *ERROR_TEXTS[client]):
        assert text in output[-2000:]
