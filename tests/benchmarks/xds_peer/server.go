// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/cache/types"
	"github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"
)

const view = "all"

// sharedView gives all clients the same snapshot.
type sharedView struct{}

func (sharedView) ID(*core.Node) string { return view }

// runServer serves a snapshot cache on a loopback port, and prints the port.
//
// Each input line lists resources to add or replace, and must change an endpoint resource. The server publishes
// a new snapshot, waits for an EDS ACK from every stream, and prints the time at which it began to publish.
func runServer(streams int) {
	acks := make(chan struct{}, streams)
	callbacks := server.CallbackFuncs{
		StreamDeltaRequestFunc: func(_ context.Context, _ int64, request *discovery.DeltaDiscoveryRequest) error {
			if request.TypeUrl == resource.EndpointType && request.ResponseNonce != "" {
				acks <- struct{}{}
			}
			return nil
		},
	}
	snapshots := cache.NewSnapshotCache(true, sharedView{}, nil)
	service := grpc.NewServer()
	discovery.RegisterAggregatedDiscoveryServiceServer(service, server.NewServer(context.Background(), snapshots, callbacks))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go func() { check(service.Serve(listener)) }()
	printJSON(listener.Addr().(*net.TCPAddr).Port)

	current := map[resource.Type]map[string]types.Resource{resource.ClusterType: {}, resource.EndpointType: {}}
	input := json.NewDecoder(os.Stdin)
	for version := 1; input.More(); version++ {
		var changed []*anypb.Any
		check(input.Decode(&changed))
		for _, packed := range changed {
			message := must(packed.UnmarshalNew())
			current[packed.TypeUrl][cache.GetResourceName(message)] = message
		}
		began := time.Now().UnixNano()
		lists := map[resource.Type][]types.Resource{}
		for typeURL, named := range current {
			lists[typeURL] = slices.Collect(maps.Values(named))
		}
		check(snapshots.SetSnapshot(context.Background(), view, must(cache.NewSnapshot(strconv.Itoa(version), lists))))
		for range streams {
			<-acks
		}
		printJSON(began)
	}
}
