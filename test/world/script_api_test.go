//go:build process

package world

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/system/pause"
	"github.com/kvorum/kvorum/test/internal/model"
)

// apiProtocol is the routes of /api/v1 for keys. The text of a result is its status, and all that it says about the keys.
type apiProtocol struct{ *httpClient }

func (apiProtocol) name() string { return "api" }

func (a apiProtocol) generate(g *model.Generator, random *rand.Rand) call {
	key, stored := g.Key()
	path, c := "/api/v1/kv?key="+url.QueryEscape(string(key)), newCondition(random, key, stored)
	switch random.IntN(8) {
	case 0:
		return a.getFolder(directoryOf(key))
	case 1:
		return a.write("DELETE "+path, "", &pb.DeleteRangeRequest{Key: key}, c)
	case 2, 3, 4:
		value := g.Value()
		if random.IntN(2) == 0 {
			c.headers = append(c.headers, "Idempotency-Key", strings.TrimRight(string(value), "."))
		}
		return a.write("PUT "+path, string(value), &pb.PutRequest{Key: key, Value: value}, c)
	}
	return a.get(path, key, c)
}

// A condition is If-Match, If-None-Match, or none, and the comparison that it stands for.
type condition struct {
	headers []string
	compare *pb.Compare // nil: none
}

func newCondition(random *rand.Rand, key []byte, stored *mvccpb.KeyValue) condition {
	if random.IntN(2) == 0 {
		return condition{}
	}
	header, etag := pick(random, []string{"If-Match", "If-None-Match"}), fmt.Sprintf(`"%d"`, stored.GetModRevision())
	if stored == nil || random.IntN(3) == 0 {
		stored, etag = nil, "*"
	}
	c := condition{[]string{header, etag}, model.Compare(key, pb.Compare_MOD, stored, 0)}
	if (header == "If-Match") == (etag == "*") {
		c.compare.Result = pb.Compare_NOT_EQUAL
	}
	return c
}

// exchange returns a call. read makes the result for the status 200, and render its text for a response of the model.
func (a apiProtocol) exchange(request proto.Message, line, body string, headers []string, read func(reply) *model.Result, render func(proto.Message) string) call {
	return call{request, func(ctx context.Context) (result *model.Result, err error) {
		r, err := a.call(ctx, line, body, headers...)
		switch {
		case err == nil && r.status == http.StatusOK:
			result = read(r)
		case slices.Contains([]int{http.StatusNotModified, http.StatusForbidden, http.StatusNotFound, http.StatusPreconditionFailed}, r.status):
			result = &model.Result{Text: fmt.Sprint(r.status)}
		default:
			return nil, err
		}
		result.Render = func(o model.Outcome) string {
			if o.Refusal != nil {
				return "403"
			}
			return render(o.Response)
		}
		return result, err
	}}
}

func (a apiProtocol) get(path string, key []byte, c condition) call {
	read := model.Op(&pb.RangeRequest{Key: key})
	request := &pb.TxnRequest{Success: []*pb.RequestOp{read}, Failure: []*pb.RequestOp{read}}
	if c.compare != nil {
		request.Compare = append(request.Compare, c.compare)
	}
	return a.exchange(request, "GET "+path, "", c.headers, func(r reply) *model.Result {
		return &model.Result{Text: fmt.Sprintf("200 %s %s %s", r.Get("Kvorum-Revision"), r.Get("ETag"), r.body)}
	}, func(response proto.Message) string {
		txn := response.(*pb.TxnResponse)
		switch found := txn.Responses[0].GetResponseRange().Kvs; {
		case len(found) == 0:
			return "404"
		case txn.Succeeded:
			return fmt.Sprintf(`200 %d "%[1]d" %s`, found[0].ModRevision, found[0].Value)
		case c.headers[0] == "If-Match":
			return "412"
		}
		return "304"
	})
}

func (a apiProtocol) write(line, body string, write proto.Message, c condition) call {
	request := &pb.TxnRequest{Success: []*pb.RequestOp{model.Op(write)}}
	if c.compare != nil {
		request.Compare = append(request.Compare, c.compare)
	}
	_, isPut := write.(*pb.PutRequest)
	return a.exchange(request, line, body, c.headers, func(r reply) *model.Result {
		var written struct {
			Revision int64
			Deleted  bool
		}
		must(json.Unmarshal([]byte(r.body), &written))
		return &model.Result{Revision: written.Revision, Changed: isPut || written.Deleted, Text: fmt.Sprint("200 ", written.Revision, written.Deleted)}
	}, func(response proto.Message) string {
		txn := response.(*pb.TxnResponse)
		if !txn.Succeeded {
			return "412"
		}
		return fmt.Sprint("200 ", txn.Header.Revision, txn.Responses[0].GetResponseDeleteRange().GetDeleted() > 0)
	})
}

func (a apiProtocol) getFolder(key, end []byte) call {
	request, prefix := &pb.RangeRequest{Key: key, RangeEnd: end}, string(key)
	return a.exchange(request, "GET /api/v1/folder?prefix="+prefix, "", nil, func(r reply) *model.Result {
		var folder struct {
			Revision int64
			Keys     map[string]string
		}
		must(json.Unmarshal([]byte(r.body), &folder))
		return &model.Result{Revision: folder.Revision, Text: fmt.Sprint("200 ", folder.Keys)}
	}, func(response proto.Message) string {
		return fmt.Sprint("200 ", settingsOf(prefix, response.(*pb.RangeResponse).Kvs))
	})
}

func (s script) lockAPI(ctx context.Context) (grant, func(context.Context), error) {
	var held struct {
		ID     string
		Token  int64
		Waited time.Duration `json:"waited_ms"`
	}
	const path = "/api/v1/locks/" + lockName
	sent := time.Now()
	if err := s.callJSON(ctx, fmt.Sprintf("POST %s?ttl=%.0f&wait=20s", path, ttl.Seconds()), "", &held); err != nil {
		return grant{}, func(context.Context) {}, err
	}
	send := func(ctx context.Context, method string) error {
		_, err := s.call(ctx, method+" "+path+"/"+held.ID, "")
		return err
	}
	g := grant{held.Token, sent.Add(held.Waited * time.Millisecond), func(ctx context.Context) error { return send(ctx, "PUT") }}
	return g, func(ctx context.Context) { _ = send(ctx, "DELETE") }, nil // otherwise the lock expires
}

const queuePath = "/api/v1/queues/" + queueName

// enqueue adds jobs, and repeats a request that fails with the same idempotency key. It ignores half of the first responses,
// as if they were lost.
func (s script) enqueue(ctx context.Context) {
	w := s.w
	w.repeat(ctx, 2*time.Second, func(random *rand.Rand) {
		body, era := w.newJob(), w.era.Load()
		w.jobs.withOwnKey.Add(1)
		var job struct{ ID int64 }
		send := func() error {
			ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
			defer cancel()
			return s.callJSON(ctx, "POST "+queuePath+"?attempts=1000", body, &job, "Idempotency-Key", body)
		}
		err := send()
		if err == nil && random.IntN(2) == 0 {
			err = send()
		}
		for err != nil && w.era.Load() == era && pause.For(ctx, time.Second) {
			err = send()
		}
		w.jobs.enqueued(body, job.ID, err == nil, w.outlasts(era))
	})
}

// work takes jobs. It completes most, releases some, and forgets others.
func (s script) work(ctx context.Context) {
	s.w.repeat(ctx, time.Second, func(random *rand.Rand) {
		job, err := s.call(ctx, fmt.Sprintf("POST %s/take?wait=5s&ttl=%.0f", queuePath, ttl.Seconds()), "")
		if err != nil { // the take has no idempotency key
			s.w.jobs.hazards.abandonClaim()
		}
		if err != nil || job.Get("Kvorum-Receipt") == "" {
			return
		}
		claim := queuePath + "/claims/" + job.Get("Kvorum-Receipt")
		request := pick(random, []string{"DELETE " + claim, "DELETE " + claim, "PUT " + claim, "POST " + claim + "/release?delay=1"})
		isDone := strings.HasPrefix(request, "DELETE")
		s.w.jobs.delivered(job.body, atoi(job.Get("Kvorum-Job")), isDone)
		s.w.broken(noLostJob, s.w.jobs.attempted(job.body, int(atoi(job.Get("Kvorum-Attempt"))), !isDone))
		if _, err := s.call(ctx, request, ""); err != nil && isDone { // it is not repeated
			s.w.jobs.hazards.abandonClaim()
		}
	})
}
