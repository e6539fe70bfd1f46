import uuid

import grpc
from connection import channel
from jobs_pb2 import Job
from jobs_pb2_grpc import JobsStub

jobs = JobsStub(channel)


def finished_jobs():
    me = Job(worker=uuid.uuid4().hex)
    while True:
        try:
            for job in jobs.Work(me):
                # Do the work here.
                yield jobs.Finish(job, timeout=30).name
        except grpc.RpcError as error:  # a member has failed, or the job took too long
            if error.code().name not in ("UNAVAILABLE", "DEADLINE_EXCEEDED", "ABORTED"):
                raise


if __name__ == "__main__":
    for name in "resize", "mail":
        jobs.Add(Job(name=name), timeout=30)
    finished = finished_jobs()
    print(next(finished), next(finished))
