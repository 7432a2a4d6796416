package publisher

// Folders is the response that lists the folders with releases.
type Folders struct {
	Folders  []Listed `json:"folders"`
	Complete bool     `json:"complete" doc:"False if there are more than 1,000 folders."`
}

// Listed is a folder with releases.
type Listed struct {
	Folder    string `json:"folder"`
	Abandoned bool   `json:"abandoned" doc:"The publisher of its newest release has disappeared before it had finished."`

	Current int64 `json:"current" doc:"Its current release; 0: none."`
	Rollout int64 `json:"rollout,omitempty" doc:"The release that is being rolled out."`
	Failed  int   `json:"failed" doc:"The number of machines that report an error for keys of the folder."`
	Staged  bool  `json:"staged,omitempty" doc:"It has stages of its own."`
}

// Owner is the response that says whose releases contain a key.
type Owner struct {
	Folder    string `json:"folder" doc:"The folder whose stages cover the key, or else the innermost one with releases, or the one that the parameter machines selects; empty if there is none."`
	Permitted bool   `json:"permitted" doc:"The caller may publish its releases."`
	Followed  bool   `json:"followed,omitempty" doc:"With the parameter machines: a machine reports on the key, or on keys below it."`
	Staged    bool   `json:"staged,omitempty" doc:"The folder has stages of its own."`
	Extent    string `json:"extent,omitempty" doc:"A folder around the key in which all keys are covered by the same stages, or by none."`
}

// Edit is the request to change one key with a release.
type Edit struct {
	Key      []byte `json:"key"`
	Value    []byte `json:"value"`
	Revision int64  `json:"revision" doc:"Proceed only if the key was last changed at this revision; 0: if it does not exist."`
	Message  string `json:"message"`
}

// Overview is the response that describes the releases of one folder.
type Overview struct {
	List
	Rollout *Progress `json:"rollout,omitempty" doc:"The running rollout, if the caller may read the reports."`

	Stages FolderStages `json:"stages,omitzero" doc:"The folder's own stages, if it has any."`
	Reach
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

// Approved names the stage that an approval lets pass.
type Approved struct {
	Release int64 `json:"release"`
	Stage   int   `json:"stage"`
}
