// @grpc/grpc-js as a client of the test service: the cases of cases.py, which says what they are about.
//
//   node client.js [--ca FILE] TARGET [CASE...]
//
// prints a line for each case that fails, and ends with 1 if there is one. NODE_PATH names the folder of the packages.
'use strict';

const fs = require('fs');
const path = require('path');
const { isDeepStrictEqual } = require('util');
const grpc = require('@grpc/grpc-js');
const loader = require('@grpc/proto-loader');

const CASE_TIMEOUT_MS = 30000;
const LARGE_BYTES = 16000000;
const ECHO_INITIAL = 'x-grpc-test-echo-initial';
const ECHO_TRAILING = 'x-grpc-test-echo-trailing-bin';
const SLEEP_MS = 'x-sleep-ms';
const SPECIAL_MESSAGE = '\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n';

const definition = loader.loadSync(path.join(__dirname, 'test_service.proto'), { keepCase: true, defaults: true });
const { TestService } = grpc.loadPackageDefinition(definition).grpc.testing;

const payload = (size) => ({ body: Buffer.alloc(size) });
const simpleRequest = (responseSize, size) => ({ response_size: responseSize, payload: payload(size) });
const outputRequest = (size, ...sizes) => ({ response_parameters: sizes.map((each) => ({ size: each })), payload: payload(size) });

function equal(found, wanted) {
  if (!isDeepStrictEqual(found, wanted)) {
    throw new Error(`found ${String(found).slice(0, 200)}, wanted ${String(wanted).slice(0, 200)}`);
  }
}

async function endsWith(code, ending) {
  try {
    await ending;
  } catch (error) {
    equal(error.code, code);
    return error.details;
  }
  throw new Error(`the call went well, wanted status ${code}`);
}

function metadata(fields) {
  const made = new grpc.Metadata();
  for (const [key, value] of Object.entries(fields)) made.set(key, value);
  return made;
}

// Makes a unary call. `begun` gets the running call, and `seen` its metadata.
function unary(client, request, { fields = {}, options = {}, begun = () => {}, seen = {} } = {}) {
  return new Promise((resolve, reject) => {
    const call = client.UnaryCall(request, metadata(fields), options, (error, response) => (error ? reject(error) : resolve(response.payload.body.length)));
    call.on('metadata', (found) => { seen.initial = found; });
    call.on('status', (status) => { seen.trailing = status.metadata; });
    begun(call);
  });
}

// The sizes of all responses of a stream.
async function readAll(call) {
  const sizes = [];
  for await (const response of call) sizes.push(response.payload.body.length);
  return sizes;
}

const next = (call) => new Promise((resolve, reject) => {
  call.once('data', (response) => { call.pause(); resolve(response.payload.body.length); });
  call.once('error', reject);
  call.resume();
});

async function statusComesBack(client, message) {
  const status = { code: grpc.status.UNKNOWN, message };
  equal(await endsWith(grpc.status.UNKNOWN, unary(client, { response_status: status })), message);
  const call = client.FullDuplexCall();
  call.end({ response_status: status });
  equal(await endsWith(grpc.status.UNKNOWN, readAll(call)), message);
}

async function unimplemented(client, service) {
  const nothing = () => Buffer.alloc(0);
  const call = new Promise((resolve, reject) => {
    client.makeUnaryRequest(`/grpc.testing.${service}/UnimplementedCall`, nothing, nothing, {}, (error) => (error ? reject(error) : resolve()));
  });
  await endsWith(grpc.status.UNIMPLEMENTED, call);
}

const cases = {
  empty_unary: (client) => new Promise((resolve, reject) => {
    client.EmptyCall({}, (error) => (error ? reject(error) : resolve()));
  }),
  large_unary: async (client) => equal(await unary(client, simpleRequest(314159, 271828)), 314159),
  client_compressed_unary: async (client, target, credentials) => {
    const options = { 'grpc.default_compression_algorithm': grpc.compressionAlgorithms.gzip };
    const compressing = new TestService(target, credentials, options);
    equal(await unary(compressing, simpleRequest(314159, 271828)), 314159);
    compressing.close();
  },
  client_streaming: async (client) => {
    const size = await new Promise((resolve, reject) => {
      const call = client.StreamingInputCall((error, response) => (error ? reject(error) : resolve(response.aggregated_payload_size)));
      for (const each of [27182, 8, 1828, 45904]) call.write({ payload: payload(each) });
      call.end();
    });
    equal(size, 74922);
  },
  server_streaming: async (client) => {
    equal(await readAll(client.StreamingOutputCall(outputRequest(0, 31415, 9, 2653, 58979))), [31415, 9, 2653, 58979]);
  },
  ping_pong: async (client) => {
    const call = client.FullDuplexCall();
    for (const [responseSize, size] of [[31415, 27182], [9, 8], [2653, 1828], [58979, 45904]]) {
      call.write(outputRequest(size, responseSize));
      equal(await next(call), responseSize);
    }
    call.end();
    equal(await readAll(call), []);
  },
  empty_stream: async (client) => {
    const call = client.FullDuplexCall();
    call.end();
    equal(await readAll(call), []);
  },
  custom_metadata: async (client) => {
    const fields = { [ECHO_INITIAL]: 'test_initial_metadata_value', [ECHO_TRAILING]: Buffer.from('ababab', 'hex') };
    const seen = {};
    await unary(client, simpleRequest(314159, 271828), { fields, seen });
    const call = client.FullDuplexCall(metadata(fields));
    const seenOnStream = {};
    call.on('metadata', (found) => { seenOnStream.initial = found; });
    const status = new Promise((resolve) => { call.on('status', resolve); });
    call.end(outputRequest(271828, 314159));
    await readAll(call);
    seenOnStream.trailing = (await status).metadata;
    for (const each of [seen, seenOnStream]) {
      equal(each.initial.get(ECHO_INITIAL), ['test_initial_metadata_value']);
      equal(each.trailing.get(ECHO_TRAILING)[0].toString('hex'), 'ababab');
    }
  },
  metadata_with_blanks: async (client) => {
    const seen = {};
    await unary(client, simpleRequest(1, 1), { fields: { [ECHO_INITIAL]: ' a value ' }, seen });
    equal(seen.initial.get(ECHO_INITIAL).map((value) => value.trim()), ['a value']);
  },
  status_code_and_message: (client) => statusComesBack(client, 'test status message'),
  special_status_message: (client) => statusComesBack(client, SPECIAL_MESSAGE),
  unimplemented_method: (client) => unimplemented(client, 'TestService'),
  unimplemented_service: (client) => unimplemented(client, 'UnimplementedService'),
  cancel_after_begin: async (client) => {
    await endsWith(grpc.status.CANCELLED, new Promise((resolve, reject) => {
      client.StreamingInputCall((error) => (error ? reject(error) : resolve())).cancel();
    }));
  },
  cancel_after_first_response: async (client) => {
    const call = client.FullDuplexCall();
    call.write(outputRequest(27182, 31415));
    await next(call);
    const rest = readAll(call);
    call.cancel();
    await endsWith(grpc.status.CANCELLED, rest);
  },
  timeout_on_sleeping_server: async (client) => {
    const call = client.FullDuplexCall({ deadline: Date.now() + 1 });
    const responses = readAll(call);
    call.write(outputRequest(27182));
    await endsWith(grpc.status.DEADLINE_EXCEEDED, responses);
  },
  unary_deadline: async (client) => {
    await unary(client, {}); // otherwise the deadline may pass during the handshake
    const slow = { fields: { [SLEEP_MS]: '20000' }, options: { deadline: Date.now() + 200 } };
    await endsWith(grpc.status.DEADLINE_EXCEEDED, unary(client, {}, slow));
    equal(await unary(client, simpleRequest(1, 1)), 1);
  },
  cancel_before_the_answer: async (client) => {
    const soon = (call) => setTimeout(() => call.cancel(), 100);
    await endsWith(grpc.status.CANCELLED, unary(client, {}, { fields: { [SLEEP_MS]: '20000' }, begun: soon }));
    const call = client.StreamingOutputCall({ response_parameters: [{ size: 1, interval_us: 20000000 }] });
    soon(call);
    await endsWith(grpc.status.CANCELLED, readAll(call));
  },
  messages_of_16_mb: async (client) => {
    equal(await unary(client, simpleRequest(LARGE_BYTES, LARGE_BYTES)), LARGE_BYTES);
    const call = client.FullDuplexCall();
    call.end(outputRequest(LARGE_BYTES, LARGE_BYTES, 1, LARGE_BYTES));
    equal(await readAll(call), [LARGE_BYTES, 1, LARGE_BYTES]);
  },
  metadata_of_60_kb: async (client) => {
    const value = 'v'.repeat(60000);
    const seen = {};
    await unary(client, {}, { fields: { [ECHO_INITIAL]: value }, seen });
    equal(seen.initial.get(ECHO_INITIAL), [value]);
  },
  a_thousand_at_once: async (client) => {
    await Promise.all(Array.from({ length: 1000 }, async (_, number) => {
      if (number % 2) equal(await unary(client, simpleRequest(number, 100)), number);
      else equal(await readAll(client.StreamingOutputCall(outputRequest(0, number, 1))), [number, 1]);
    }));
  },
  // This case only runs if it is named.
  calls_while_servers_change: async (client) => {
    await Promise.all(Array.from({ length: 32 }, async (_, worker) => {
      for (let number = worker; number < 3000; number += 32) equal(await unary(client, simpleRequest(number, 100)), number);
    }));
  },
};

async function main() {
  const words = process.argv.slice(2);
  const ca = words[0] === '--ca' ? fs.readFileSync(words.splice(0, 2)[1]) : null;
  const [target, ...named] = words;
  const credentials = ca ? grpc.credentials.createSsl(ca) : grpc.credentials.createInsecure();
  const client = new TestService(target, credentials, { 'grpc.max_receive_message_length': -1, 'grpc.max_send_message_length': -1 });
  const wanted = named.length ? named : Object.keys(cases).slice(0, -1);
  for (const name of wanted) {
    let timer;
    const timeout = new Promise((_, reject) => { timer = setTimeout(() => reject(new Error('no end within 30 s')), CASE_TIMEOUT_MS); });
    try {
      await Promise.race([cases[name](client, target, credentials), timeout]);
    } catch (error) {
      console.log(`${name}: ${String(error).slice(0, 500)}`);
      process.exitCode = 1;
    }
    clearTimeout(timer);
  }
  client.close();
  process.exit();
}

main();
