import threading
from contextlib import suppress

import grpc
from room_pb2 import Line
from room_pb2_grpc import RoomServicer, RoomStub

from paxos_rsm.grpcio import ServiceMachine, no_side_effects, not_replicated


class Room(ServiceMachine, RoomServicer):
    texts: list[str] = []

    @not_replicated
    def Chat(self, requests, context):
        room = RoomStub(context.channel)

        def read():
            with suppress(grpc.RpcError):  # the call has ended
                for line in requests:
                    room.Say(line)

        threading.Thread(target=read, daemon=True).start()
        yield from room.Listen(Line())

    def Say(self, request, context):
        self.texts.append(request.text)
        return request

    @no_side_effects
    def Listen(self, request, context):
        for index in range(context.cursor or 0, len(self.texts)):
            yield Line(text=self.texts[index])
            context.checkpoint(index + 1)
        context.retry_on_change()
