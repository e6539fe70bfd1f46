// grpc-go as a client of the test service: the cases of cases.py, which says what they are about.
//
//	client [-ca FILE] TARGET [CASE...]
//
// prints a line for each case that fails, and ends with 1 if there is one. Stubs and messages are those that grpc-go has for its own tests.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/golang/protobuf/proto"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	pb "google.golang.org/grpc/test/grpc_testing"
)

const (
	caseTimeout    = 30 * time.Second
	largeBytes     = 16_000_000
	echoInitial    = "x-grpc-test-echo-initial"
	echoTrailing   = "x-grpc-test-echo-trailing-bin"
	sleepMs        = "x-sleep-ms"
	specialMessage = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n"
)

type client struct {
	pb.TestServiceClient
	connection *grpc.ClientConn
}

type testCase struct {
	name string
	run  func(context.Context, client) error
}

var cases = []testCase{
	{"empty_unary", emptyUnary},
	{"large_unary", largeUnary},
	{"client_compressed_unary", clientCompressedUnary},
	{"client_streaming", clientStreaming},
	{"server_streaming", serverStreaming},
	{"ping_pong", pingPong},
	{"empty_stream", emptyStream},
	{"custom_metadata", customMetadata},
	{"metadata_with_blanks", metadataWithBlanks},
	{"status_code_and_message", func(ctx context.Context, c client) error { return statusComesBack(ctx, c, "test status message") }},
	{"special_status_message", func(ctx context.Context, c client) error { return statusComesBack(ctx, c, specialMessage) }},
	{"unimplemented_method", func(ctx context.Context, c client) error { return unimplemented(ctx, c, "TestService") }},
	{"unimplemented_service", func(ctx context.Context, c client) error { return unimplemented(ctx, c, "UnimplementedService") }},
	{"cancel_after_begin", cancelAfterBegin},
	{"cancel_after_first_response", cancelAfterFirstResponse},
	{"timeout_on_sleeping_server", timeoutOnSleepingServer},
	{"unary_deadline", unaryDeadline},
	{"cancel_before_the_answer", cancelBeforeTheAnswer},
	{"messages_of_16_mb", messagesOf16MB},
	{"metadata_of_60_kb", metadataOf60KB},
	{"a_thousand_at_once", aThousandAtOnce},
	{"calls_while_servers_change", callsWhileServersChange}, // only where it is named
}

func main() {
	ca := flag.String("ca", "", "certificates of the authority; without, no TLS")
	flag.Parse()
	security := grpc.WithInsecure()
	if *ca != "" {
		trusted, err := credentials.NewClientTLSFromFile(*ca, "")
		if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		security = grpc.WithTransportCredentials(trusted)
	}
	sizes := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30))
	connection, err := grpc.Dial(flag.Arg(0), security, sizes)
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	wanted := strings.Join(flag.Args()[1:], " ")
	if wanted == "" {
		for _, each := range cases[:len(cases)-1] {
			wanted += " " + each.name
		}
	}
	code := 0
	for _, each := range cases {
		if !strings.Contains(" "+wanted+" ", " "+each.name+" ") {
			continue
		}
		ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
		if err := each.run(ctx, client{pb.NewTestServiceClient(connection), connection}); err != nil {
			fmt.Printf("%s: %.500v\n", each.name, err)
			code = 1
		}
		cancel()
	}
	os.Exit(code)
}

func equal(found, wanted interface{}) error {
	if !reflect.DeepEqual(found, wanted) {
		return fmt.Errorf("found %.200v, wanted %.200v", found, wanted)
	}
	return nil
}

// first returns the first error, if there is one.
func first(errors ...error) error {
	for _, err := range errors {
		if err != nil {
			return err
		}
	}
	return nil
}

func endsWith(code codes.Code, err error) error {
	if status.Code(err) != code {
		return fmt.Errorf("ended with %v, wanted %v", err, code)
	}
	return nil
}

func payload(size int) *pb.Payload { return &pb.Payload{Body: make([]byte, size)} }

func simpleRequest(responseSize int32, size int) *pb.SimpleRequest {
	return &pb.SimpleRequest{ResponseSize: responseSize, Payload: payload(size)}
}

func outputRequest(size int, responseSizes ...int32) *pb.StreamingOutputCallRequest {
	request := &pb.StreamingOutputCallRequest{Payload: payload(size)}
	for _, each := range responseSizes {
		request.ResponseParameters = append(request.ResponseParameters, &pb.ResponseParameters{Size: each})
	}
	return request
}

func unary(ctx context.Context, c client, responseSize int32, size int, options ...grpc.CallOption) error {
	response, err := c.UnaryCall(ctx, simpleRequest(responseSize, size), options...)
	if err != nil {
		return err
	}
	return equal(len(response.GetPayload().GetBody()), int(responseSize))
}

type responses interface {
	Recv() (*pb.StreamingOutputCallResponse, error)
}

func readAll(call responses) ([]int32, error) {
	var sizes []int32
	for {
		response, err := call.Recv()
		if err == io.EOF {
			return sizes, nil
		}
		if err != nil {
			return sizes, err
		}
		sizes = append(sizes, int32(len(response.GetPayload().GetBody())))
	}
}

func emptyUnary(ctx context.Context, c client) error {
	_, err := c.EmptyCall(ctx, &pb.Empty{})
	return err
}

func largeUnary(ctx context.Context, c client) error { return unary(ctx, c, 314159, 271828) }

func clientCompressedUnary(ctx context.Context, c client) error {
	return unary(ctx, c, 314159, 271828, grpc.UseCompressor(gzip.Name))
}

func clientStreaming(ctx context.Context, c client) error {
	call, err := c.StreamingInputCall(ctx)
	if err != nil {
		return err
	}
	for _, size := range []int{27182, 8, 1828, 45904} {
		if err := call.Send(&pb.StreamingInputCallRequest{Payload: payload(size)}); err != nil {
			return err
		}
	}
	response, err := call.CloseAndRecv()
	if err != nil {
		return err
	}
	return equal(response.AggregatedPayloadSize, int32(74922))
}

func serverStreaming(ctx context.Context, c client) error {
	call, err := c.StreamingOutputCall(ctx, outputRequest(0, 31415, 9, 2653, 58979))
	if err != nil {
		return err
	}
	sizes, err := readAll(call)
	return first(err, equal(sizes, []int32{31415, 9, 2653, 58979}))
}

func pingPong(ctx context.Context, c client) error {
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	for _, each := range []struct {
		response int32
		request  int
	}{{31415, 27182}, {9, 8}, {2653, 1828}, {58979, 45904}} {
		if err := call.Send(outputRequest(each.request, each.response)); err != nil {
			return err
		}
		response, err := call.Recv()
		if err := first(err, equal(len(response.GetPayload().GetBody()), int(each.response))); err != nil {
			return err
		}
	}
	err = call.CloseSend()
	sizes, readErr := readAll(call)
	return first(err, readErr, equal(len(sizes), 0))
}

func emptyStream(ctx context.Context, c client) error {
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	err = call.CloseSend()
	sizes, readErr := readAll(call)
	return first(err, readErr, equal(len(sizes), 0))
}

func customMetadata(ctx context.Context, c client) error {
	ctx = metadata.AppendToOutgoingContext(ctx, echoInitial, "test_initial_metadata_value", echoTrailing, "\xab\xab\xab")
	var header, trailer metadata.MD
	if err := unary(ctx, c, 314159, 271828, grpc.Header(&header), grpc.Trailer(&trailer)); err != nil {
		return err
	}
	err := first(
		equal(header.Get(echoInitial), []string{"test_initial_metadata_value"}), equal(trailer.Get(echoTrailing), []string{"\xab\xab\xab"}))
	if err != nil {
		return err
	}
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	err = first(call.Send(outputRequest(271828, 314159)), call.CloseSend())
	_, readErr := readAll(call)
	header, headerErr := call.Header()
	return first(err, readErr, headerErr, equal(header.Get(echoInitial), []string{"test_initial_metadata_value"}),
		equal(call.Trailer().Get(echoTrailing), []string{"\xab\xab\xab"}))
}

func metadataWithBlanks(ctx context.Context, c client) error {
	var header metadata.MD
	ctx = metadata.AppendToOutgoingContext(ctx, echoInitial, " a value ")
	err := unary(ctx, c, 1, 1, grpc.Header(&header))
	return first(err, equal(strings.TrimSpace(strings.Join(header.Get(echoInitial), ",")), "a value"))
}

// responseStatus is the field response_status, which the messages of grpc-go's own tests lack.
func responseStatus(message string) []byte {
	field := append([]byte{0x08, byte(codes.Unknown), 0x12, byte(len(message))}, message...)
	return append([]byte{0x3a, byte(len(field))}, field...)
}

func statusComesBack(ctx context.Context, c client, message string) error {
	wanted := status.Error(codes.Unknown, message).Error()
	request := &pb.SimpleRequest{XXX_unrecognized: responseStatus(message)}
	_, err := c.UnaryCall(ctx, request)
	if err := equal(fmt.Sprint(err), wanted); err != nil {
		return err
	}
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	err = first(call.Send(&pb.StreamingOutputCallRequest{XXX_unrecognized: responseStatus(message)}), call.CloseSend())
	_, readErr := readAll(call)
	return first(err, equal(fmt.Sprint(readErr), wanted))
}

func unimplemented(ctx context.Context, c client, service string) error {
	var response proto.Message = &pb.Empty{}
	path := "/grpc.testing." + service + "/UnimplementedCall"
	return endsWith(codes.Unimplemented, c.connection.Invoke(ctx, path, &pb.Empty{}, response))
}

func cancelAfterBegin(ctx context.Context, c client) error {
	ctx, cancel := context.WithCancel(ctx)
	call, err := c.StreamingInputCall(ctx)
	cancel()
	if err != nil {
		return err
	}
	_, err = call.CloseAndRecv()
	return endsWith(codes.Canceled, err)
}

func cancelAfterFirstResponse(ctx context.Context, c client) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	err = call.Send(outputRequest(27182, 31415))
	_, readErr := call.Recv()
	if err := first(err, readErr); err != nil {
		return err
	}
	cancel()
	_, err = call.Recv()
	return endsWith(codes.Canceled, err)
}

func timeoutOnSleepingServer(ctx context.Context, c client) error {
	ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return endsWith(codes.DeadlineExceeded, err)
	}
	_ = call.Send(outputRequest(27182)) // the deadline may have passed already
	_, err = call.Recv()
	return endsWith(codes.DeadlineExceeded, err)
}

func unaryDeadline(ctx context.Context, c client) error {
	if err := unary(ctx, c, 0, 0); err != nil { // otherwise the deadline may pass during the handshake
		return err
	}
	soon, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(ctx, sleepMs, "20000"), 200*time.Millisecond)
	defer cancel()
	return first(endsWith(codes.DeadlineExceeded, unary(soon, c, 0, 0)), unary(ctx, c, 0, 0))
}

func cancelBeforeTheAnswer(ctx context.Context, c client) error {
	slow, cancel := context.WithCancel(metadata.AppendToOutgoingContext(ctx, sleepMs, "20000"))
	time.AfterFunc(100*time.Millisecond, cancel)
	if err := endsWith(codes.Canceled, unary(slow, c, 0, 0)); err != nil {
		return err
	}
	slow, cancel = context.WithCancel(ctx)
	request := outputRequest(0, 1)
	request.ResponseParameters[0].IntervalUs = 20_000_000
	call, err := c.StreamingOutputCall(slow, request)
	time.AfterFunc(100*time.Millisecond, cancel)
	if err != nil {
		return err
	}
	_, err = call.Recv()
	return endsWith(codes.Canceled, err)
}

func messagesOf16MB(ctx context.Context, c client) error {
	if err := unary(ctx, c, largeBytes, largeBytes); err != nil {
		return err
	}
	call, err := c.FullDuplexCall(ctx)
	if err != nil {
		return err
	}
	err = first(call.Send(outputRequest(largeBytes, largeBytes, 1, largeBytes)), call.CloseSend())
	sizes, readErr := readAll(call)
	return first(err, readErr, equal(sizes, []int32{largeBytes, 1, largeBytes}))
}

func metadataOf60KB(ctx context.Context, c client) error {
	value := strings.Repeat("v", 60_000)
	var header metadata.MD
	err := unary(metadata.AppendToOutgoingContext(ctx, echoInitial, value), c, 0, 0, grpc.Header(&header))
	return first(err, equal(header.Get(echoInitial), []string{value}))
}

// together runs calls at once and returns one of their errors.
func together(count int, call func(number int) error) error {
	var all sync.WaitGroup
	errors := make(chan error, count)
	for number := 0; number < count; number++ {
		all.Add(1)
		go func(number int) {
			defer all.Done()
			if err := call(number); err != nil {
				errors <- err
			}
		}(number)
	}
	all.Wait()
	close(errors)
	return <-errors
}

func aThousandAtOnce(ctx context.Context, c client) error {
	return together(1000, func(number int) error {
		if number%2 == 1 {
			return unary(ctx, c, int32(number), 100)
		}
		call, err := c.StreamingOutputCall(ctx, outputRequest(0, int32(number), 1))
		if err != nil {
			return err
		}
		sizes, err := readAll(call)
		return first(err, equal(sizes, []int32{int32(number), 1}))
	})
}

func callsWhileServersChange(ctx context.Context, c client) error {
	return together(32, func(worker int) error {
		for number := worker; number < 3000; number += 32 {
			if err := unary(ctx, c, int32(number), 100); err != nil {
				return err
			}
		}
		return nil
	})
}
