package health

// Scrub is the state of the last scrub on one member. Members exchange it in JSON.
type Scrub struct {
	ID      ID     `json:"id"`
	Name    string `json:"name"`
	Applied uint64 `json:"applied"` // index of the last applied entry
	State   string `json:"state" enum:"idle,running,done,failed,unknown"`
	Step    string `json:"step,omitempty"`  // the current step of a running scrub
	Error   string `json:"error,omitempty"` // why the state is failed or unknown

	// Skipped are the paths of old data that the scrub has left for the operator to delete.
	Skipped []string `json:"skipped,omitempty"`
}
