// Calls tests/support/parcels.py with Connect for Node.js, or bundled for a page with Connect for the web.
// test_connect_clients.py checks the results. connect_client.py makes the same calls.

const { createFileRegistry, fromBinary } = require("@bufbuild/protobuf");
const { base64Decode } = require("@bufbuild/protobuf/wire");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const { Code, ConnectError, createClient } = require("@connectrpc/connect");

function connect(transport, settings) {
  const registry = createFileRegistry(fromBinary(FileDescriptorSetSchema, base64Decode(settings.descriptors)));
  return [createClient(registry.getService("parcels.Parcels"), transport), registry];
}

async function calls(transport, settings) {
  const [parcels, registry] = connect(transport, settings);

  async function failure(call) {
    const error = await call.then(() => new Error("the call has succeeded"), (error) => error);
    if (!(error instanceof ConnectError)) throw error;
    return {
      code: Code[error.code].replace(/\B[A-Z]/g, "_$&").toLowerCase(),
      message: error.rawMessage,
      reasons: error.findDetails(registry.getMessage("google.rpc.ErrorInfo")).map((each) => each.reason),
    };
  }

  async function follow(request, sizes) {
    for await (const each of parcels.follow(request)) sizes.push([Number(each.size), each.shortName.length]);
    return sizes;
  }

  const parcel = { shortName: "é😀", data: Uint8Array.of(0, 251, 255), colour: 1, inner: { size: 2n ** 53n + 1n } };
  const keyed = { headers: { "Idempotency-Key": crypto.randomUUID() } };
  const first = await parcels.send(parcel, keyed);
  const refused = { size: 1n, failCode: 5, files: { "grpc-status-details-bin": base64Decode(settings.status) } };
  const beforeFailure = [];
  return {
    echo: [first.shortName, [...first.data], first.colour, String(first.inner.size)],
    retry_adds: Number((await parcels.send(parcel, keyed)).size - first.size),
    large: (await parcels.send({ shortName: "x".repeat(200_000) })).shortName.length,
    stream: await follow({ size: 3n, replyBytes: 100_000 }, []),
    failure: await failure(parcels.send(refused)),
    stream_failure: await failure(follow(refused, beforeFailure)),
    before_failure: beforeFailure,
    timeout: (await failure(parcels.count({ size: 10n ** 9n }, { timeoutMs: 200 }))).code,
  };
}

function webTransport(settings) {
  const { createConnectTransport } = require("@connectrpc/connect-web");
  return createConnectTransport({ baseUrl: settings.url, useBinaryFormat: settings.codec === "binary" });
}

exports.fromPage = (settings) => calls(webTransport(settings), settings);

// Returns the class and the message of the error that a command gets.
exports.refusalFromPage = (settings) =>
  connect(webTransport(settings), settings)[0]
    .send({})
    .then(() => null, (error) => [error.name, error.rawMessage]);

if (typeof window === "undefined") {
  const { compressionGzip, createConnectTransport } = require("@connectrpc/connect-node");
  const settings = JSON.parse(process.argv[2]);
  const transport = createConnectTransport({
    baseUrl: settings.url,
    httpVersion: settings.http,
    useBinaryFormat: settings.codec === "binary",
    sendCompression: settings.compression === "gzip" ? compressionGzip : undefined,
    compressMinBytes: 0,
  });
  calls(transport, settings).then((results) => process.stdout.write(JSON.stringify(results), () => process.exit()));
}
