package apiclient

// LeasePage is the response to GET leases.
type LeasePage struct {
	Total  int     `json:"total" doc:"The number of leases that match."`
	Leases []Lease `json:"leases" doc:"Overdue leases first."`
}

// Lease is a lease with its first keys.
type Lease struct {
	ID        string   `json:"id" doc:"Hexadecimal."`
	Granted   int64    `json:"granted_seconds"`
	Remaining int64    `json:"remaining_seconds"`
	Overdue   bool     `json:"overdue" doc:"It was not renewed for half of its TTL."`
	Keys      int      `json:"keys" doc:"The number of attached keys."`
	FirstKeys [][]byte `json:"first_keys" doc:"At most 8."`
	Digest    string   `json:"digest" doc:"Changes when a key is attached or detached."`
	Revocable bool     `json:"revocable" doc:"The caller may write all of its keys."`
}
