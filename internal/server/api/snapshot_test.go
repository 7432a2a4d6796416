package api

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/kvorum/kvorum/internal/backup/etcdfile"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

// receiveSnapshot returns the file that a stream contains, after checking each message.
func receiveSnapshot(t *testing.T, receive func() (*pb.SnapshotResponse, error)) []byte {
	t.Helper()
	var file []byte
	for first, size := true, uint64(0); ; first = false {
		r, err := receive()
		if errors.Is(err, io.EOF) {
			return file
		}
		if err != nil {
			t.Fatal(err)
		}
		if first {
			size = uint64(len(r.Blob)) + r.RemainingBytes
		}
		file = append(file, r.Blob...)
		if left := size - min(size, uint64(len(file))); r.RemainingBytes != left || r.Version != "3.6.0" || r.Header != nil || len(r.Blob) > 32<<10 {
			t.Fatalf("after %d of %d bytes: %d remaining, version %q, header %v, a blob of %d bytes", len(file), size, r.RemainingBytes, r.Version, r.Header, len(r.Blob))
		}
	}
}

// A snapshot contains everything that was acknowledged before the call, in etcd's format.
func TestSnapshot(t *testing.T) {
	m := newMember(t, Options{})
	m.load(t, state.Put, 1000, func(i int) proto.Message { return put(fmt.Sprint("k", i), strings.Repeat("v", i)) })
	want, err := m.maintenance().HashKV(t.Context(), &pb.HashKVRequest{})
	if err != nil {
		t.Fatal(err)
	}
	stream, err := m.maintenance().Snapshot(t.Context(), &pb.SnapshotRequest{})
	if err != nil {
		t.Fatal(err)
	}
	file := receiveSnapshot(t, stream.Recv)
	content, hash := file[:len(file)-sha256.Size], file[len(file)-sha256.Size:]
	if sum := sha256.Sum256(content); !bytes.Equal(sum[:], hash) {
		t.Error("the last message is not the hash of the others")
	}
	f, err := etcdfile.Open(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := f.HashKV(0); err != nil || got.Hash != want.Hash || got.Revision != 1001 {
		t.Errorf("the file has %+v, the member %v: %v", got, want, err)
	}

	r, err := http.Post(m.url+"/v3/maintenance/snapshot", "application/json", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	lines := bufio.NewReader(r.Body)
	sameFile := receiveSnapshot(t, func() (*pb.SnapshotResponse, error) {
		line, err := lines.ReadBytes('\n')
		if err != nil {
			return nil, err
		}
		var message struct {
			Result struct {
				Blob      []byte
				Remaining uint64 `json:"remaining_bytes,string"`
				Version   string
			}
		}
		err = json.Unmarshal(line, &message)
		return &pb.SnapshotResponse{Blob: message.Result.Blob, RemainingBytes: message.Result.Remaining, Version: message.Result.Version}, err
	})
	// The files may differ in the time of the last revisions.
	f, err = etcdfile.Open(bytes.NewReader(sameFile), int64(len(sameFile)))
	if err != nil {
		t.Fatal(err)
	}
	if got, err := f.HashKV(0); err != nil || got.Hash != want.Hash || len(sameFile) != len(file) {
		t.Errorf("the snapshot as JSON has %+v and %d bytes, the member %v: %v", got, len(sameFile), want, err)
	}
}
