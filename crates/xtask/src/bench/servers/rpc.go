// Serves gRPC's health service. With the arguments ADDRESS HOST SECONDS, it calls that service instead, and prints the number of calls.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	pb "google.golang.org/grpc/health/grpc_health_v1"
)

const callers = 16

func main() {
	if len(os.Args) == 4 {
		fmt.Println(load(os.Args[1], os.Args[2], must(time.ParseDuration(os.Args[3]+"s"))))
		return
	}
	server := grpc.NewServer()
	pb.RegisterHealthServer(server, health.NewServer())
	log.Fatal(server.Serve(must(net.Listen("tcp", ":"+os.Getenv("PORT")))))
}

func load(address, host string, duration time.Duration) int64 {
	client := pb.NewHealthClient(must(grpc.Dial(address, grpc.WithInsecure(), grpc.WithAuthority(host), grpc.WithBlock())))
	end := time.Now().Add(duration)
	var calls atomic.Int64
	var group sync.WaitGroup
	for caller := 0; caller < callers; caller++ {
		group.Add(1)
		go func() {
			defer group.Done()
			for time.Now().Before(end) {
				must(client.Check(context.Background(), &pb.HealthCheckRequest{}))
				calls.Add(1)
			}
		}()
	}
	group.Wait()
	return calls.Load()
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
