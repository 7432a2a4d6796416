package world

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/kvorum/kvorum/test/linear"
)

// commandResult is the parts of the JSON of get, put, txn and watch that scripts use.
type commandResult struct {
	Header    struct{ Revision int64 }
	Succeeded bool
	Kvs       []commandPair
	Events    []struct{ Kv commandPair }
}

type commandPair struct {
	Value    []byte
	Modified int64 `json:"mod_revision"`
}

// sendCommand returns an error for a swap that fails, because it does not read the value.
func (s script) sendCommand(ctx context.Context, o *linear.Operation) error {
	args, input := []string{"get", o.Key}, ""
	switch {
	case o.Kind == linear.Put:
		args = []string{"put", o.Key, o.Value}
	case o.Kind == linear.Swap && o.Old == "":
		args, input = []string{"txn"}, fmt.Sprintf("version(%q) = \"0\"\n\nput %[1]s %s\n\n\n", o.Key, o.Value)
	case o.Kind == linear.Swap:
		args, input = []string{"txn"}, fmt.Sprintf("value(%q) = %q\n\nput %[1]s %[3]s\n\n\n", o.Key, o.Old, o.Value)
	}
	output, err := s.command(ctx, shopUser, input, append(args, "-w", "json")...)
	if err != nil {
		return err
	}
	var result commandResult
	must(json.Unmarshal([]byte(output), &result))
	if o.Revision, o.Done = result.Header.Revision, result.Succeeded; o.Kind == linear.Swap && !o.Done {
		return errors.New("the comparison has failed")
	}
	if len(result.Kvs) > 0 {
		o.Seen, o.SeenAt = string(result.Kvs[0].Value), result.Kvs[0].Modified
	}
	return nil
}

func (s script) watchCommand(ctx context.Context, record *watchRecord) error {
	output, err := s.command(ctx, shopUser, "", "watch", keysPrefix, "--prefix", fmt.Sprint("--rev=", record.from), "-w", "json")
	if err == nil && ctx.Err() == nil {
		s.w.broken(completeWatches, errors.New("the command watch has ended without an error"))
	}
	for line := range strings.Lines(output) {
		var result commandResult
		must(json.Unmarshal([]byte(line), &result))
		for _, e := range result.Events {
			s.w.history.addEvent(record, event{e.Kv.Modified, string(e.Kv.Value)})
		}
	}
	return err
}

func (s script) enqueueCommand(ctx context.Context) {
	w := s.w
	w.repeat(ctx, 2*time.Second, func(*rand.Rand) {
		body, era := w.newName("job"), w.era.Load()
		output, err := s.command(ctx, shopUser, "", "enqueue", queueName, body, "--attempts=1000", "-w", "json")
		var job struct{ ID int64 }
		if err == nil {
			must(json.Unmarshal([]byte(output), &job))
		}
		w.jobs.enqueued(body, job.ID, err == nil, w.outlasts(era))
	})
}
