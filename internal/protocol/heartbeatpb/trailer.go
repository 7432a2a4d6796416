package heartbeatpb

import (
	"strconv"

	"github.com/kvorum/kvorum/internal/protocol/extension"
)

// Trailer returns the gRPC trailer with which a health check reports an offer.
func (x *Offer) Trailer() map[string][]string {
	return map[string][]string{extension.IntervalTrailer: {strconv.FormatInt(x.IntervalMs, 10)}}
}

// OfferOf is the inverse of Offer.Trailer. An interval that is missing or malformed is 0.
func OfferOf(trailer map[string][]string) *Offer {
	offer := new(Offer)
	if texts := trailer[extension.IntervalTrailer]; len(texts) > 0 {
		offer.IntervalMs, _ = strconv.ParseInt(texts[0], 10, 64)
	}
	return offer
}
