package heartbeatpb

import (
	"strconv"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// Trailer returns the gRPC trailer with which a health check reports the fields of an offer.
func (x *Offer) Trailer() map[string][]string {
	trailer := map[string][]string{extension.IntervalTrailer: {strconv.FormatInt(x.IntervalMs, 10)}}
	if x.Clients > 0 {
		trailer[extension.ClientsTrailer] = []string{strconv.FormatInt(x.Clients, 10)}
	}
	return trailer
}

// OfferOf is the inverse of Offer.Trailer. A field that is missing or malformed is 0.
func OfferOf(trailer map[string][]string) *Offer {
	field := func(name string) (n int64) {
		if texts := trailer[name]; len(texts) > 0 {
			n, _ = strconv.ParseInt(texts[0], 10, 64)
		}
		return n
	}
	return &Offer{Clients: field(extension.ClientsTrailer), IntervalMs: field(extension.IntervalTrailer)}
}
