package gate

import (
	"container/list"
	"sync"

	"github.com/kvorum/kvorum/internal/system/simhook"
)

// admissionSlotsMax is enough to keep the processors and the log busy, while a renewal waits behind only milliseconds of other work.
const admissionSlotsMax = 12

// AdmissionSlots is a fair semaphore for the expensive work that clients do in the background: loads of views, registrations and
// reports. Clients acquire its slots with the gRPC service Turns.
//
// After a restart or a change of a folder, all machines have such work at once. Served in order of arrival, it would delay the
// renewals of running machines until their leases expire, and their new registrations would prolong the overload. Priorities
// within the member do not help, because most of a request's cost arises before the member knows what it is. So a client
// acquires a slot before it sends the work, and releases it when the work is done. There are only admissionSlotsMax slots. The slower the
// member is, the longer each slot stays occupied, and the less new work arrives.
//
// A free slot goes to each waiting Client in rotation, so a user with three machines does not wait behind another's thousands.
// The zero value is ready for use.
type AdmissionSlots struct {
	mu       sync.Mutex
	taken    int
	queues   map[*Client]*list.List // of chan struct{}; it has the clients in rotation, and a queue may be empty
	rotation []*Client
}

// Join adds a request to the queue of a client. granted is closed when the request has a slot. The caller must call leave once.
func (s *AdmissionSlots) Join(c *Client) (granted <-chan struct{}, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.queues == nil {
		s.queues = map[*Client]*list.List{}
	}
	if s.queues[c] == nil {
		s.queues[c], s.rotation = list.New(), append(s.rotation, c)
	}
	queue, request := s.queues[c], make(chan struct{})
	place := queue.PushBack(request)
	s.fillLocked()
	if queue.Len() > 0 {
		simhook.AdmissionSlots.Reach()
	}
	return request, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		select {
		case <-request:
			s.taken--
			s.fillLocked()
		default:
			queue.Remove(place)
		}
	}
}

// fillLocked gives the free slots to waiting requests.
func (s *AdmissionSlots) fillLocked() {
	for s.taken < simhook.Apply(simhook.AdmissionSlots, admissionSlotsMax) && len(s.rotation) > 0 {
		c := s.rotation[0]
		s.rotation = s.rotation[1:]
		queue := s.queues[c]
		if first := queue.Front(); first != nil {
			close(queue.Remove(first).(chan struct{}))
			s.taken++
		}
		if queue.Len() > 0 {
			s.rotation = append(s.rotation, c)
		} else {
			delete(s.queues, c)
		}
	}
}
