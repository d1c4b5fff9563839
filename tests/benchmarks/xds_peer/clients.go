// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"io"
	"os"
	"strconv"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// runClients opens the streams. Whenever all of them have received the named endpoint resource, it prints their
// arrival times.
func runClients(streams int, address, name string) {
	arrivals := make(chan int64, streams)
	for number := range streams {
		go follow(address, "n"+strconv.Itoa(number), name, arrivals)
	}
	go func() {
		for {
			times := make([]int64, streams)
			for index := range times {
				times[index] = <-arrivals
			}
			printJSON(times)
		}
	}()
	must(io.Copy(io.Discard, os.Stdin))
}

// follow subscribes to all clusters and endpoints on a connection of its own, and ACKs every response.
func follow(address, nodeID, name string, arrivals chan<- int64) {
	connection := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	client := discovery.NewAggregatedDiscoveryServiceClient(connection)
	stream := must(client.DeltaAggregatedResources(context.Background(), grpc.WaitForReady(true)))
	for _, typeURL := range []string{resource.ClusterType, resource.EndpointType} {
		check(stream.Send(&discovery.DeltaDiscoveryRequest{
			Node: &core.Node{Id: nodeID}, TypeUrl: typeURL, ResourceNamesSubscribe: []string{"*"},
		}))
	}
	for {
		response := must(stream.Recv())
		for _, received := range response.Resources {
			if response.TypeUrl == resource.EndpointType && received.Name == name {
				arrivals <- time.Now().UnixNano()
			}
		}
		check(stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: response.TypeUrl, ResponseNonce: response.Nonce}))
	}
}
