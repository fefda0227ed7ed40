package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	pb "google.golang.org/grpc/test/grpc_testing"
)

// Larger than a window of HTTP/2.
var large = &pb.Payload{Body: make([]byte, 300_000)}

// report makes each kind of call to `address`, and prints a line for each.
func report(w http.ResponseWriter, r *http.Request) {
	connection, err := grpc.Dial(r.FormValue("address"), grpc.WithInsecure(), grpc.WithAuthority(r.FormValue("authority")))
	if err != nil {
		panic(err)
	}
	defer connection.Close()
	ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(r.Context(), "user_id", "ada"), time.Minute)
	defer cancel()
	for _, call := range []func(context.Context, pb.TestServiceClient) string{unary, refused, download, upload, converse, expire} {
		fmt.Fprintln(w, call(ctx, pb.NewTestServiceClient(connection)))
	}
}

// callPlainly uses net/http, as connect-go does: through the node, and with a connection of its own. The trailers are not announced.
func callPlainly(w http.ResponseWriter, r *http.Request) {
	const emptyPayload = "\x00\x00\x00\x00\x02\x1a\x00"
	h2c := &http.Transport{Protocols: new(http.Protocols)}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	for _, client := range []*http.Client{http.DefaultClient, {Transport: h2c}} {
		response, err := client.Post("http://go.internal/grpc.testing.TestService/UnaryCall", "application/grpc", strings.NewReader(emptyPayload))
		if err != nil {
			panic(err)
		}
		io.Copy(io.Discard, response.Body)
		response.Body.Close()
		fmt.Fprintln(w, response.Proto, response.Trailer.Get("grpc-status"), response.Trailer.Get("cost"))
	}
}

func describe(err error, trailer metadata.MD) string {
	return fmt.Sprintf("%v %s %x", status.Code(err), status.Convert(err).Message(), trailer.Get("reason-bin"))
}

func unary(ctx context.Context, client pb.TestServiceClient) string {
	var header metadata.MD
	response, err := client.UnaryCall(ctx, &pb.SimpleRequest{Payload: large}, grpc.Header(&header))
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(len(response.Payload.Body), " ", response.Username, " ", header.Get("seen_user"))
}

func refused(ctx context.Context, client pb.TestServiceClient) string {
	var trailer metadata.MD
	_, err := client.UnaryCall(ctx, &pb.SimpleRequest{}, grpc.Trailer(&trailer))
	return describe(err, trailer)
}

func download(ctx context.Context, client pb.TestServiceClient) (received string) {
	stream, err := client.StreamingOutputCall(ctx, &pb.StreamingOutputCallRequest{Payload: &pb.Payload{Body: []byte("abc")}})
	if err != nil {
		return err.Error()
	}
	for {
		response, err := stream.Recv()
		if err != nil {
			return received + describe(err, stream.Trailer())
		}
		received += string(response.Payload.Body) + " "
	}
}

func upload(ctx context.Context, client pb.TestServiceClient) string {
	stream, err := client.StreamingInputCall(ctx)
	if err != nil {
		return err.Error()
	}
	for range 3 {
		stream.Send(&pb.StreamingInputCallRequest{Payload: large})
	}
	response, err := stream.CloseAndRecv()
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(response.AggregatedPayloadSize)
}

// converse waits for each answer before it sends the next message.
func converse(ctx context.Context, client pb.TestServiceClient) (received string) {
	stream, err := client.FullDuplexCall(ctx)
	if err != nil {
		return err.Error()
	}
	for _, word := range []string{"ping", "pong"} {
		stream.Send(&pb.StreamingOutputCallRequest{Payload: &pb.Payload{Body: []byte(word)}})
		response, err := stream.Recv()
		if err != nil {
			return err.Error()
		}
		received += string(response.Payload.Body) + " "
	}
	stream.CloseSend()
	if _, err := stream.Recv(); err != io.EOF {
		return fmt.Sprint(err)
	}
	return received + "end"
}

func expire(ctx context.Context, client pb.TestServiceClient) string {
	ctx, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
	defer cancel()
	_, err := client.EmptyCall(ctx, &pb.Empty{})
	// tonic reports a deadline as Canceled.
	if code := status.Code(err); code != codes.DeadlineExceeded && code != codes.Canceled {
		return fmt.Sprint(err)
	}
	return "expired"
}
