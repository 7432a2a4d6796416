package machines

import (
	"reflect"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/kvorum/kvorum/internal/feature/services"
)

// The sample has the format of commit 64ba5be3, which every later version must read.
func TestDecode_ReadsAStoredPrivateReport(t *testing.T) {
	got := Decode([]*mvccpb.KeyValue{{
		Key: []byte("/kvorum/reports//shop/kvorum-sync.state/web1-2cbb8bd9ffda"),
		Value: []byte(`{"weight":100,"tags":["broken","protected"],"meta":{"keys":"1","machine":"web1",` +
			`"prefix-0":"\"/shop/\"","revision":"0","seen":"2","target":"/tmp/shop"},"failing":"false: exit status 1",` +
			`"heartbeat_ttl":10,"lease":"0","since":"2026-12-28T08:19:43.733Z"}`),
		Lease: 1, ModRevision: 3,
	}})
	want := []Report{{
		Machine: "web1", Target: "/tmp/shop", Prefixes: []string{"/shop/"}, Seen: 2, Keys: 1,
		Error: "false: exit status 1", Broken: true, protected: true,
	}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The samples have the tag and the mark that version 0.7.0 has added.
func TestDecode_ReadsTheMarkOfATwin(t *testing.T) {
	const id = "m-00b8c7187d6f"
	got := Decode([]*mvccpb.KeyValue{
		{
			Key: []byte("/kvorum/services/kvorum-sync.state/" + id), Lease: 1,
			Value: []byte(`{"weight":100,"tags":["staged","trying"],"meta":{"machine":"m","prefix-0":"\"/c/\"","target":"/c/"},` +
				`"heartbeat_ttl":10,"lease":"2","since":"2000-01-01T00:00:00Z"}`),
		},
		{
			Key: []byte("/kvorum/services/kvorum-sync.state/" + id + "-twin"), Lease: 3,
			Value: []byte(`{"weight":100,"heartbeat_ttl":10,"lease":"4","since":"2000-01-01T00:00:00Z"}`),
		},
		{Key: []byte("/kvorum/services/kvorum-sync/" + id + "-twin"), Lease: 4, Value: []byte(`{"weight":100,"ttl":5}`)},
	})
	want := []Report{{Machine: "m", Target: "/c/", Prefixes: []string{"/c/"}, Staged: true, Trying: true, Shared: true}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The sample has the tag that version 0.8.0 has added in commit 5ddae40a.
func TestDecode_ReadsTheTagOfAnUnidentifiedPoller(t *testing.T) {
	got := Decode([]*mvccpb.KeyValue{{
		Key: []byte("/kvorum/services/kvorum-sync.state/m-00b8c7187d6f"), Lease: 1,
		Value: []byte(`{"weight":100,"tags":["staged","unidentified"],"meta":{"machine":"m","prefix-0":"\"/c/\"","target":"/c/"},` +
			`"heartbeat_ttl":10,"lease":"2","since":"2000-01-01T00:00:00Z"}`),
	}})
	want := []Report{{Machine: "m", Target: "/c/", Prefixes: []string{"/c/"}, Staged: true, Unidentified: true}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The sample has the tag that version 0.8.0 has added in commit dee69343.
func TestDecode_ReadsTheTagOfAReaderOfNameLists(t *testing.T) {
	got := Decode([]*mvccpb.KeyValue{{
		Key: []byte("/kvorum/services/kvorum-sync.state/m-00b8c7187d6f"), Lease: 1,
		Value: []byte(`{"weight":100,"tags":["staged","reads-lists"],"meta":{"machine":"m","prefix-0":"\"/c/\"","target":"/c/"},` +
			`"heartbeat_ttl":10,"lease":"2","since":"2000-01-01T00:00:00Z"}`),
	}})
	want := []Report{{Machine: "m", Target: "/c/", Prefixes: []string{"/c/"}, Staged: true, ReadsLists: true}}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestDecodeFailed_AgreesWithDecode(t *testing.T) {
	record := func(root, machine, fields string) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(root + "kvorum-sync.state/" + machine + "-1"), Lease: 1, Value: []byte(
			`{"meta":{"machine":"` + machine + `","prefix-0":"\"/c/\"","target":"/c/"},"heartbeat_ttl":10` + fields + `}`)}
	}
	const shared, private, failing = "/kvorum/services/", Root + "/c/", `,"failing":"invalid"`
	kvs := []*mvccpb.KeyValue{
		record(shared, "bad", failing), record(shared, "good", ""), record(shared, "failing", ""),
		record(shared, "forged", failing), record(private, "forged", ""),
		record(shared, "drained", failing),
		{Key: []byte(services.MarkKey(Service, "drained-1")), Value: []byte(`{"drained":"2000-01-01T00:00:00Z"}`)},
	}
	want := slices.DeleteFunc(Decode(kvs), func(r Report) bool { return r.Error == "" })
	if got := DecodeFailed(kvs); !reflect.DeepEqual(got, want) || len(got) != 1 {
		t.Errorf("got %+v, want only the first of %+v", got, want)
	}
}
