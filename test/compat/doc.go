// Package compat tests that clients written for etcd work unchanged. The
// scripts in testdata contain requests and the responses of etcd 3.7.3. The
// tests send the same requests to a kvorum process and compare the responses.
// headers.script does that for request headers, trailers and the errors of streams.
// testdata/allowed.txt lists the allowed differences and their reasons.
//
// The campaign tier ("make compat") adds etcdctl 3.7, built from the module in
// test/bench/etcd, Debian's etcdctl and etcd 3.4, the gRPC clients of Node.js and
// Python, and programs that log in with a password, such as CoreDNS and Patroni.
// The test flags -etcdctl and -etcd34 name other builds of these. The tests of the
// swap, of imports and of standbys also build the releases of etcd 3.5 and 3.6 that
// have a module in the directory etcd ("make etcd-releases").
//
// TestEvents runs such programs through restarts and failures of kvorum and etcd, and
// compares what their users lose. The full tier does so for Patroni and etcdctl.
//
// To record the responses of a real etcd:
//
//	KVORUM_TIER=campaign go test -tags process ./test/compat -server PATH -rewrite
//
// The v2 API is compared with etcd 3.4.23, whose responses are in testdata/v2.
// v2Differences lists the allowed differences. To record these responses:
//
//	go test -tags process ./test/compat -run TestV2Etcd34 -etcd34 PATH -rewrite
package compat
