package queue

import (
	"cmp"
	"crypto/rand"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/kvorum/kvorum/internal/connect/coord"
	"github.com/kvorum/kvorum/internal/format/queuepb"
	"github.com/kvorum/kvorum/internal/format/requestid"
)

// generatedKeyTTL outlasts the repetitions of a proxy and those of a member.
const generatedKeyTTL = 3 * callTimeout

// raceTime is how long a host competes for a queue, if it avoids keys, before it gives a job one.
const raceTime = time.Second

// enqueue adds the job of an HTTP request.
//
// A host that passes a job on must be able to repeat it when the receiver fails, so the job needs a key. But a key counts against
// quotas. A host therefore tries once to add a job without a key itself, and gives it one only if another host was faster. If it
// avoids keys, it does so only if the job would otherwise starve.
func (q *queue) enqueue(r *coord.Request, p Put) (Added, error) {
	if p.Key != "" || r.Header.Get(requestid.Header) != "" {
		return q.submit(r, p)
	}
	if q.module.standing().Leads {
		return q.module.Put(r.Context(), callerOf(r), q.name, p)
	}
	for began := time.Now(); ; {
		added, err := q.put(&putCall{call: newCall(r.Context(), callerOf(r)), Put: p, yields: true})
		if err != errOutrun {
			return added, err
		}
		if !q.avoidsKeys() || time.Since(began) >= raceTime {
			break
		}
	}
	p.Key, p.KeyTTL = rand.Text(), generatedKeyTTL
	added, err := q.submit(r, p)
	return Added{ID: added.ID}, err // only this request can have used the key
}

// avoidsKeys reports whether a generated key would do more harm than another race. Under a quota, the keys of a busy queue could leave
// no room for its jobs. At a store without the service, a job with a key races too.
func (q *queue) avoidsKeys() bool {
	if member := q.module.member; member != nil {
		return member.HasQuota(q.folder(ids))
	}
	return q.keysHarm.Load()
}

// submit has a member add a job. If the store lacks that service, this host takes the same steps.
func (q *queue) submit(r *coord.Request, p Put) (Added, error) {
	id := r.Header.Get(requestid.Header)
	marker := &queuepb.Marker{
		Id: requestid.FromHTTP(id), Position: requestid.FromHTTP(r.Header.Get(requestid.PositionHeader)), Digest: digestOf(id, p),
	}
	var header metadata.MD
	request := &queuepb.PutRequest{Queue: q.name, Job: encodePut(p), Digest: marker.Digest}
	response, err := queuepb.NewQueuesClient(r.Store.Conn).Put(withID(r.Context(), marker), request, grpc.Header(&header))
	added, result := Added{ID: response.GetId(), Duplicate: response.GetDuplicate()}, cmp.Or(header[requestid.ResultHeader]...)
	switch {
	case lacksService(err):
		q.keysHarm.Store(true)
		added, result, err = q.putOnce(r.Context(), callerOf(r), p, marker)
	case err != nil:
	case response.Rejection != nil:
		err = decodeFailure(response.Rejection)
	default:
		q.keysHarm.Store(response.HasQuota)
	}
	if result != "" {
		r.Writer.Header().Set(requestid.ResultHeader, result)
	}
	return added, err
}

func encodePut(p Put) *queuepb.Job {
	return &queuepb.Job{
		Body: p.Body, Delay: int64(p.Delay), Attempts: int64(p.Attempts), LengthMax: p.LengthMax, Key: []byte(p.Key), KeyTtl: int64(p.KeyTTL),
	}
}

func decodePut(j *queuepb.Job) Put {
	return Put{
		Body: j.GetBody(), Delay: time.Duration(j.GetDelay()), Attempts: int(j.GetAttempts()), LengthMax: j.GetLengthMax(),
		Key: string(j.GetKey()), KeyTTL: time.Duration(j.GetKeyTtl()),
	}
}
