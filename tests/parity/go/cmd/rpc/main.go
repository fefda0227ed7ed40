// Serves gRPC's test service. With the argument `client`, it calls that service instead, for each HTTP request.
// tests/rust-service/src/grpc.rs does the same with tonic.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/status"
	pb "google.golang.org/grpc/test/grpc_testing"
)

type service struct {
	pb.UnimplementedTestServiceServer
}

// EmptyCall answers only when its deadline has passed.
func (service) EmptyCall(ctx context.Context, _ *pb.Empty) (*pb.Empty, error) {
	<-ctx.Done()
	log.Print("a call was abandoned")
	return nil, status.FromContextError(ctx.Err()).Err()
}

func (service) UnaryCall(ctx context.Context, request *pb.SimpleRequest) (*pb.SimpleResponse, error) {
	if request.Payload == nil {
		return nil, fail(ctx, codes.InvalidArgument)
	}
	received, _ := metadata.FromIncomingContext(ctx)
	if received.Get("crash") != nil {
		os.Exit(3)
	}
	grpc.SetHeader(ctx, metadata.MD{"seen_user": received.Get("user_id"), "peer": {peerOf(ctx)}})
	grpc.SetTrailer(ctx, metadata.Pairs("cost", "1"))
	_, hasDeadline := ctx.Deadline()
	return &pb.SimpleResponse{Payload: request.Payload, Username: fmt.Sprint("deadline=", hasDeadline)}, nil
}

// StreamingOutputCall sends each byte as a message, and then fails.
func (service) StreamingOutputCall(request *pb.StreamingOutputCallRequest, stream pb.TestService_StreamingOutputCallServer) error {
	for _, letter := range request.Payload.GetBody() {
		stream.Send(&pb.StreamingOutputCallResponse{Payload: &pb.Payload{Body: []byte{letter}}})
	}
	return fail(stream.Context(), codes.OutOfRange)
}

func (service) StreamingInputCall(stream pb.TestService_StreamingInputCallServer) error {
	for size := 0; ; {
		request, err := stream.Recv()
		if err == io.EOF {
			return stream.SendAndClose(&pb.StreamingInputCallResponse{AggregatedPayloadSize: int32(size)})
		} else if err != nil {
			return err
		}
		size += len(request.Payload.GetBody())
	}
}

func (service) FullDuplexCall(stream pb.TestService_FullDuplexCallServer) error {
	stream.SetHeader(metadata.Pairs("peer", peerOf(stream.Context())))
	for {
		request, err := stream.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		stream.Send(&pb.StreamingOutputCallResponse{Payload: request.Payload})
	}
}

func peerOf(ctx context.Context) string {
	client, _ := peer.FromContext(ctx)
	return client.Addr.String()
}

func fail(ctx context.Context, code codes.Code) error {
	grpc.SetTrailer(ctx, metadata.Pairs("reason-bin", "\x00\xff"))
	return status.Error(code, "100% übel")
}

func main() {
	if len(os.Args) > 1 {
		http.HandleFunc("/", report)
		http.HandleFunc("/plain", callPlainly)
		http.HandleFunc("/crowd", crowd)
		log.Fatal(http.ListenAndServe(":8080", nil))
	}
	listener, err := net.Listen("tcp", ":50051")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer()
	pb.RegisterTestServiceServer(server, &service{})
	reflection.Register(server)
	log.Fatal(server.Serve(listener))
}
