//go:build process

package crash

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sys/unix"

	"github.com/kvorum/kvorum/internal/testenv"
	"github.com/kvorum/kvorum/internal/testenv/wait"
)

var regionsFor = flag.Duration("regions", 15*time.Second, "how long members in distant regions must keep their leader")

// distance is what happens to packets between two regions.
type distance struct {
	delay time.Duration // in each direction
	loss  float64
}

// ocean connects machines far from each other. Each packet of their devices wan0 passes through the test.
type ocean struct {
	subnet  string
	between func(from, to int) distance
	shores  map[int]*os.File
	lost    atomic.Int32 // the machine whose packets are all lost
}

// shore adds a machine, whose address ends with this number.
func (o *ocean) shore(m *machine, number int) string {
	m.t.Helper()
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		m.t.Skipf("this machine permits no virtual devices: %v", err)
	}
	device := m.space + "w"
	request, err := unix.NewIfreq(device)
	if err != nil {
		m.t.Fatal(err)
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
		m.t.Fatalf("create the device %s: %v", device, err)
	}
	if err := unix.SetNonblock(fd, true); err != nil {
		m.t.Fatal(err)
	}
	o.shores[number] = os.NewFile(uintptr(fd), device)
	m.t.Cleanup(func() { o.shores[number].Close() })
	run(m.t, "ip", "link", "set", device, "netns", m.space)
	address := fmt.Sprint(o.subnet, number)
	m.run("ip", "link", "set", device, "name", "wan0")
	m.run("ip", "address", "add", address+"/24", "dev", "wan0")
	m.run("ip", "link", "set", "wan0", "up")
	return address
}

type packet struct {
	content []byte
	due     time.Time
}

// carry delivers the packets that the machine with this number sends, until its device is closed.
func (o *ocean) carry(from int) {
	lanes := map[int]chan packet{}
	for to, shore := range o.shores {
		lane := make(chan packet, 10_000)
		defer close(lane)
		lanes[to] = lane
		go func() {
			for p := range lane {
				time.Sleep(time.Until(p.due))
				_, _ = shore.Write(p.content) // or the machine is gone
			}
		}()
	}
	for buffer := make([]byte, 1<<16); ; {
		n, err := o.shores[from].Read(buffer)
		if err != nil {
			return
		}
		if n < 20 || buffer[0]>>4 != 4 {
			continue
		}
		to := int(buffer[19]) // the last number of the address
		if lost := int(o.lost.Load()); from == lost || to == lost || lanes[to] == nil {
			continue
		}
		if far := o.between(from, to); rand.Float64() >= far.loss {
			lanes[to] <- packet{slices.Clone(buffer[:n]), time.Now().Add(far.delay)}
		}
	}
}

// TestDistantRegions_KeepTheirLeader has three members with default settings, 30, 60 and 90 ms from each other in each
// direction. Two of a hundred packets are lost, and no member suspects its leader for that. "go test -regions=1h"
// looks longer.
func TestDistantRegions_KeepTheirLeader(t *testing.T) {
	testenv.Campaign(t)
	l := newLAN(t)
	far := &ocean{subnet: "198.19.0.", shores: map[int]*os.File{}, between: func(from, to int) distance {
		return distance{time.Duration(from+to-2) * 30 * time.Millisecond, 0.02}
	}}
	var members []*resident
	for i := range 3 {
		m := newResident(i+1, l.machine(i+1))
		m.url = "http://" + far.shore(m.at, i+1) + ":2380"
		members = append(members, m)
	}
	for i := range members {
		go far.carry(i + 1)
	}
	bootstrapResidents(t, members, func(m *resident) []string { return append([]string{"--listen-peer-urls=" + m.url}, defaultTimeouts...) })
	status := func(m *resident) *clientv3.StatusResponse {
		r, err := m.client.Status(t.Context(), m.at.address+":2379")
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	began, first, written := time.Now(), status(members[0]), 0
	for time.Since(began) < *regionsFor {
		for _, m := range members {
			if _, err := m.client.Put(t.Context(), "key", m.name); err != nil {
				t.Fatal(err)
			}
			written++
		}
	}
	if last := status(members[0]); last.RaftTerm != first.RaftTerm {
		t.Errorf("%d elections in %v", last.RaftTerm-first.RaftTerm, *regionsFor)
		for _, m := range members {
			t.Logf("%s:\n%s", m.name, m.Log)
		}
		return
	}
	t.Logf("%d writes", written)

	// It would have been seen.
	for i, m := range members {
		if status(m).Header.MemberId == first.Leader {
			far.lost.Store(int32(i + 1))
		}
	}
	wait.For(t, "another leader after all packets of the first are lost", func() bool {
		return slices.ContainsFunc(members, func(m *resident) bool { return status(m).RaftTerm > first.RaftTerm })
	})
}
