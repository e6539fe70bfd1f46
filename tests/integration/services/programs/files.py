from dataclasses import dataclass
from uuid import uuid4

import grpc
from drafts_pb2 import Draft
from drafts_pb2_grpc import DraftsServicer, DraftsStub
from files_pb2 import File
from files_pb2_grpc import FilesServicer

from paxos_rsm.grpcio import (
    ServiceContext,
    ServiceMachine,
    not_replicated,
    private,
)


@dataclass
class OpenDraft:
    parts: list[bytes]
    ends_ms: int


class Files(ServiceMachine, FilesServicer, DraftsServicer):
    files: dict[str, bytes] = {}
    drafts: dict[str, OpenDraft] = {}

    @not_replicated
    def Upload(self, chunks, context):
        drafts, name = DraftsStub(context.channel), ""
        draft = drafts.Begin(Draft())
        for chunk in chunks:
            name = name or chunk.name
            drafts.Append(Draft(id=draft.id, data=chunk.data))
        drafts.Commit(Draft(id=draft.id, name=name))
        return File(name=name)

    def Get(self, request, context):
        if request.name not in self.files:
            context.abort(grpc.StatusCode.NOT_FOUND, "no such file")
        return File(name=request.name, data=self.files[request.name])

    @private
    def Begin(self, request, context):
        draft = Draft(id=str(uuid4()))
        self.drafts[draft.id] = OpenDraft(parts=[], ends_ms=self.time_ms + 600_000)
        return draft

    @private
    def Append(self, request, context):
        self.parts_of(request, context).append(request.data)
        return Draft()

    @private
    def Commit(self, request, context):
        self.files[request.name] = b"".join(self.parts_of(request, context))
        del self.drafts[request.id]
        return Draft()

    def parts_of(self, draft: Draft, context: ServiceContext) -> list[bytes]:
        if draft.id not in self.drafts:
            context.abort(grpc.StatusCode.ABORTED, "the upload took too long")
        return self.drafts[draft.id].parts

    def next_deadline_ms(self):
        return min((each.ends_ms for each in self.drafts.values()), default=None)

    def on_deadline(self, at):
        self.drafts = {key: each for key, each in self.drafts.items() if each.ends_ms > self.time_ms}
