"""gRPC over HTTP/2 on asyncio. Knows nothing of Paxos. Read ``server_call`` or ``channel`` first.

::

    rpc_server.Server        channel.Channel          for services; for callers
    server_call.ServerCall   channel.Call             one call
          └──── rpc_stream.RpcStream ────┘            gRPC messages, compression
             http2_streams.Stream                     one HTTP/2 stream, and its flow control
                     http2.Connection                 frames and rules; no I/O
          header_blocks.HeaderDecoder                 HPACK
                 socket_end.SocketEnd                 a transport of the event loop

The core (``http2``, ``header_blocks``, ``metadata``, ``codes``, ``limits``) has no clock and no socket.
``inner_channel`` begins a ServerCall for a client in the same process, without frames.

``lone_call`` uses none of them. It makes one call for a process that exits afterwards. ``http1`` serves HTTP/1.1.
"""
