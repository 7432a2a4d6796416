package leader

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/kvorum/kvorum/internal/protocol/commandpb"
	"github.com/kvorum/kvorum/internal/server/storage/state"
)

func TestCompactionSize_PrecedesTheLowestLimitThatItAvoids(t *testing.T) {
	limits := []int64{800, 1000}
	for remains, want := range map[int64]int64{0: 700, 600: 700, 760: 780, 799: 800, 800: 900, 990: 995, 1000: 0} {
		if got, helps := compactionSize(limits, remains); got != want || helps != (want > 0) {
			t.Errorf("if %d bytes remain: at %d (%t), want %d", remains, got, helps, want)
		}
	}
}

// write puts values of 10 kB, to one key or to new ones, and records the time.
func (s *spaceTest) write(t *testing.T, n int, newKeys bool) {
	t.Helper()
	for range n {
		key := "k"
		if newKeys {
			key = fmt.Sprint("k", s.machine.View().Revision)
		}
		s.do(t, state.Command{Kind: state.Put, Request: &pb.PutRequest{Key: []byte(key), Value: make([]byte, 10_000)}})
	}
	time.Sleep(time.Millisecond)
	s.do(t, state.Command{Kind: state.Timestamp, Request: &commandpb.TimestampRequest{Time: time.Now().UnixMilli()}})
}

func TestSpace_CompactsOldHistoryOnlyIfThatHelps(t *testing.T) {
	const quota = 1_000_000 // 100 values
	for _, c := range []struct {
		name                 string
		oldKeys, old, recent int
		quota                int64
		spare                *int64
		alarm, keepsAll      bool
		wantMin, wantMax     state.Revision
	}{
		{name: "there is room", old: 60, quota: quota, wantMin: -1, wantMax: -1},
		{name: "half of the history is enough", old: 72, quota: quota, wantMin: 36, wantMax: 38},
		{name: "the older half has no history", oldKeys: 45, old: 27, quota: quota, wantMin: 73, wantMax: 73},
		{name: "the last minutes stay", old: 10, recent: 65, quota: quota, wantMin: 11, wantMax: 11},
		{name: "all history is recent", recent: 90, quota: quota, wantMin: -1, wantMax: -1},
		{name: "jobs are rejected anyway", oldKeys: 82, old: 4, quota: quota, wantMin: -1, wantMax: -1},
		{name: "writes would be rejected", oldKeys: 82, old: 12, quota: quota, wantMin: 95, wantMax: 95},
		{name: "the keys exceed the quota", oldKeys: 101, old: 5, quota: quota, wantMin: -1, wantMax: -1},
		{name: "it ends an alarm", oldKeys: 84, old: 7, quota: quota, alarm: true, wantMin: 92, wantMax: 92},
		{name: "the disks fill first", old: 60, quota: -1, spare: new(int64(50_000)), wantMin: 30, wantMax: 32},
		{name: "other files fill the disks", old: 60, quota: -1, spare: new(int64(-quota)), wantMin: -1, wantMax: -1},
		{name: "the operator keeps all history", old: 95, quota: quota, keepsAll: true, wantMin: -1, wantMax: -1},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &spaceTest{cluster: newCluster(t, 1), spare: c.spare}
				s.raiseFormat()
				s.write(t, c.oldKeys, true)
				s.write(t, c.old, false)
				time.Sleep(KeptHistory + ageStep)
				s.write(t, c.recent, false)
				if c.alarm {
					s.do(t, state.Command{Kind: state.Alarm, Principal: state.Cluster, Request: &pb.AlarmRequest{
						Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE,
					}})
				}
				if old, err := new(HistoryAge).OldUpto(s.machine.View(), time.Now()); err != nil {
					t.Fatal(err)
				} else if !c.keepsAll {
					s.machine.SetOldHistory(old)
				}
				size, _ := s.machine.Size()
				s.size.Store(size)

				defer s.run(t, AutopilotSettings{QuotaBytes: c.quota})()
				time.Sleep(10 * time.Second)
				if at := s.machine.View().Compacted; at < c.wantMin || at > c.wantMax {
					t.Errorf("a store of %d bytes was compacted at %d, want %d to %d", size, at, c.wantMin, c.wantMax)
				}
			})
		})
	}
}
