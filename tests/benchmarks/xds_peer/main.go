// SPDX-License-Identifier: Apache-2.0

// The go-control-plane server and the delta xDS clients of tests/benchmarks/xds_fanout.py.
//
//	xds-peer server STREAMS
//	xds-peer clients STREAMS ADDRESS RESOURCE
//
// Both print lines of JSON and exit when their standard input ends. Times are Unix nanoseconds.
package main

import (
	"encoding/json"
	"log"
	"os"
	"strconv"
)

func main() {
	switch {
	case len(os.Args) == 3 && os.Args[1] == "server":
		runServer(must(strconv.Atoi(os.Args[2])))
	case len(os.Args) == 5 && os.Args[1] == "clients":
		runClients(must(strconv.Atoi(os.Args[2])), os.Args[3], os.Args[4])
	default:
		log.Fatal("usage: xds-peer server STREAMS | xds-peer clients STREAMS ADDRESS RESOURCE")
	}
}

func printJSON(value any) {
	check(json.NewEncoder(os.Stdout).Encode(value))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
