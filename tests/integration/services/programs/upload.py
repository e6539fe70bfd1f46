from connection import channel
from files_pb2 import Chunk, File
from files_pb2_grpc import FilesStub

files = FilesStub(channel)
files.Upload(iter([Chunk(name="greeting", data=b"hello, "), Chunk(data=b"world")]), timeout=30)
print(files.Get(File(name="greeting"), timeout=30).data)
