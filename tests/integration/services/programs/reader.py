from feed_pb2 import Post, ReadRequest
from feed_pb2_grpc import FeedStub

from paxos_rsm import Client
from paxos_rsm.grpcio import ServiceChannel

with Client() as client:
    feed = FeedStub(ServiceChannel(client))
    feed.Publish(Post(text="first"))
    print("list:", [post.text for post in feed.Read(ReadRequest())])

    watch = feed.Read(ReadRequest(follow=True))
    print("watch:", next(watch).text)
    feed.Publish(Post(text="second"))
    print("watch:", next(watch).text)
