"""A replicated service with a stream, whose proto marks no query."""

from importlib import import_module

from paxos_rsm.grpcio import ServiceMachine, no_side_effects
from tests.support.protos import compiled

PROTO = """
syntax = "proto3";
package unit_feed;
service Feed {
  rpc Publish(Post) returns (Post);
  rpc Count(Post) returns (Post);
  rpc Read(Post) returns (stream Post);
  rpc Drain(Post) returns (stream Post);
  rpc Upload(stream Post) returns (Post);
}
message Post { uint32 number = 1; bytes text = 2; }
"""
PUBLISH, COUNT, READ, DRAIN, UPLOAD = (
    f"/unit_feed.Feed/{name}" for name in ("Publish", "Count", "Read", "Drain", "Upload")
)

stubs = compiled("unit_feed", PROTO)
Post = import_module("unit_feed_pb2").Post


def listing(feed, context, size_bytes=0):
    for number in range(context.cursor or 0, feed.count):
        yield Post(number=number, text=bytes(size_bytes))
        context.checkpoint(number + 1)


def watching(feed, context):
    yield from listing(feed, context)
    context.retry_on_change()


class Feed(ServiceMachine, stubs.FeedServicer):
    def __init__(self, read=watching, count=0):
        """``read(feed, context)`` is the generator of the method Read."""
        self.read, self.count, self.runs = read, count, 0

    def Publish(self, request, context):
        self.count += request.number
        return Post(number=self.count)

    @no_side_effects
    def Count(self, request, context):
        return Post(number=self.count)

    @no_side_effects
    def Read(self, request, context):
        self.runs += 1
        return self.read(self, context)

    def Drain(self, request, context):
        self.count = 0
        yield Post()

    def dump(self):
        return b"%d" % self.count

    def load(self, state):
        self.count = int(state)
