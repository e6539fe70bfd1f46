"""Editions of the feed whose code is in files, and clients that remember every acknowledged post."""

from itertools import groupby
from uuid import uuid4

from tests.integration.load import Load
from tests.integration.services.feed import FeedStub, Post, Range, channel_to, check_posts, publish, repeating
from tests.integration.waiting import TIMEOUT_S, eventually, same_state

MACHINE = "edition:Edition"
LONG_PAUSE = {"pause-timeout-ms": 600_000}
"""No pause times out, so one that a test does not expect stops its clients."""

EDITION = """
import stamps
from tests.integration.services.feed import Feed

class Edition(Feed):
    {settings}

    def Publish(self, request, context):
        if request.text:
            request.text += " " + stamps.stamp(self.cluster_version)
        return super().Publish(request, context)
"""
STAMPS = """
def stamp(cluster_version):
    return {stamp}
"""


def edition(folder, stamp="'first'", settings="pass"):
    """Writes a feed whose helper module ends each post with the value of the expression ``stamp``."""
    folder.mkdir()
    (folder / "edition.py").write_text(EDITION.format(settings=settings))
    (folder / "stamps.py").write_text(STAMPS.format(stamp=stamp))
    return folder


def new_key():
    return [("idempotency-key", str(uuid4()))]


async def publish_twice_with_a_key(feed):
    key = new_key()
    post = Post(text=key[0][1])
    first = await feed.Publish(post, metadata=key)
    assert await feed.Publish(post, metadata=key) == first
    assert (await feed.Count(Range())).number >= first.number
    return first


class Publishers:
    """Clients of a cluster. ``other_steps`` are further workers, by name."""

    def __init__(self, cluster, **other_steps):
        self.cluster, self.posts = cluster, []
        self._steps = {"unkeyed": publish, "keyed": publish_twice_with_a_key, **other_steps}

    def during(self, change, pause_s=0.05):
        """Calls ``change`` while the clients work, and compares the digests. Returns the finished Load."""
        workers = [repeating(name, self.cluster.endpoints, step) for name, step in self._steps.items()]
        with Load(*workers, pause_s=pause_s) as load:
            load.wait_for(2, *self._steps)
            change()
            load.wait_for(3, *self._steps)
        self.posts += load.of("unkeyed") + load.of("keyed")
        eventually(lambda: same_state(self.cluster), "equal states")
        return load

    def stamps(self):
        """Checks that every member has exactly the acknowledged posts. Returns the stamp of each run of posts."""
        for server in self.cluster:
            with channel_to(server) as channel:
                check_posts(list(FeedStub(channel).Read(Range(), TIMEOUT_S)), self.posts)
        in_order = sorted(self.posts, key=lambda post: post.number)
        return [stamp for stamp, _ in groupby(post.text.split()[-1] for post in in_order)]
