package release

// Folders is the response that lists the folders with releases.
type Folders struct {
	Folders  []Listed `json:"folders"`
	Complete bool     `json:"complete" doc:"False if there are more than 1,000 folders."`
}

// Listed is a folder with releases.
type Listed struct {
	Folder    string `json:"folder"`
	Abandoned bool   `json:"abandoned" doc:"The publisher of its newest release has disappeared before it had finished."`
}

// Overview is the response that describes the releases of one folder.
type Overview struct {
	History
	Rollout *Progress `json:"rollout,omitempty" doc:"The running rollout, if the caller may read the reports."`
}

// Comparison is the response that compares two versions of a folder.
type Comparison struct {
	Keys    int      `json:"keys" doc:"The number of keys that differ."`
	Changes []Change `json:"changes" doc:"The first of them."`
}

// Change is a Difference in a response.
type Change struct {
	Name []byte  `json:"name"`
	From *[]byte `json:"from,omitempty" doc:"Missing if the key is added."`
	To   *[]byte `json:"to,omitempty" doc:"Missing if the key is deleted."`
}

// Withdrawal is the response to an abort.
type Withdrawal struct {
	Release int64 `json:"release"`
}
