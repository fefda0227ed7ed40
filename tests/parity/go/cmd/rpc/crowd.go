package main

import (
	"fmt"
	"net"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	pb "google.golang.org/grpc/test/grpc_testing"
)

// Nine tenths of the server's `maxConcurrent`.
const streamsMax = 9

// crowd opens more streams than the server takes through the gateway at `address`, makes a unary call over a link, and crashes the server.
func crowd(w http.ResponseWriter, r *http.Request) {
	outside := must(grpc.Dial(r.FormValue("address"), grpc.WithInsecure(), grpc.WithAuthority("go.localhost")))
	defer outside.Close()
	inside := must(grpc.Dial("dns:///go.internal:80", grpc.WithInsecure()))
	defer inside.Close()

	var streams []pb.TestService_FullDuplexCallClient
	peers := map[string]int{}
	for index := range streamsMax + 1 {
		stream := must(pb.NewTestServiceClient(outside).FullDuplexCall(r.Context()))
		stream.Send(&pb.StreamingOutputCallRequest{})
		if index < streamsMax {
			must(stream.Recv())
			streams = append(streams, stream)
			peers[must(stream.Header()).Get("peer")[0]]++
		}
	}
	for peer, count := range peers {
		fmt.Fprintln(w, count, "streams on a connection from", hostOf(peer))
	}
	var header metadata.MD
	request := &pb.SimpleRequest{Payload: &pb.Payload{}}
	must(pb.NewTestServiceClient(inside).UnaryCall(r.Context(), request, grpc.Header(&header)))
	fmt.Fprintln(w, "a call from", hostOf(header.Get("peer")[0]))

	pb.NewTestServiceClient(inside).UnaryCall(metadata.AppendToOutgoingContext(r.Context(), "crash", "now"), request)
	for _, stream := range streams {
		_, err := stream.Recv()
		fmt.Fprint(w, status.Code(err), " ")
	}
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return host
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
