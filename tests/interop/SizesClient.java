// Makes the calls of test_request_sizes.py with grpc-java. That file describes the arguments and the output.

import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.MethodDescriptor.MethodType;
import io.grpc.Status;
import io.grpc.netty.NettyChannelBuilder;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;

public class SizesClient {
  static final int TIMEOUT_S = 30;
  static final Map<String, MethodType> KINDS =
      Map.of(
          "Command", MethodType.UNARY,
          "Download", MethodType.SERVER_STREAMING,
          "Upload", MethodType.CLIENT_STREAMING,
          "Chat", MethodType.BIDI_STREAMING);

  /** Sends and receives messages that are already encoded. */
  static class Bytes implements MethodDescriptor.Marshaller<byte[]> {
    public InputStream stream(byte[] message) {
      return new ByteArrayInputStream(message);
    }

    public byte[] parse(InputStream message) {
      try {
        return message.readAllBytes();
      } catch (IOException error) {
        throw new UncheckedIOException(error);
      }
    }
  }

  /** A call in progress, which counts the responses that equal its request. */
  static class Call extends ClientCall.Listener<byte[]> {
    final CompletableFuture<Status.Code> code = new CompletableFuture<>();
    final byte[] request;
    int echoes;

    Call(byte[] request) {
      this.request = request;
    }

    void start(Channel channel, String method, int requests) {
      var descriptor =
          MethodDescriptor.newBuilder(new Bytes(), new Bytes())
              .setType(KINDS.get(method))
              .setFullMethodName("Echo/" + method)
              .build();
      var call = channel.newCall(descriptor, CallOptions.DEFAULT.withDeadlineAfter(TIMEOUT_S, TimeUnit.SECONDS));
      call.start(this, new Metadata());
      call.request(Integer.MAX_VALUE);
      for (int sent = 0; sent < requests; sent++) {
        call.sendMessage(request);
      }
      call.halfClose();
    }

    @Override
    public void onMessage(byte[] response) {
      if (Arrays.equals(response, request)) {
        echoes++;
      }
    }

    @Override
    public void onClose(Status status, Metadata trailers) {
      code.complete(status.getCode());
    }
  }

  public static void main(String[] arguments) throws Exception {
    var server = new URI("//" + arguments[0]);
    var channel = NettyChannelBuilder.forAddress(server.getHost(), server.getPort()).usePlaintext().build();
    for (var batch : Arrays.copyOfRange(arguments, 1, arguments.length)) {
      var fields = batch.split(",");
      var request = Files.readAllBytes(Path.of(fields[1]));
      var calls = new ArrayList<Call>();
      while (calls.size() < Integer.parseInt(fields[3])) {
        var call = new Call(request);
        call.start(channel, fields[0], Integer.parseInt(fields[2]));
        calls.add(call);
      }
      for (var call : calls) {
        var code = call.code.get();
        System.out.println(batch + " " + code.value() + " " + call.echoes);
        if (code == Status.Code.DEADLINE_EXCEEDED) {
          return;
        }
      }
    }
  }
}
