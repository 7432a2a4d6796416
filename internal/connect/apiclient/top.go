package apiclient

import (
	"net/url"
	"strconv"
)

// Top is the usage of a cluster by client and by prefix, the busiest first.
type Top struct {
	Seconds  int         `json:"seconds" doc:"The period that the rates cover."`
	Members  int         `json:"members" doc:"The number of members whose traffic is included."`
	Notes    []string    `json:"notes" doc:"What is missing, and why."`
	Bytes    int64       `json:"bytes" doc:"The size of the store."`
	BytesMax int64       `json:"bytes_max" doc:"The quota of the store; 0 is none."`
	Clients  []TopClient `json:"clients"`
	Prefixes []TopPrefix `json:"prefixes"`
}

// TopRates are the columns that clients and prefixes share.
type TopRates struct {
	Calls    float64 `json:"calls_per_second"`
	Received float64 `json:"received_bytes_per_second"`
	Sent     float64 `json:"sent_bytes_per_second"`
	Written  float64 `json:"written_bytes_per_second" doc:"Successful writes, which add to the history."`
	Active   float64 `json:"active" doc:"The average number of calls in progress."`
	Watchers int64   `json:"watchers"`
	Leases   int64   `json:"leases" doc:"Those that a client has granted, or that have a key with the prefix."`
}

// ClientName is a user, or the address of a client without one. It is zero for the sum of all other clients.
type ClientName struct {
	User    string `json:"user,omitempty"`
	Address string `json:"address,omitempty" doc:"The address of a client without a user."`
}

// TopClient is the usage of a client. A limit of 0 is none.
type TopClient struct {
	ClientName
	TopRates
	Waiting     float64 `json:"waiting" doc:"The average number of calls that wait for their turn."`
	LeasesMax   int64   `json:"leases_max"`
	WatchersMax int64   `json:"watchers_max" doc:"The limit on each member."`
	Suspended   bool    `json:"suspended"`
}

// TopPrefix is the usage of a prefix. A limit of 0 is none.
type TopPrefix struct {
	Prefix       *string `json:"prefix,omitempty"`
	PrefixBase64 []byte  `json:"prefix_base64,omitempty"`
	TopRates
	Keys         int64      `json:"keys"`
	Bytes        int64      `json:"bytes" doc:"Stored below the prefix, with its history."`
	HistoryBytes int64      `json:"history_bytes"`
	KeysMax      int64      `json:"keys_max"`
	BytesMax     int64      `json:"bytes_max"`
	Sender       ClientName `json:"sender,omitzero" doc:"An estimate of the client that has sent the most bytes."`
}

// Name returns the prefix. It is empty for the sum of all other keys.
func (p TopPrefix) Name() string { return Named{p.Prefix, p.PrefixBase64}.Name() }

// Top returns the usage in the last seconds. It has the limit most significant clients and prefixes.
func (get Getter) Top(seconds, limit int) (top Top, err error) {
	_, err = get("top", url.Values{"seconds": {strconv.Itoa(seconds)}, "limit": {strconv.Itoa(limit)}}, &top)
	return top, err
}

// TopBelow returns what the next level below a prefix stores. It has the limit most significant prefixes.
func (get Getter) TopBelow(prefix string, limit int) (top Top, err error) {
	_, err = get("top", url.Values{"prefix": {prefix}, "limit": {strconv.Itoa(limit)}}, &top)
	return top, err
}
