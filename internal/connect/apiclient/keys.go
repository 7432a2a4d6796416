package apiclient

import (
	"encoding/json"

	"github.com/kvorum/kvorum/internal/monitoring/health"
)

// Written is the response to a write of one key.
type Written struct {
	Revision int64 `json:"revision"`
}

// Deletion is the response to DELETE kv.
type Deletion struct {
	Revision int64 `json:"revision"`
	Deleted  bool  `json:"deleted" doc:"False if the key did not exist."`
}

// Folder is the response to GET folder.
type Folder struct {
	Revision int64 `json:"revision"`
	FolderKeys
}

// Configuration is the content of a folder that one machine must use.
type Configuration struct {
	Version   string `json:"version" doc:"Pass it to the next request. It is unchanged if the machine has nothing to do."`
	Release   int64  `json:"release" doc:"0 if the folder has no releases."`
	Candidate bool   `json:"candidate" doc:"The release is still being rolled out."`
	FolderKeys
}

// FolderKeys is the content of a Folder.
type FolderKeys struct {
	Keys   map[string]string `json:"keys" doc:"Values by key, without the prefix."`
	Binary map[string][]byte `json:"keys_base64,omitempty" doc:"Those whose name or value is not UTF-8; both are encoded."`
}

// Entry is a key, a folder, or a version of a key. Each route fills in a part. Bytes that are not UTF-8 are in the
// fields that end with Base64.
type Entry struct {
	Key       *string `json:"key,omitempty"`
	KeyBase64 []byte  `json:"key_base64,omitempty"`

	Name       *string `json:"name,omitempty" doc:"The key without the prefix of the request."`
	NameBase64 []byte  `json:"name_base64,omitempty"`
	Folder     bool    `json:"folder,omitempty"`
	Keys       int     `json:"keys,omitempty" doc:"The number of keys below a folder."`

	Revision       int64        `json:"revision,omitempty"`
	Type           string       `json:"type,omitempty" enum:"created,changed,deleted,expired"`
	CreateRevision int64        `json:"create_revision,omitempty"`
	Version        int64        `json:"version,omitempty"`
	Lease          string       `json:"lease,omitempty" doc:"In hexadecimal; 0 is none."`
	Expires        bool         `json:"expires,omitempty" doc:"Only in differences: the key has a TTL of the v2 API."`
	Time           *health.Time `json:"time,omitempty"`
	User           *string      `json:"user,omitempty"`

	Size        *int    `json:"size,omitempty"`
	Value       *string `json:"value,omitempty"`
	ValueBase64 []byte  `json:"value_base64,omitempty"`
	Truncated   bool    `json:"truncated,omitempty"`

	Previous *Entry `json:"previous,omitempty" doc:"The version that this one has replaced."`
	More     int    `json:"more,omitempty" doc:"The number of changes in the same folder that are not listed."`
}

// KeyPage is the response to GET ls and GET keys.
type KeyPage struct {
	Revision int64   `json:"revision"`
	Total    int     `json:"total" doc:"The number of entries in all pages."`
	Keys     int     `json:"keys" doc:"The number of keys below the prefix."`
	Offset   int     `json:"offset"`
	Index    *int    `json:"index,omitempty" doc:"The position of the key in the parameter around."`
	Entries  []Entry `json:"entries"`
}

// Continuation names the key after which the next page begins. It is zero on the last page.
type Continuation struct {
	Next       *string `json:"next,omitempty" doc:"The value of after for the next page."`
	NextBase64 []byte  `json:"next_base64,omitempty"`
}

// SearchPage is the response to GET search.
type SearchPage struct {
	Revision int64 `json:"revision"`
	Keys     int   `json:"keys" doc:"The number of keys below the prefix."`
	Searched int   `json:"searched" doc:"The number of keys that this request has searched."`
	Continuation
	Entries []Entry `json:"entries"`
}

// Selection is all keys with a prefix or, if Keys is not null, only those.
type Selection struct {
	Prefix []byte   `json:"prefix"`
	Keys   [][]byte `json:"keys" doc:"Only these keys."`
}

// PlanRequest is the body of POST plan.
type PlanRequest struct {
	Selection
	Operation string `json:"operation" enum:"apply,put,copy,move,delete,restore" required:"true"`
	Force     bool   `json:"force" doc:"Return the steps despite conflicts and invalid values."`

	To       []byte `json:"to" doc:"Replaces the prefix in a copy or move."`
	At       int64  `json:"at" doc:"The revision to restore."`
	Until    int64  `json:"until" doc:"Restore only what has changed up to this revision."`
	Content  []byte `json:"content" doc:"The document, or the value of a put."`
	Name     string `json:"name" doc:"The name of the document's file."`
	Prune    bool   `json:"prune"`
	Encoding string `json:"encoding"`
	Document int    `json:"document"`
	Strip    []byte `json:"strip_prefix"`
	Format   string `json:"format" enum:"yaml,json,env,toml,ini,properties"`
	Nested   bool   `json:"nested"`
}

// Plan is the response to POST plan.
type Plan struct {
	Revision  int64           `json:"revision"`
	Keys      int             `json:"keys" doc:"The number of keys that change; a moved key counts once."`
	Conflicts int             `json:"conflicts"`
	Owned     int             `json:"owned" doc:"The number of keys with a lease or TTL."`
	Later     int             `json:"later"`
	Deletions int             `json:"deletions,omitempty" doc:"The number of keys that an apply or a restore deletes."`
	Warnings  []string        `json:"warnings"`
	Changes   []PlannedChange `json:"changes" doc:"The first 500 changes."`
	Leases    []PlannedLease  `json:"leases" doc:"Requests for /v3/lease/grant, to be sent before the steps."`
	Steps     []PlannedStep   `json:"steps"`

	Invalid bool `json:"invalid,omitempty" doc:"A .json, .yaml or .toml value does not parse, so there are no steps without force."`

	Staged       []string `json:"staged,omitempty" doc:"The folders whose stages cover a changed key. The steps bypass those stages."`
	PartlyStaged bool     `json:"partly_staged,omitempty" doc:"Stages cover only some of the changed keys."`
}

// PlannedChange is the change of one key in a Plan.
type PlannedChange struct {
	Key      []byte `json:"key"`
	Before   []byte `json:"before" nullable:"true" doc:"Null if the key does not exist."`
	Value    []byte `json:"value" nullable:"true" doc:"Null if the key is deleted."`
	Conflict string `json:"conflict,omitempty"`
}

// PlannedLease is a request for /v3/lease/grant.
type PlannedLease struct {
	ID  int64 `json:"ID,string"`
	TTL int64 `json:"TTL,string"`
}

// PlannedStep is one transaction of a Plan.
type PlannedStep struct {
	Keys int             `json:"keys"`
	Txn  json.RawMessage `json:"txn" doc:"A request for /v3/kv/txn."`
}

// ExportRequest is the body of POST export.
type ExportRequest struct {
	Selection
	Revision int64  `json:"revision"`
	After    []byte `json:"after" doc:"The next field of the previous page."`
	Format   string `json:"format" enum:"yaml,json,env"`
	Nested   bool   `json:"nested"`
}

// ExportPage is the response to POST export.
type ExportPage struct {
	Revision int64    `json:"revision"`
	Keys     int      `json:"keys"`
	Text     string   `json:"text"`
	Next     []byte   `json:"next,omitempty" doc:"The value of after for the next page."`
	Warnings []string `json:"warnings,omitempty"`
}

// DocumentRequest is the body of POST document.
type DocumentRequest struct {
	Text   string `json:"text"`
	Format string `json:"format" enum:"yaml,json,env,toml,ini,properties"`
}

// SyntaxRequest is the body of POST syntax.
type SyntaxRequest struct {
	Key    []byte `json:"key" doc:"Its extension names the format, unless that is given."`
	Value  []byte `json:"value"`
	Format string `json:"format" enum:"yaml,json,toml"`
}

// SyntaxResult is the response to POST syntax.
type SyntaxResult struct {
	Problem *string `json:"problem"`
}
