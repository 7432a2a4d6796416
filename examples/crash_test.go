//go:build process

package examples

import (
	"runtime"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/testenv"
)

func TestQueue_ItemOfKilledConsumerIsDeliveredAgain(t *testing.T) {
	testenv.Full(t)
	s := start(t)
	run(t, s, "queue", "one", "two").ends()
	dies := run(t, s, "queue", "-pace", "1h", "-ttl", mortal)
	dies.prints("one")
	other := run(t, s, "queue", "-ttl", living)
	other.prints("two")
	dies.kill()
	other.prints("one")
	other.interrupt()
}

func TestLeader_NoticesDeletedKey(t *testing.T) {
	s := start(t)
	a := run(t, s, "leader", "-name", "a", "-ttl", living)
	a.prints(`.*revision \d+`, `.*revision \d+`)
	all := &pb.DeleteRangeRequest{Key: []byte("election/"), RangeEnd: []byte("election0")}
	if _, err := pb.NewKVClient(s.Dial(t)).DeleteRange(t.Context(), all); err != nil {
		t.Fatal(err)
	}
	a.prints("I do not lead any more")
}

func TestExclusive_CommandDiesWithIt(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux kills a process with its parent")
	}
	first := run(t, start(t), "exclusive", "--", "sh", "-c", "echo begins; exec sleep 600")
	first.prints("begins")
	first.kill()
	for range first.lines { // closed when the command has ended
	}
}
