from connection import channel
from wallet_pb2 import Payment
from wallet_pb2_grpc import WalletStub

wallet, key = WalletStub(channel), [("idempotency-key", "order-17")]
for attempt in "first call", "retry":
    print(attempt, wallet.TopUp(Payment(account="ann", cents=500), timeout=30, metadata=key).cents)
print("other account", wallet.TopUp(Payment(account="bob", cents=70), timeout=30, metadata=key).cents)
