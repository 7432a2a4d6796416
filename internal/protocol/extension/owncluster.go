package extension

import (
	"encoding/hex"

	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/lineage"
)

// This file defines how a client with several endpoints keeps its requests from reaching another cluster. Members
// report their lineage without a login, and reject the requests that expect another one. etcd and proxies do neither.

// ForeignCluster rejects a request before anything of it is executed.
var ForeignCluster = &fault.Fault{Code: fault.Unavailable, Text: "kvorum: this member belongs to another cluster than the client's other endpoints"}

// CheckCluster returns Foreign unless a request with a value of Header, which may be empty, is meant for a lineage. A member that
// has only just bootstrapped has no history ID yet, and is foreign too.
func CheckCluster(expected string, actual lineage.ID) error {
	var text [2 * len(actual)]byte
	if expected != "" && expected != string(hex.AppendEncode(text[:0], actual[:])) {
		return ForeignCluster
	}
	return nil
}
