// Calls the bank from Node.js, and retries at other members with one idempotency key. See docs/services/call.md.
// Put it next to bank.proto, and run:
//
//   npm install @grpc/grpc-js@1 @grpc/proto-loader@0.8
//   node deposit.mjs 127.0.0.1:2379 127.0.0.1:2381 127.0.0.1:2383

import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";
import { randomUUID } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

const { Bank } = grpc.loadPackageDefinition(loader.loadSync("bank.proto", { longs: String })).bank;
const stubs = process.argv.slice(2).map((server) => new Bank(server, grpc.credentials.createInsecure()));

async function call(method, request) {
  const metadata = new grpc.Metadata();
  metadata.set("idempotency-key", randomUUID());
  const end = Date.now() + 45_000; // stay within idempotency_ms minus --session-timeout-ms
  for (let attempt = 0; ; attempt++) {
    const stub = stubs[attempt % stubs.length];
    try {
      return await promisify(stub[method]).call(stub, request, metadata, { deadline: Date.now() + 7000 });
    } catch (error) {
      const mayRetry = [grpc.status.UNAVAILABLE, grpc.status.DEADLINE_EXCEEDED].includes(error.code);
      if (!mayRetry || Date.now() > end) throw error;
      await setTimeout(200);
    }
  }
}

console.log((await call("Deposit", { name: "eve", cents: 1 })).cents);
