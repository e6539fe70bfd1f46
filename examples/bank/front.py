"""A front for the bank that checks each caller's token. See docs/reference/services.md#fronts.

With the bank running, in this directory::

    export BANK_KEY=$(python -c 'import json, secrets; print(json.dumps(dict(kty="oct", k=secrets.token_urlsafe())))')
    python front.py 127.0.0.1:50051
"""

import asyncio
import os
import sys
from contextvars import ContextVar

import grpc
import jwt
from bank import Bank

from paxos_rsm import AsyncClient
from paxos_rsm.grpcio import add_service_to_server

KEY = jwt.PyJWK.from_json(os.environ["BANK_KEY"])
SUBJECT = ContextVar("subject")


async def refuse(request, context):
    await context.abort(grpc.StatusCode.UNAUTHENTICATED, "the token is missing, invalid or expired")


class CheckToken(grpc.aio.ServerInterceptor):
    async def intercept_service(self, continuation, details):
        token = dict(details.invocation_metadata).get("authorization", "").removeprefix("Bearer ")
        try:
            claims = jwt.decode(token, KEY, algorithms=["HS256"], options={"require": ["sub", "exp"]})
        except jwt.InvalidTokenError:
            return grpc.unary_unary_rpc_method_handler(refuse)
        SUBJECT.set(claims["sub"])
        return await continuation(details)


async def main(address):
    async with AsyncClient() as client:
        server = grpc.aio.server(interceptors=[CheckToken()])
        add_service_to_server(Bank, client, server, caller=lambda context: SUBJECT.get())
        server.add_insecure_port(address)  # other machines need add_secure_port, or they can read the tokens
        await server.start()
        print("listening on", address, flush=True)
        try:
            await server.wait_for_termination()
        finally:
            await server.stop(grace=5)


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
