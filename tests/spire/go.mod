// The SPIRE server and agent that tests run; `.ci/setup spire` builds them into a cache.
module gtm.internal/tests/spire

go 1.27.5

require github.com/spiffe/spire v1.17.0
