package failover

import (
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

func TestCarrying_WantsAStreamOnlyWhileBusy(t *testing.T) {
	firstWish := func(k carrying, interval time.Duration) int {
		for i := 1; i <= 100; i++ {
			if k.wantsStream(CarryWhenBusy, time.Unix(0, 0).Add(time.Duration(i)*interval)) {
				return i
			}
		}
		return 0
	}
	for name, c := range map[string]struct {
		carrying
		interval time.Duration
		want     int
	}{
		"busy":            {carrying{}, 100 * time.Millisecond, busyCalls},
		"every second":    {carrying{}, time.Second, busyCalls},
		"slow":            {carrying{}, 2 * time.Second, 0},
		"declined":        {carrying{declined: true}, 100 * time.Millisecond, 0},
		"after a failure": {carrying{since: time.Unix(5, 0)}, 100 * time.Millisecond, 49 + busyCalls},
	} {
		if got := firstWish(c.carrying, c.interval); got != c.want {
			t.Errorf("%s: call %d opens a stream, want %d", name, got, c.want)
		}
	}
}

func TestSuitsStream_ExcludesRangesOfSeveralKeys(t *testing.T) {
	for read, want := range map[*pb.RangeRequest]bool{
		{Key: []byte("a")}:                                         true,
		{Key: []byte("a"), RangeEnd: []byte("b")}:                  false,
		{Key: []byte("a"), RangeEnd: []byte("b"), Limit: 1}:        true,
		{Key: []byte("a"), RangeEnd: []byte("b"), CountOnly: true}: true,
	} {
		encoded, err := proto.Marshal(read)
		if err != nil {
			t.Fatal(err)
		}
		for _, in := range []any{read, encoded} {
			if got := suitsStream(&request{method: pb.KV_Range_FullMethodName, in: in}); got != want {
				t.Errorf("%v as %T: got %v", read, in, got)
			}
		}
	}
}
