package heartbeatpb

import (
	"strconv"

	"github.com/kvorum/kvorum/internal/rules/pace"
)

// clientsTrailer is the trailer of a health check that contains the number of the server's clients.
const clientsTrailer = "kvorum-clients"

// ClientsTrailer returns the gRPC trailer with which a health check reports the size of a fleet. It is empty for a small one.
func ClientsTrailer(n pace.Clients) map[string][]string {
	if !n.IsLarge() {
		return nil
	}
	return map[string][]string{clientsTrailer: {strconv.FormatInt(int64(n), 10)}}
}

// ClientsOf returns the size of the fleet in the trailer of a health check, or 0.
func ClientsOf(trailer map[string][]string) pace.Clients {
	var n int64
	if texts := trailer[clientsTrailer]; len(texts) > 0 {
		n, _ = strconv.ParseInt(texts[0], 10, 64) // a malformed one is unknown
	}
	return pace.Clients(n)
}
