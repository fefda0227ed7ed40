// Serves gRPC's health service. With the argument `client`, it calls that service over a link instead, for each HTTP request.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	pb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func echoMetadata(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	received, _ := metadata.FromIncomingContext(ctx)
	grpc.SetTrailer(ctx, metadata.MD{"seen": received.Get("user_id")})
	return handler(ctx, request)
}

func call(w http.ResponseWriter, r *http.Request) {
	connection, err := grpc.Dial("server.internal:80", grpc.WithInsecure())
	if err != nil {
		panic(err)
	}
	defer connection.Close()
	client, ctx := pb.NewHealthClient(connection), metadata.AppendToOutgoingContext(r.Context(), "user_id", "ada")
	var trailer metadata.MD
	checked, err := client.Check(ctx, &pb.HealthCheckRequest{}, grpc.Trailer(&trailer))
	fmt.Fprint(w, checked.GetStatus(), " ", err, " ", trailer.Get("seen"))
	_, err = client.Check(ctx, &pb.HealthCheckRequest{Service: "absent"})
	fmt.Fprint(w, " ", status.Code(err))
	if stream, err := client.Watch(ctx, &pb.HealthCheckRequest{}); err == nil {
		watched, _ := stream.Recv()
		fmt.Fprint(w, " ", watched.GetStatus())
	}
}

func main() {
	if len(os.Args) > 1 {
		log.Fatal(http.ListenAndServe(":8080", http.HandlerFunc(call)))
	}
	listener, err := net.Listen("tcp", ":50051")
	if err != nil {
		log.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnaryInterceptor(echoMetadata))
	pb.RegisterHealthServer(server, health.NewServer())
	log.Fatal(server.Serve(listener))
}
