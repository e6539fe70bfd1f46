// Writes keys exactly once from Node.js, although servers fail and attempts are retried.
//
// Start `paxos-rsm cluster`, and run this in a folder that contains protos/:
//
//     npm install @grpc/grpc-js@1 @grpc/proto-loader@0.8
//     node examples/exactly_once.mjs 127.0.0.1:2379 127.0.0.1:2381 127.0.0.1:2383
//
// It prints "hello", and then each order with the store's revision after its put.
//
// A retried KV.Put may run twice. In a session, each command has a sequence number, and the cluster executes each
// number once. A session without an open stream expires after a minute.

import grpc from "@grpc/grpc-js";
import loader from "@grpc/proto-loader";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";

const files = ["paxos_rsm/v1/kv.proto", "paxos_rsm/v1/session.proto"];
const types = loader.loadSync(files, { includeDirs: ["protos"], longs: String });
const { KV, Session, Frame, KvCommand, KvResult } = grpc.loadPackageDefinition(types).paxos_rsm.v1;
const servers = process.argv.slice(2);
const insecure = grpc.credentials.createInsecure();

const kv = new KV(servers[0], insecure);
const key = Buffer.from("greeting");
await promisify(kv.put).call(kv, { key, value: Buffer.from("hello") });
const { kvs } = await promisify(kv.range).call(kv, { key });
console.log(kvs[0].value.toString());

const stubs = servers.map((server) => new Session(server, insecure));
let open = {}; // opens a new session
let lastSeq = 0;

// Each attempt opens or resumes the session on a new stream, and then sends a Frame with the command. `receivedBelow`
// lets the cluster forget the results of earlier commands.
//
// Call this for one command at a time. If it throws, the command may have run. Reset `open` and `lastSeq` before you
// call it again.
async function execute(command) {
  const firstSeq = ++lastSeq; // retries keep this number
  const commands = [KvCommand.serialize(command)];
  for (let attempt = 0; attempt < 50; attempt++) {
    const stream = stubs[attempt % stubs.length].stream({ deadline: Date.now() + 5000 });
    stream.write({ open });
    try {
      for await (const { opened, results, failure } of stream) {
        if (failure) throw failure;
        // A stream can repeat the result of an earlier command, so pick ours by its number.
        const result = results?.results[firstSeq - Number(results.firstSeq)];
        if (result) return KvResult.deserialize(result);
        if (opened) {
          const { session, clusterId, incarnation } = opened;
          open = { session, clusterId, incarnation }; // resumes this session
          const frame = Frame.serialize({ session, firstSeq, receivedBelow: firstSeq, commands });
          stream.write({ submit: { frame } });
        }
      }
    } catch (error) {
      if (error.sessionExpired) throw error;
      console.error("retrying:", error.message);
      await setTimeout(200);
    } finally {
      stream.cancel();
    }
  }
  throw new Error("unknown outcome");
}

for (const order of ["order/1", "order/2"]) {
  const result = await execute({ put: { key: Buffer.from(order), value: Buffer.from("paid") } });
  console.log(order, result.error?.message ?? result.put.header.revision);
}
