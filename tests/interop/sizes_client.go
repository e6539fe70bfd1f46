// Makes the calls of test_request_sizes.py with grpc-go. That file describes the arguments and the output.
package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const timeout = 30 * time.Second

// bytesCodec sends and receives messages that are already encoded.
type bytesCodec struct{}

func (bytesCodec) Name() string { return "proto" }

func (bytesCodec) Marshal(message interface{}) ([]byte, error) { return message.([]byte), nil }

func (bytesCodec) Unmarshal(data []byte, message interface{}) error {
	*message.(*[]byte) = data
	return nil
}

type outcome struct {
	code   codes.Code
	echoes int
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func call(connection *grpc.ClientConn, method string, request []byte, requests int) outcome {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	// Download counts as a stream of requests too, so that CloseSend ends it with a separate frame.
	kind := &grpc.StreamDesc{ClientStreams: method != "Command", ServerStreams: true}
	stream, err := connection.NewStream(ctx, kind, "/Echo/"+method, grpc.ForceCodec(bytesCodec{}))
	must(err)
	go func() {
		for sent := 0; sent < requests; sent++ {
			stream.SendMsg(request) // RecvMsg reports the errors
		}
		stream.CloseSend()
	}()
	echoes := 0
	for {
		var response []byte
		err := stream.RecvMsg(&response)
		if err == io.EOF {
			return outcome{codes.OK, echoes}
		}
		if err != nil {
			return outcome{status.Code(err), echoes}
		}
		if bytes.Equal(response, request) {
			echoes++
		}
	}
}

func main() {
	connection, err := grpc.Dial(os.Args[1], grpc.WithInsecure())
	must(err)
	for _, batch := range os.Args[2:] {
		fields := strings.Split(batch, ",")
		request, err := os.ReadFile(fields[1])
		must(err)
		requests, err := strconv.Atoi(fields[2])
		must(err)
		calls, err := strconv.Atoi(fields[3])
		must(err)
		outcomes := make(chan outcome)
		for started := 0; started < calls; started++ {
			go func() { outcomes <- call(connection, fields[0], request, requests) }()
		}
		for ended := 0; ended < calls; ended++ {
			result := <-outcomes
			fmt.Println(batch, int(result.code), result.echoes)
			if result.code == codes.DeadlineExceeded {
				return
			}
		}
	}
}
