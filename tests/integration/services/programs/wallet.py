import time

import grpc
from wallet_pb2 import Balance
from wallet_pb2_grpc import WalletServicer, WalletStub

from paxos_rsm.grpcio import ServiceMachine, not_replicated, private


def charge(cents: int, key: str) -> str:
    """Stands in for the client of a payment provider, which charges once for each key."""
    time.sleep(1)
    return f"charge for {key}"


class Wallet(ServiceMachine, WalletServicer):
    charges: dict[str, dict[str, int]] = {}  # by account and ID

    @not_replicated
    def TopUp(self, request, context):
        key = dict(context.invocation_metadata()).get("idempotency-key")
        if not key:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "send an idempotency key")
        key = f"{request.account}/{key}"  # two accounts may choose the same key
        request.charge_id = charge(request.cents, key)
        return WalletStub(context.channel).Credit(request, metadata=[("idempotency-key", key)])

    @private
    def Credit(self, request, context):
        charges = self.charges.setdefault(request.account, {})
        charges[request.charge_id] = request.cents
        return Balance(cents=sum(charges.values()))
