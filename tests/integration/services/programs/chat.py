import grpc
from room_pb2 import Line
from room_pb2_grpc import RoomStub

with grpc.insecure_channel("127.0.0.1:2379") as channel:
    room = RoomStub(channel)
    ann = room.Chat(iter([Line(text="hello")]))
    print("Ann reads:", next(ann).text)
    bob = room.Chat(iter([Line(text="hi, Ann")]))
    print("Ann reads:", next(ann).text)
    print("Bob reads:", next(bob).text)
