from feed_pb2 import Post
from feed_pb2_grpc import FeedServicer

from paxos_rsm.grpcio import ServiceMachine, no_side_effects


class Feed(ServiceMachine, FeedServicer):
    texts: list[str] = []

    def Publish(self, request, context):
        self.texts.append(request.text)
        return request

    @no_side_effects
    def Read(self, request, context):
        for index in range(context.cursor or 0, len(self.texts)):
            yield Post(text=self.texts[index])
            context.checkpoint(index + 1)
        if request.follow:
            context.retry_on_change()
