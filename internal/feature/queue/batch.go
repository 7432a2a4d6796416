package queue

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/kvorum/kvorum/internal/connect/kvstore"
	"github.com/kvorum/kvorum/internal/feature/route"
	"github.com/kvorum/kvorum/internal/protocol/fault"
	"github.com/kvorum/kvorum/internal/protocol/queuepb"
	"github.com/kvorum/kvorum/internal/protocol/requestid"
)

// The limits of a batch: the jobs of one request, which become one Raft entry. That is about as much work as the largest transaction.
const (
	BatchJobsMax  = 500
	BatchBytesMax = 2 * JobBytesMax // of the bodies
)

// singlesTime is how long PutBatch sends single enqueues before it leaves the remaining jobs to the next request.
const singlesTime = 2 * time.Second

// An Outcome is what has become of one job of a batch.
type Outcome struct {
	Added
	Err error // why it was not added; later jobs may have been
}

// FitBatch returns how many of the first jobs fit into one request. That is at least one, if there is any.
func FitBatch(jobs []*queuepb.Job) int {
	size := 0
	for i, job := range jobs {
		if size += len(job.Body); i == BatchJobsMax || (i > 0 && size > BatchBytesMax) {
			return i
		}
	}
	return len(jobs)
}

var errBatchTooLarge = kvstore.Errorf(http.StatusRequestEntityTooLarge,
	"a request may have %d jobs with %d KiB in all: split it", BatchJobsMax, BatchBytesMax>>10)

func checkBatch(jobs []*queuepb.Job) error {
	if FitBatch(jobs) < len(jobs) {
		return errBatchTooLarge
	}
	for i, job := range jobs {
		if err := CheckJob(job); err != nil {
			return invalidElement(i, job, err)
		}
	}
	return nil
}

// invalidElement names a job of a batch in its error.
func invalidElement(index int, job *queuepb.Job, err error) error {
	if LacksService(err) { // the client reacts to that code
		return err
	}
	named := kvstore.Errorf(http.StatusBadRequest, "jobs[%d] is invalid: %v", index, err)
	named.Field = "jobs"
	if len(job.Body) > JobBytesMax {
		named.Status = http.StatusRequestEntityTooLarge
	}
	return named
}

// enqueueBatch has a member add jobs in their order. An error concerns all of them; see NeedsSingles.
func enqueueBatch(ctx context.Context, s kvstore.Store, name string, jobs []*queuepb.Job, id RequestID) ([]Outcome, error) {
	r, err := Send(ctx, s, &queuepb.PutRequest{Queue: name, Jobs: jobs}, id)
	if err != nil {
		return nil, err
	}
	return OutcomesOf(r, jobs)
}

// OutcomesOf returns the results of a batch.
func OutcomesOf(r *queuepb.PutResponse, jobs []*queuepb.Job) ([]Outcome, error) {
	if len(r.Results) != len(jobs) {
		return nil, kvstore.Errorf(http.StatusBadGateway, "the server has responded for %d of %d jobs", len(r.Results), len(jobs))
	}
	outcomes := make([]Outcome, len(jobs))
	for i, result := range r.Results {
		outcomes[i].Added, outcomes[i].Err = AddedOf(result)
	}
	return outcomes, nil
}

// NeedsSingles reports whether the error of a batch says that the store accepts these jobs only one at a time.
func NeedsSingles(err error) bool { return LacksService(err) || kvstore.Is(err, fault.RequestTooLarge) }

// PutBatch is Put for a batch. If that needs single enqueues, it may return the outcomes of only the first jobs, so that the request
// ends in time. It does so only if the others have keys, since their next request will have another ID.
func (m *Module) PutBatch(ctx context.Context, c Caller, name string, jobs []*queuepb.Job, id RequestID) ([]Outcome, error) {
	outcomes, err := enqueueBatch(ctx, c.Store, name, jobs, id)
	if !NeedsSingles(err) {
		return outcomes, err
	}
	began, mayStop := time.Now(), !slices.ContainsFunc(jobs, func(job *queuepb.Job) bool { return len(job.Key) == 0 })
	for i, job := range jobs {
		if i > 0 && mayStop && time.Since(began) > singlesTime {
			break
		}
		added, _, err := m.Put(ctx, c, name, job, RequestID{requestid.OfPart(id.Text, i), id.Position})
		if err != nil && !isRefusal(err) {
			return nil, err
		}
		outcomes = append(outcomes, Outcome{added, err})
	}
	return outcomes, nil
}

func isRefusal(err error) bool { return IsRefusal(kvstore.HTTPStatusOf(err)) }

// IsRefusal reports whether the HTTP status of a failed attempt says that it has added no job, and that repeating it at once would not
// help. After any other failure, jobs may have been added.
func IsRefusal(status int) bool {
	return status == http.StatusInsufficientStorage || (status >= 400 && status < 500 && status != http.StatusRequestTimeout && status != 499)
}

// batchRequest is the body of the route that adds many jobs.
type batchRequest struct {
	Jobs []batchJob `json:"jobs" doc:"Up to 500, whose bodies have up to 512 KiB in all."`
}

type batchJob struct {
	Body      string  `json:"body,omitempty" doc:"The job, if it is text."`
	Binary    []byte  `json:"body_base64,omitempty" doc:"The job, if it is not."`
	Delay     float64 `json:"delay_seconds,omitempty" doc:"Time before the job can be taken."`
	Attempts  int64   `json:"attempts,omitempty" doc:"Attempts after which the job is dead; default 18."`
	MaxLength int64   `json:"max_length,omitempty" doc:"Refuse it if the queue has this many jobs."`
	ID        *string `json:"id,omitempty" doc:"Deduplication ID."`
	IDTTL     float64 `json:"id_ttl_seconds,omitempty" doc:"How long that ID is remembered; default 600."`
}

// batchResponse is the response of that route.
type batchResponse struct {
	Results []batchResult `json:"results" doc:"In the order of the jobs. At etcd, it may cover only the first ones: send the others again."`
}

type batchResult struct {
	Status string `json:"status" doc:"added, duplicate or refused."`
	ID     int64  `json:"id,omitempty" doc:"The number of the job, unless it was refused."`
	Error  string `json:"error,omitempty" doc:"Why it was refused."`
}

// batchBody leaves room for the escapes of JSON.
var batchBody = &route.Body{
	Type: batchRequest{}, BytesMax: 8 * BatchBytesMax, TooLarge: errBatchTooLarge, ElementsMax: BatchJobsMax,
	Single: true, Example: `{"jobs":[{"body":"first"},{"body":"second"}]}`,
}

func (m *Module) servePutBatch(r *route.Request, name string) (any, error) {
	var request batchRequest
	if err := r.Decode(&request); err != nil {
		return nil, err
	}
	jobs, err := request.jobs()
	if err != nil {
		return nil, err
	}
	id := requestIDOf(r)
	outcomes, err := m.PutBatch(r.Context(), callerOf(r), name, jobs, id)
	var response batchResponse
	for i, o := range outcomes {
		result := batchResult{Status: "added", ID: o.ID}
		if o.Err != nil {
			result = batchResult{Status: "refused", Error: kvstore.StatusOf(o.Err).Message()}
		} else if o.Duplicate && (len(jobs[i].Key) > 0 || id.Text != "") { // otherwise a proxy has repeated its own call
			result.Status = "duplicate"
		}
		response.Results = append(response.Results, result)
	}
	return response, err
}

func (b batchRequest) jobs() (jobs []*queuepb.Job, _ error) {
	if len(b.Jobs) == 0 {
		return nil, kvstore.Invalid("jobs", "must not be empty")
	}
	seconds := func(n float64) int64 { return int64(max(-1, min(n, DelayMax.Seconds()+1)) * float64(time.Second)) } // cannot overflow
	for i, j := range b.Jobs {
		job := &queuepb.Job{
			Body: append(j.Binary, j.Body...), Delay: seconds(j.Delay), Attempts: cmp.Or(j.Attempts, AttemptsDefault),
			LengthMax: cmp.Or(j.MaxLength, LengthMax), KeyTtl: cmp.Or(seconds(j.IDTTL), int64(KeyTTLDefault)),
		}
		if j.ID != nil {
			job.Key = []byte(*j.ID)
		}
		var err error
		if j.Body != "" && len(j.Binary) > 0 {
			err = kvstore.Invalid("body", "excludes body_base64")
		} else if j.ID != nil && *j.ID == "" {
			err = kvstore.Invalid("id", "must not be empty")
		}
		if err != nil {
			return nil, invalidElement(i, job, err)
		}
		jobs = append(jobs, job)
	}
	return jobs, checkBatch(jobs)
}
