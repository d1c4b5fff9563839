// SPDX-License-Identifier: Apache-2.0

// Runs external-dns's planner and TXT registry against its in-memory provider.
//
//	external-dns-planner ZONE POLICY
//
// Each line of input is a DNSEndpoint list from the API server and starts one reconciliation. Each line of
// output holds the provider's records afterwards. The CRD source is left out because its package imports every
// other source.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"

	"sigs.k8s.io/external-dns/endpoint"
	"sigs.k8s.io/external-dns/pkg/apis/externaldns"
	"sigs.k8s.io/external-dns/plan"
	"sigs.k8s.io/external-dns/provider/inmemory"
	"sigs.k8s.io/external-dns/registry/txt"
)

type objectList struct {
	Items []struct {
		Spec struct{ Endpoints []*endpoint.Endpoint }
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	ctx, types := context.Background(), []string{"A", "AAAA", "CNAME"}
	provider := inmemory.NewInMemoryProvider(inmemory.InMemoryInitZones(os.Args[1:2]))
	owners, err := txt.New(&externaldns.Config{TXTOwnerID: "test", ManagedDNSRecordTypes: types}, provider)
	check(err)
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var list objectList
		if err = input.Decode(&list); err == io.EOF {
			return
		}
		check(err)
		wanted := plan.Plan{
			Policies:       []plan.Policy{plan.Policies[os.Args[2]]},
			ManagedRecords: types,
			OwnerID:        owners.OwnerID(),
		}
		for _, item := range list.Items {
			wanted.Desired = append(wanted.Desired, item.Spec.Endpoints...)
		}
		wanted.Current, err = owners.Records(ctx)
		check(err)
		check(owners.ApplyChanges(ctx, wanted.Calculate().Changes))
		records, err := provider.Records(ctx)
		check(err)
		check(output.Encode(records))
	}
}
