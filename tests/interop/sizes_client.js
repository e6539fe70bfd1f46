// Makes the calls of test_request_sizes.py with grpc-js. That file describes the arguments and the output.
const fs = require("node:fs");
const grpc = require("@grpc/grpc-js");

const TIMEOUT_MS = 30_000;
const [address, ...batches] = process.argv.slice(2);
const client = new grpc.Client(address, grpc.credentials.createInsecure());
const unchanged = (bytes) => bytes;

function call(method, request, requests) {
  const start = [`/Echo/${method}`, unchanged, unchanged];
  const options = { deadline: Date.now() + TIMEOUT_MS };
  let echoes = 0;
  const received = (response) => {
    if (response?.equals(request)) echoes++;
  };
  const answered = (_error, response) => received(response);
  const stream = {
    Command: () => client.makeUnaryRequest(...start, request, options, answered),
    Download: () => client.makeServerStreamRequest(...start, request, options),
    Upload: () => client.makeClientStreamRequest(...start, options, answered),
    Chat: () => client.makeBidiStreamRequest(...start, options),
  }[method]();
  if (stream.write) {
    for (let sent = 0; sent < requests; sent++) stream.write(request);
    stream.end();
  }
  return new Promise((resolve) => {
    const ended = (code) => resolve({ code, echoes });
    if (stream.read) {
      stream.on("data", received);
      stream.on("error", (error) => ended(error.code));
      stream.on("end", () => ended(grpc.status.OK));
    } else {
      stream.on("status", (status) => ended(status.code));
    }
  });
}

async function main() {
  for (const batch of batches) {
    const [method, file, requests, calls] = batch.split(",");
    const request = fs.readFileSync(file);
    const started = Array.from({ length: Number(calls) }, () => call(method, request, Number(requests)));
    for (const { code, echoes } of await Promise.all(started)) {
      console.log(`${batch} ${code} ${echoes}`);
      if (code === grpc.status.DEADLINE_EXCEEDED) return;
    }
  }
}

main().finally(() => client.close());
