// The etcd 3.7 that the store's tests run against; `.ci/etcd-versions build` builds it into a cache.
module gtm.internal/tests/etcd

go 1.26

require (
	go.etcd.io/etcd/etcdutl/v3 v3.7.5
	go.etcd.io/etcd/server/v3 v3.7.5
)
