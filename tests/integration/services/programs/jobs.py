from dataclasses import dataclass

import grpc
from jobs_pb2 import Job
from jobs_pb2_grpc import JobsServicer, JobsStub

from paxos_rsm.grpcio import ServiceMachine, no_side_effects, not_replicated, private


@dataclass
class TakenJob:
    name: str
    ends_ms: int


class Jobs(ServiceMachine, JobsServicer):
    queue: list[str] = []
    taken: dict[str, TakenJob] = {}  # by worker

    def Add(self, request, context):
        self.queue.append(request.name)
        return request

    @not_replicated
    def Work(self, request, context):
        jobs = JobsStub(context.channel)
        while True:
            jobs.WaitForJob(request)  # raises when the worker has left
            if (job := jobs.Take(request)).name:  # another worker may have been faster
                yield job

    @private
    @no_side_effects
    def WaitForJob(self, request, context):
        if not self.queue or request.worker in self.taken:
            context.retry_on_change()
        return Job()

    @private
    def Take(self, request, context):
        if not self.queue or request.worker in self.taken:
            return Job()
        job = Job(name=self.queue.pop(0), worker=request.worker)
        self.taken[job.worker] = TakenJob(job.name, ends_ms=self.time_ms + 10_000)
        return job

    def Finish(self, request, context):
        job = self.taken.get(request.worker)
        if job is None or job.name != request.name:
            context.abort(grpc.StatusCode.ABORTED, "the job has returned to the queue")
        del self.taken[request.worker]
        return request

    def next_deadline_ms(self):
        return min((each.ends_ms for each in self.taken.values()), default=None)

    def on_deadline(self, at):
        for worker, job in list(self.taken.items()):
            if job.ends_ms <= self.time_ms:
                self.queue.append(self.taken.pop(worker).name)
